package shard

import (
	"slices"
	"sync/atomic"
	"testing"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
)

type iteratorCounter struct {
	kv.Store
	opened atomic.Int64
}

func (c *iteratorCounter) NewIter(span kv.Span) (kv.Iterator, error) {
	c.opened.Add(1)
	return c.Store.NewIter(span)
}

func (tn *testNode) wantReplicas(want ...uint32) {
	tn.t.Helper()
	if got := tn.replicas(); !slices.Equal(got, want) {
		tn.t.Errorf("got replicas %v, want %v", got, want)
	}
}

func TestReplicasReadsTheStoreOnlyAfterAChange(t *testing.T) {
	state := &iteratorCounter{Store: kvtest.NewMem(nil)}
	r := newTestNode(t, state, kvtest.NewMem(nil), nil)
	r.open()
	r.wantReplicas()

	for _, id := range []uint32{5, 2} {
		if _, err := r.node.NewReplica(id); err != nil {
			t.Fatal(err)
		}
	}
	r.wantReplicas(2, 5)

	before := state.opened.Load()
	clear(r.replicas()) // The caller owns the result.
	r.wantReplicas(2, 5)
	if n := state.opened.Load() - before; n != 0 {
		t.Errorf("listing unchanged replicas opened %d iterators, want 0", n)
	}

	if err := r.node.DestroyReplica(2, newCounterMachine(t, state, 2).Parts(), false); err != nil {
		t.Fatal(err)
	}
	r.wantReplicas(5)
}

func TestReplicasIncludesTheChildOfASplit(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		tc := newSplitCluster(t, 1, 1)
		tc.nodes[0].wantReplicas(1)

		tc.propose(1, "split")
		tc.nodes[0].wantReplicas(1, childShard)
	})
}
