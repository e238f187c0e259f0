package graph_test

import (
	"math/rand"
	"reflect"
	"slices"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
)

// Whatever order claims of a history of splits come in, the owners are the same.
func TestClaimsMergeInAnyOrder(t *testing.T) {
	rng := rand.New(rand.NewSource(1))
	for range 50 {
		now := graph.InitialOwners(1 + rng.Intn(6))
		founding := now
		next := uint32(len(now))
		var told [][]graph.ShardDescriptor
		for range 12 {
			c := now[rng.Intn(len(now))]
			if c.First == c.Last {
				continue
			}
			at := c.First + 1 + graph.Slot(rng.Intn(int(c.Last-c.First)))
			halves := []graph.ShardDescriptor{
				{First: c.First, Last: at - 1, Shard: c.Shard, Gen: c.Gen + 1},
				{First: at, Last: c.Last, Shard: next, Gen: c.Gen + 1},
			}
			next++
			now = now.Merge(halves)
			told = append(told, halves[:1], halves[1:], now)
		}
		got := founding
		for _, i := range rng.Perm(len(told)) {
			got = got.Merge(told[i])
		}
		if !reflect.DeepEqual(got, now) {
			t.Fatalf("merged in another order: %v, want %v", got, now)
		}
		back, err := codec.DecodeOwners(codec.EncodeOwners(now))
		graphtest.Must(t, err)
		if !slices.Equal(back, now) {
			t.Fatalf("decoded: %v, want %v", back, now)
		}
		for s := range graph.Slot(graph.NumSlots) {
			if c := now.OfSlot(s); !c.Owns(s) {
				t.Fatalf("slot %d is of %v", s, c)
			}
		}
	}
}

// What founds a cluster gives each slot to the shard whose range holds it.
func TestFoundingOwnersCoverAllSlots(t *testing.T) {
	for _, n := range []int{1, 2, 3, 4, 5, 7, 64, 100, graph.NumSlots} {
		o, next := graph.InitialOwners(n), 0
		for _, c := range o {
			if int(c.First) != next || c.Last < c.First {
				t.Fatalf("%d shards: %v begins elsewhere than at %d", n, c, next)
			}
			next = int(c.Last) + 1
		}
		if next != graph.NumSlots {
			t.Fatalf("%d shards: slots from %d on have none", n, next)
		}
	}
}
