package store_test

import (
	"context"
	"math"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/storetest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// lastChange returns the position of the last change to a slot.
func lastChange(w *storetest.Node, slot graph.Slot) uint64 {
	return w.Store.Replicas.LastChange(w.Store.Meta().ShardOf(slot), slot)
}

// incrBy applies a whole IncrBy request to one store.
func incrBy(ctx context.Context, w *storetest.Node, increments []graph.Increment, requestID string) ([]graph.IncrResult, string, error) {
	ordinals := make([]uint32, len(increments))
	for i := range ordinals {
		ordinals[i] = uint32(i)
	}
	return w.Store.IncrPart(ctx, increments, ordinals, requestID)
}

// setDelivering stops or resumes the delivery of inverse edges. No write may be in progress.
func setDelivering(w *storetest.Node, on bool) {
	for _, r := range w.Store.Replicas.All() {
		if on {
			r.Machine.SetLeader(true)
		} else {
			r.Outbox.Stop()
		}
	}
}

// waitForDeliveries waits until all outbox records are acknowledged.
func waitForDeliveries(t *testing.T, w *storetest.Node) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for range 2 { // An inverse edge can cause one more delivery, for a derived counter.
		for _, r := range w.Store.Replicas.All() {
			for to, sender := range r.Outbox.Senders() {
				streams, err := codec.ReadStreams(w.State, r.ID)
				graphtest.Must(t, err)
				graphtest.Must(t, sender.WaitAcked(ctx, streams[to].Last, math.MaxUint64))
			}
		}
	}
}
