package replica

import (
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/proto/clocktest"
)

func TestDeliveryWaitsOnlyForAMissingPredecessor(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		var a arrivals
		views := new(view.Publisher)
		views.SetReceived(1, 10)
		expectWait := func(after graph.Position, want time.Duration) {
			t.Helper()
			start := time.Now()
			a.awaitPredecessors(t.Context(), views, []deliveryRange{{from: 1, after: after}})
			if got := time.Since(start); got != want {
				t.Errorf("the delivery after position %d waited for %v, want %v", after, got, want)
			}
		}
		expectWait(10, 0)
		time.AfterFunc(time.Millisecond, func() { a.advance([]deliveryRange{{from: 2, end: 50}}) })
		time.AfterFunc(2*time.Millisecond, func() { a.advance([]deliveryRange{{from: 1, after: 10, end: 20}}) })
		expectWait(20, 2*time.Millisecond)
		expectWait(15, 0)
		expectWait(30, maxReorderWait)
	})
}
