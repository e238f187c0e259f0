package restore

import (
	"bytes"
	"context"
	"errors"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv"
)

func openLookup(t *testing.T, store kv.Store) *Lookup {
	t.Helper()
	var shards []Shard
	for _, d := range graph.InitialOwners(2) {
		shards = append(shards, Shard{ID: d.Shard, First: d.First, Last: d.Last})
	}

	scan := func(_ context.Context, _ uint32, span kv.Span, fn func(key, value []byte) error) error {
		return kv.ForEach(store, span, func(key, value []byte) error { return fn(key, bytes.Clone(value)) })
	}
	l, err := NewLookup(t.Context(), shards, scan)
	graphtest.Must(t, err)
	return l
}

// An update that keeps the edge's time leaves no other sign that the inverse edge is out of date.
func TestLookupIgnoresInverseWithUndeliveredUpdate(t *testing.T) {
	user, note := graphtest.CrossShardPair()
	like := graphtest.EdgeDef(1)
	store := replay(t, change{onTime, codec.Record{
		Kind:     codec.RecAdd,
		List:     like.ForwardList(user),
		Neighbor: note,
		Time:     5,
	}})

	props, err := graph.EncodeProps(map[string]string{"k": "v"})
	graphtest.Must(t, err)
	update := graph.Mutation{Op: graph.OpUpdate, Type: like.ID, Src: user, Dst: note, Time: 5, Props: props}
	shard := graph.InitialOwners(2).OfSlot(graph.SlotOf(like.ForwardList(user).Vertex)).Shard
	m := graphtest.OpenInitialized(t, store, shard, 2)
	graphtest.MustApply(t, m, late, graphtest.MutateCommand(update))
	m.Close()

	l := openLookup(t, store)
	e := &Edge{Type: like, Src: user, Dst: note, Time: 5}
	graphtest.Must(t, l.ReadProps(t.Context(), like.InverseList(note).Vertex, []*Edge{e}))
	if !bytes.Equal(e.Props, props) {
		t.Errorf("got the props %x, want %x", e.Props, props)
	}

	e.Time++
	if err := l.ReadProps(t.Context(), like.InverseList(note).Vertex, []*Edge{e}); !errors.Is(err, kv.ErrCorruption) {
		t.Errorf("got the error %v for an edge with another time, want corruption", err)
	}
}
