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
	"github.com/lianadb/liana/kv/kvtest/polltest"
)

var poll = polltest.Poller{Interval: 5 * time.Millisecond, Timeout: time.Minute}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// lastChange returns the position of the last change to a slot.
func lastChange(node *storetest.Node, slot graph.Slot) graph.Position {
	return node.Store.Replicas.LastChange(node.Store.Meta().ShardOf(slot), slot)
}

// setDelivering stops or resumes the delivery of inverse edges. No write may be in progress.
func setDelivering(node *storetest.Node, on bool) {
	for _, r := range node.Store.Replicas.All() {
		if on {
			// Flush excludes Apply, which may be receiving a delivery from a shard that has just resumed.
			graphtest.Must(node.T, r.Group().Flush(func() { r.Machine.SetLeader(true) }))
		} else {
			r.Outbox.Stop()
		}
	}
}

// waitForDeliveries waits until all outbox records are acknowledged.
func waitForDeliveries(t *testing.T, node *storetest.Node) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for range 2 { // An inverse edge can cause one more delivery, for a derived counter.
		for _, r := range node.Store.Replicas.All() {
			for _, stream := range r.Outbox.Streams() {
				v, err := r.AcquireFlushed()
				graphtest.Must(t, err)
				streams, err := codec.ReadStreams(v.Snapshot, r.ID)
				v.Release()
				graphtest.Must(t, err)
				// WaitAcked fails at once from a slow election until the receiver's next response.
				poll.Until(t, "the stream is acknowledged", func() bool {
					return stream.WaitAcked(ctx, streams[stream.To()].Last, math.MaxUint64) == nil
				})
			}
		}
	}
}
