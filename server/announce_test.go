package server

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
)

func TestSlotsAreAnnouncedAtOnceAndWithdrawnLate(t *testing.T) {
	four := graph.InitialOwners(4)
	split := four.Merge([]graph.ShardDescriptor{
		{First: 0, Last: 99, Shard: 0, Version: 1}, {First: 100, Last: 1023, Shard: 4, Version: 1},
	})

	var served servedSlots
	now := time.Now()
	for _, step := range []struct {
		name   string
		after  time.Duration
		owners graph.Owners
		shards []uint32
		want   string
	}{
		{"empty node", 0, four, nil, ""},
		{"first replicas", time.Second, four, []uint32{0, 1, 3}, "0-2047 3072-4095 "},
		{"election", time.Second, four, []uint32{0}, "0-2047 3072-4095 "},
		{"recovery", time.Second, four, []uint32{0, 1, 3}, "0-2047 3072-4095 "},
		{"split", time.Second, split, []uint32{0, 1, 3}, "0-2047 3072-4095 "},
		{"the new shard has moved away", withdrawDelay, split, []uint32{0, 1, 3}, "0-99 1024-2047 3072-4095 "},
		{"full copy", time.Second, split, []uint32{0, 1, 2, 3, 4}, "0-4095 "},
	} {
		now = now.Add(step.after)
		serves := func(shard uint32) bool { return slices.Contains(step.shards, shard) }
		got := ""
		for _, r := range served.update(step.owners, serves, now) {
			got += fmt.Sprintf("%d-%d ", r.First, r.Last)
		}
		if got != step.want {
			t.Errorf("%s: got %q, want %q", step.name, got, step.want)
		}
	}
}
