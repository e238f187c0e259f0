package store_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/counter"
)

func TestEditsAreRefusedWithTheFieldNamed(t *testing.T) {
	w := storetest.NewNode(t, true, nil)
	ok := graph.CounterEdit{Counter: graph.CounterRef{Key: "k"}, Kind: counter.Add, Value: 1}
	for field, bad := range map[string]graph.CounterEdit{
		"edits[1].counter.metric": {Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: 99}, Kind: counter.Read},
		"edits[1].kind":           {Counter: graph.CounterRef{Key: "k"}, Kind: 9},
		"edits[1].expire_at":      {Counter: graph.CounterRef{Key: "k"}, Kind: counter.Put, ExpireAt: -1},
		"edits[1].counter.key":    {Counter: graph.CounterRef{Key: string(make([]byte, 513))}, Kind: counter.Read},
	} {
		_, err := w.Store.EditCounters(context.Background(), []graph.CounterEdit{ok, bad})
		var inv *graph.InvalidError
		if !errors.As(err, &inv) || inv.Field != field {
			t.Errorf("%v does not name %s", err, field)
		}
	}
	derived := graph.CounterEdit{Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: 7}, Metric: 1}, Kind: counter.Put, Value: 1}
	if _, err := w.Store.EditCounters(context.Background(), []graph.CounterEdit{ok, derived}); !errors.Is(err, graph.ErrDerived) {
		t.Errorf("a derived metric: %v", err)
	}
	derived.Kind = counter.Read
	res, err := w.Store.EditCounters(context.Background(), []graph.CounterEdit{derived, ok})
	graphtest.Must(t, err)
	if res[0].Err != nil || res[0].Before.Exists || res[1].Value != 1 { // nothing before has counted
		t.Errorf("looking at a derived metric: %+v", res)
	}
}

// The same edits through the routers of two nodes with four shards leave the same counters as one after the other; and each sees those before it.
func TestEditsOfACallKeepTheirOrder(t *testing.T) {
	seed := rand.Int63()
	t.Logf("seed %d", seed)
	rnd := rand.New(rand.NewSource(seed))
	one := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
	pair := storetest.NewPair(t)
	kinds := []counter.EditKind{counter.Read, counter.Add, counter.Put, counter.Remove, counter.Expire}
	for round := range 60 {
		es := make([]graph.CounterEdit, 1+rnd.Intn(40))
		for i := range es {
			es[i] = graph.CounterEdit{
				Counter: graph.CounterRef{Key: fmt.Sprint("k", rnd.Intn(8))}, Kind: kinds[rnd.Intn(len(kinds))],
				If: counter.Condition(rnd.Intn(2)) * counter.IfPresent, Value: int64(rnd.Intn(9)),
			}
		}
		together, err := pair.Routers[round%2].EditCounters(context.Background(), es)
		graphtest.Must(t, err)
		for i := range es {
			alone, err := one.Store.EditCounters(context.Background(), es[i:i+1])
			graphtest.Must(t, err)
			if alone[0].EditResult != together[i].EditResult {
				t.Fatalf("edit %d, %+v: %+v together, %+v alone", i, es[i], together[i], alone[0])
			}
			if together[i].Changed && together[i].Pos == 0 {
				t.Fatalf("edit %d has no position", i)
			}
		}
	}
}
