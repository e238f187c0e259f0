package clusterbackup

import (
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/catalog"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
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
		copies  uint64
		want    string
	}{
		{map[string]uint64{"both": 1444, "half": 868, "target": 868}, copiesAtBegin, ""},
		{map[string]uint64{"both": 1443, "half": 868, "target": 868}, copiesAtBegin, "node both has 1443 MiB"},
		{map[string]uint64{"both": 1444, "half": 868, "target": 867}, copiesAtBegin, "node target has 867 MiB"},
		{map[string]uint64{"both": 1444, "target": 868}, copiesAtBegin, "node half does not respond"},
		{map[string]uint64{"both": 548, "half": 355, "target": 356}, copiesAtCommit, "node half has 355 MiB"},
	} {
		reports := map[string]*peerv1.GetReplicasResponse{}
		for node, free := range test.freeMiB {
			reports[node] = &peerv1.GetReplicasResponse{DiskFreeBytes: free << 20, DiskReserveBytes: 100 << 20}
		}
		got := restoreSpaceProblems(mp, reports, sizes, test.copies)
		ok := len(got) == 0
		if test.want != "" {
			ok = len(got) == 1 && strings.HasPrefix(got[0], test.want)
		}
		if !ok {
			t.Errorf("free %v: got %q, want %q", test.freeMiB, got, test.want)
		}
	}
}

// A read replica applies the restore like a voter, and can fill a disk that it shares with voters.
func TestRestoreSpaceIncludesReadReplicas(t *testing.T) {
	mp := &catalog.Map{
		Replication: 1,
		Nodes:       []catalog.Node{{ID: "a"}, {ID: "b"}, {ID: "c"}},
		Shards: []catalog.Shard{
			{ID: 0, First: 0, Last: 2047, Replicas: []catalog.Replica{{Node: "a"}}, ReadReplicas: []string{"b", "c"}},
			{ID: 1, First: 2048, Last: 4095, Replicas: []catalog.Replica{{Node: "b"}}},
		},
	}
	sizes := slices.Repeat([]uint64{1}, graph.NumSlots)
	for i, want := range []uint64{2048, 4096, 2048} {
		if got, affected := restoredBytes(mp, &mp.Nodes[i], sizes); got != want || !affected {
			t.Errorf("node %s: got %d bytes and affected %t, want %d and true", mp.Nodes[i].ID, got, affected, want)
		}
	}
}
