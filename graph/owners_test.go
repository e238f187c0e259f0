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

func TestDescriptorsMergeInAnyOrder(t *testing.T) {
	rng := rand.New(rand.NewSource(1))
	for range 50 {
		current := graph.InitialOwners(1 + rng.Intn(6))
		initial := current
		next := uint32(len(current))
		var updates [][]graph.ShardDescriptor
		for range 12 {
			c := current[rng.Intn(len(current))]
			if c.First == c.Last {
				continue
			}
			at := c.First + 1 + graph.Slot(rng.Intn(int(c.Last-c.First)))
			halves := []graph.ShardDescriptor{
				{First: c.First, Last: at - 1, Shard: c.Shard, Version: c.Version + 1},
				{First: at, Last: c.Last, Shard: next, Version: c.Version + 1},
			}
			next++
			current = current.Merge(halves)
			updates = append(updates, halves[:1], halves[1:], current)
		}
		got := initial
		for _, i := range rng.Perm(len(updates)) {
			got = got.Merge(updates[i])
		}
		if !reflect.DeepEqual(got, current) {
			t.Fatalf("merged in another order: %v, want %v", got, current)
		}
		decoded, err := codec.DecodeOwners(codec.EncodeOwners(current))
		graphtest.Must(t, err)
		if !slices.Equal(decoded, current) {
			t.Fatalf("decoded: %v, want %v", decoded, current)
		}
		for s := range graph.Slot(graph.NumSlots) {
			if c := current.OfSlot(s); !c.Owns(s) {
				t.Fatalf("OfSlot(%d) = %v, which does not contain the slot", s, c)
			}
		}
	}
}

func TestInitialOwnersCoverAllSlots(t *testing.T) {
	for _, n := range []int{1, 2, 3, 4, 5, 7, 64, 100, graph.NumSlots} {
		o, next := graph.InitialOwners(n), 0
		for _, c := range o {
			if int(c.First) != next || c.Last < c.First {
				t.Fatalf("%d shards: got %v, want a range that starts at %d", n, c, next)
			}
			next = int(c.Last) + 1
		}
		if next != graph.NumSlots {
			t.Fatalf("%d shards: slots from %d have no owner", n, next)
		}
	}
}
