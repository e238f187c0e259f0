package cluster

import (
	"maps"
	"testing"
	"time"

	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
)

func TestSpareBytesFollowTheFullestVoter(t *testing.T) {
	mp := &catalog.Map{Shards: []catalog.Shard{
		{ID: 0, Replicas: []catalog.Replica{{Node: "a"}}, ReadReplicas: []string{"full", "copy"}},
		{ID: 1, Replicas: []catalog.Replica{{Node: "a"}, {Node: "b"}}},
		{ID: 2, Replicas: []catalog.Replica{{Node: "full"}}},
	}}
	reports := nodeReports{
		"a":    {DiskFreeBytes: 1200, DiskReserveBytes: 100, Replicas: []*peerv1.Replica{{Shard: 0}, {Shard: 1}}},
		"b":    {DiskFreeBytes: 300, Replicas: []*peerv1.Replica{{Shard: 1}, {Shard: catalogShard}}},
		"full": {DiskFreeBytes: 150, DiskReserveBytes: 100, Replicas: []*peerv1.Replica{{Shard: 2}, {Shard: 0}}},
		"copy": {DiskReserveBytes: 100, Replicas: []*peerv1.Replica{{Shard: 0}}},
	}

	got := new(spareSpace).update(mp, reports, time.Now())
	if want := map[uint32]uint64{0: 500, 1: 300, 2: 0}; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestSpaceOfReadReplicaIsSpareUntilItIsFreed(t *testing.T) {
	mp := &catalog.Map{Shards: []catalog.Shard{
		{ID: 0, Replicas: []catalog.Replica{{Node: "a"}}},
		{ID: 1, ReadReplicas: []string{"a"}},
	}}
	optional := &peerv1.Replica{Shard: 1, Load: &peerv1.ShardLoad{DiskBytes: 700, LocalBytes: 300}}
	report := &peerv1.GetReplicasResponse{
		DiskFreeBytes:    150,
		DiskReserveBytes: 100,
		Replicas:         []*peerv1.Replica{{Shard: 0}, optional},
	}

	var space spareSpace
	now := time.Now()
	wantSpare := func(when string, after time.Duration, want uint64) {
		t.Helper()
		now = now.Add(after)
		if got := space.update(mp, nodeReports{"a": report}, now)[0]; got != want {
			t.Errorf("%s: got %d spare bytes, want %d", when, got, want)
		}
	}
	wantSpare("with a read replica", 0, 950)

	optional.Load = nil
	wantSpare("without a measurement", time.Second, 950)

	mp.Shards[1].ReadReplicas = nil
	wantSpare("after it was dropped", time.Second, 950)

	report.Replicas = report.Replicas[:1]
	wantSpare("before the compaction", reclaimDelay, 950)
	wantSpare("if the space never returns", time.Second, 0)
}
