package router_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/consistency"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

// newRoutersAfterRestore returns two nodes, of which node 0 has not learned of a restore. That is the
// state of a gateway, and of a node that has just joined.
func newRoutersAfterRestore(t *testing.T) []*router.Router {
	return storetest.NewPair(t, func(node int, c *store.Config) {
		if node == 1 {
			c.Timeline = consistency.NextTimeline(c.Timeline)
		}
	}).Routers[:]
}

// keyLedBy returns a counter in a shard that the node leads.
func keyLedBy(routers []*router.Router, node int) graph.CounterRef {
	for i := 0; ; i++ {
		if c := (graph.CounterRef{Key: fmt.Sprint(i)}); int(routers[0].Meta().ShardOf(c.Slot()))%2 == node {
			return c
		}
	}
}

func TestWriteSucceedsAfterRedirectByNodeThatMissedRestore(t *testing.T) {
	routers := newRoutersAfterRestore(t)
	r, key := routers[0], keyLedBy(routers, 1)
	r.AssumeLocalLeader(r.Meta().ShardOf(key.Slot()))
	results, token, err := storetest.IncrBy(t.Context(), r,
		[]graph.CounterEdit{{Counter: key, Kind: counter.Add, Value: 1}}, "")
	if err != nil || results[0].Value != 1 {
		t.Fatalf("IncrBy = %v, %v; want value 1", results, err)
	}
	empty := graph.Token{Timeline: storetest.Timeline} // Mutate returns such a token if it rejects all mutations.
	for _, token := range []*graph.Token{token, &empty} {
		if _, _, err := storetest.GetCounters(t.Context(), r,
			graph.ReadOptions{Token: token}, []graph.CounterRef{key}); err != nil {
			t.Errorf("read with token %v: %v", token, err)
		}
	}
}

func TestBatchThatSpansRestoreCanBeRetried(t *testing.T) {
	routers := newRoutersAfterRestore(t)
	r, keys := routers[0], []graph.CounterRef{keyLedBy(routers, 0), keyLedBy(routers, 1)}
	_, _, err := storetest.IncrBy(t.Context(), r, []graph.CounterEdit{
		{Counter: keys[0], Kind: counter.Add, Value: 1}, {Counter: keys[1], Kind: counter.Add, Value: 1},
	}, "")
	if !errors.Is(err, kv.ErrOutcomeUnknown) {
		t.Errorf("write: got %v, want an unknown outcome", err)
	}
	_, _, err = storetest.GetCounters(t.Context(), r, graph.ReadOptions{Level: graph.Linearizable}, keys)
	if !errors.Is(err, graph.ErrNotFresh) {
		t.Errorf("read without a token: got %v, want %v", err, graph.ErrNotFresh)
	}
}

func TestSessionWorksOnNodeThatMissedRestore(t *testing.T) {
	routers := newRoutersAfterRestore(t)
	r, keys, old := routers[0], []graph.CounterRef{keyLedBy(routers, 1)}, routers[0].Meta().Timeline()
	results, err := r.EditCounters(t.Context(), []graph.CounterEdit{{Counter: keys[0], Kind: counter.Add, Value: 1}})
	if err != nil {
		t.Fatal(err)
	}
	s := graph.NewSession(old)
	s.ObserveEdit(&keys[0], &results[0])
	if !s.ValidFor(old) || !s.ValidFor(consistency.NextTimeline(old)) {
		t.Error("the session would be discarded, and with it the position of its write")
	}
	if _, _, err := storetest.GetCounters(t.Context(), r, graph.ReadOptions{
		Token: s.TokenFor(nil, []graph.Lookup{graph.CounterLookup(keys[0])}),
	}, keys); err != nil {
		t.Errorf("reading the session's own write: %v", err)
	}
	current := graph.Token{Timeline: consistency.NextTimeline(old), Seen: []graph.SlotPosition{{Slot: 1, Position: 1}}}
	if err := graph.NewSession(old).Join(&current); err != nil {
		t.Errorf("joining a token from after the restore: %v", err)
	}
}
