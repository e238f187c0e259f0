package replica

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv/wait"
)

// maxReorderWait is how long a delivery waits for an earlier one, which may have been lost.
const maxReorderWait = 100 * time.Millisecond

// arrivals restores the order of the deliveries from other nodes, which travel as concurrent calls. It only
// saves rejections. The state machine checks the order itself, so the positions here may be outdated.
type arrivals struct {
	early    atomic.Uint64 // commands that arrived before an earlier one
	advanced wait.Notifier

	mu       sync.Mutex
	proposed map[uint32]graph.Position // the end of the latest delivery, by sending shard
}

// A deliveryRange says that a delivery holds a shard's records with positions in (after, end].
type deliveryRange struct {
	from       uint32
	after, end graph.Position
}

// deliveryRanges returns the range of each delivery in a valid CmdDeliver.
func deliveryRanges(cmd []byte) (ranges []deliveryRange) {
	_ = codec.ForEachDelivery(cmd[1:], func(d *codec.Delivery) error {
		end := max(d.After, d.UpTo)
		if len(d.Rows) > 0 {
			for r := codec.ReadRow(d.Rows[len(d.Rows)-1]); r.Next(); {
				end = max(end, r.Rec.Position)
			}
		}
		ranges = append(ranges, deliveryRange{from: d.From, after: d.After, end: end})
		return nil
	})
	return ranges
}

// awaitPredecessors waits until the records before each range have been proposed or applied. It gives up after
// maxReorderWait or when ctx ends.
func (a *arrivals) awaitPredecessors(ctx context.Context, views *view.Publisher, ranges []deliveryRange) {
	if !a.leavesGap(views, ranges) {
		return
	}
	a.early.Add(1)
	ctx, cancel := context.WithTimeout(ctx, maxReorderWait)
	defer cancel()
	for {
		advanced := a.advanced.Changed()
		if !a.leavesGap(views, ranges) {
			return
		}
		select {
		case <-advanced:
		case <-ctx.Done():
			return
		}
	}
}

func (a *arrivals) leavesGap(views *view.Publisher, ranges []deliveryRange) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, r := range ranges {
		if r.after > max(a.proposed[r.from], views.Received(r.from)) {
			return true
		}
	}
	return false
}

// advance releases the deliveries that follow the ranges. A position can decrease, because a sender starts
// again at the cursor after a failure.
func (a *arrivals) advance(ranges []deliveryRange) {
	a.mu.Lock()
	if a.proposed == nil {
		a.proposed = map[uint32]graph.Position{}
	}
	for _, r := range ranges {
		a.proposed[r.from] = r.end
	}
	a.mu.Unlock()
	a.advanced.Notify()
}
