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
func TestRestoreDropsReadReplicasWithoutSpace(t *testing.T) {
	mp := &catalog.Map{
		Replication: 1,
		Nodes:       []catalog.Node{{ID: "a"}, {ID: "b"}, {ID: "c"}},
		Shards: []catalog.Shard{
			{ID: 0, First: 0, Last: 2047, Replicas: []catalog.Replica{{Node: "a"}}, ReadReplicas: []string{"b", "c"}},
			{ID: 1, First: 2048, Last: 4095, Replicas: []catalog.Replica{{Node: "b"}}},
		},
	}
	sizes := slices.Repeat([]uint64{64 << 10}, graph.NumSlots) // 128 MiB per shard
	readReplica := &peerv1.Replica{Shard: 0, Load: &peerv1.ShardLoad{DiskBytes: 50 << 20}}
	for _, test := range []struct {
		freeMiB  map[string]uint64
		copies   uint64
		short    []string
		problems int
	}{
		{map[string]uint64{"a": 868, "b": 1444, "c": 868}, copiesAtBegin, nil, 0},
		{map[string]uint64{"a": 868, "b": 1443, "c": 867}, copiesAtBegin, []string{"b", "c"}, 0},
		{map[string]uint64{"a": 868, "b": 1444}, copiesAtBegin, []string{"c"}, 0},
		{map[string]uint64{"a": 868, "b": 818, "c": 868}, copiesAtBegin, []string{"b"}, 0},
		{map[string]uint64{"a": 868, "b": 817, "c": 868}, copiesAtBegin, []string{"b"}, 1},
		{map[string]uint64{"a": 356, "b": 355, "c": 356}, copiesAtCommit, []string{"b"}, 1},
	} {
		reports := map[string]*peerv1.GetReplicasResponse{}
		for node, free := range test.freeMiB {
			reports[node] = &peerv1.GetReplicasResponse{DiskFreeBytes: free << 20, DiskReserveBytes: 100 << 20}
		}
		reports["b"].Replicas = []*peerv1.Replica{readReplica}

		short := nodesShortOfSpace(mp, reports, sizes, test.copies)
		problems := restoreSpaceProblems(mp, reports, sizes, test.copies)
		if !slices.Equal(short, test.short) || len(problems) != test.problems {
			t.Errorf("%+v: got %q and the problems %q", test, short, problems)
		}
	}
}
