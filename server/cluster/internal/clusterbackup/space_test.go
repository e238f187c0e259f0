package clusterbackup

import (
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/graph"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
)

func TestRestoreSpaceIsCheckedOnEveryAffectedNode(t *testing.T) {
	mp := &catalog.Map{
		Replication: 2,
		Nodes: []catalog.Node{
			{ID: "both"}, {ID: "half"}, {ID: "leaving", State: catalog.Leaving}, {ID: "target"}, {ID: "gateway"},
		},
		Shards: []catalog.Shard{
			{ID: 0, First: 0, Last: 2047, Replicas: []catalog.Replica{{Node: "both"}, {Node: "half"}}},
			{ID: 1, First: 2048, Last: 4095, Replicas: []catalog.Replica{{Node: "both"}, {Node: "leaving"}},
				Moving: &catalog.Move{From: "leaving", To: "target"}},
		},
	}
	sizes := slices.Repeat([]uint64{64 << 10}, graph.NumSlots) // 128 MiB per shard
	for _, test := range []struct {
		freeMiB map[string]uint64
		usedMiB uint64 // by the rows of a failed restore on each node
		want    string
	}{
		{map[string]uint64{"both": 996, "half": 612, "target": 612}, 0, ""},
		{map[string]uint64{"both": 995, "half": 612, "target": 612}, 0, "node both has 995 MiB"},
		{map[string]uint64{"both": 996, "half": 612, "target": 611}, 0, "node target has 611 MiB"},
		{map[string]uint64{"both": 996, "target": 612}, 0, "node half does not respond"},
		{map[string]uint64{"both": 946, "half": 561, "target": 562}, 50, "node half has 611 MiB"},
	} {
		reports := map[string]*peerv1.GetReplicasResponse{}
		for node, free := range test.freeMiB {
			reports[node] = &peerv1.GetReplicasResponse{
				DiskFreeBytes: free << 20, DiskReserveBytes: 100 << 20,
				Replicas: []*peerv1.Replica{{Load: &peerv1.ShardLoad{DiskBytes: test.usedMiB << 20}}},
			}
		}
		got := restoreSpaceProblems(mp, reports, sizes)
		ok := len(got) == 0
		if test.want != "" {
			ok = len(got) == 1 && strings.HasPrefix(got[0], test.want)
		}
		if !ok {
			t.Errorf("free %v: got %q, want %q", test.freeMiB, got, test.want)
		}
	}
}
