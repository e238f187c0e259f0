package outbox

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
)

// Outbox runs one Sender per destination shard while its replica is the leader.
type Outbox struct {
	views *view.Publisher

	mu        sync.Mutex
	senders   map[uint32]*Sender
	transport Transport
	epoch     uint64
	ctx       context.Context    // lifetime of the senders
	stop      context.CancelFunc // non-nil between Start and Stop
	done      sync.WaitGroup
}

// A Transport submits an outbox's commands to other shards and to its own shard.
type Transport interface {
	// Send submits a command to a shard's leader without waiting. remote is true if the leader is
	// on another node.
	Send(ctx context.Context, to uint32, cmd []byte) (d Future, remote bool, err error)
	// ProposeLocal proposes a command to the outbox's own shard without waiting.
	ProposeLocal(own uint32, cmd []byte) error
	// ObserveOwners is called with the slot-to-shard map that a receiving shard returns.
	ObserveOwners(o graph.Owners)
}

// Future is the pending result of a delivery. Once Done is closed, Result returns a
// codec.DeliverResult or an error.
type Future interface {
	Done() <-chan struct{}
	Result() (any, error)
}

// Completed is a Future whose result is already available.
type Completed struct{ Value any }

// Done returns a closed channel.
func (Completed) Done() <-chan struct{} {
	done := make(chan struct{})
	close(done)
	return done
}

// Result returns Value.
func (a Completed) Result() (any, error) { return a.Value, nil }

// These limits apply separately to each destination shard.
const (
	MaxQueueBytes    = 1 << 20                // size of the rows buffered in memory
	MaxDeliveryBytes = 256 << 10              // size of the rows in one delivery
	maxInflight      = 4                      // concurrent deliveries to a shard on the same node
	trimInterval     = time.Second            // each trim costs a Raft command and a range tombstone
	minBackoff       = 5 * time.Millisecond   // first delay after a failed delivery
	maxBackoff       = 400 * time.Millisecond // jitter adds up to 25%
)

// New returns an outbox that reads its rows from the shard snapshots that views publishes. It sends
// nothing until Start is called.
func New(views *view.Publisher, p Transport) *Outbox {
	return &Outbox{views: views, transport: p, senders: map[uint32]*Sender{}}
}

// Start starts a Sender for each destination for which records have ever been queued. It must not
// be called while the outbox is running.
func (o *Outbox) Start(epoch uint64, streams []*codec.Stream) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.epoch = epoch
	o.ctx, o.stop = context.WithCancel(context.Background())
	for _, s := range streams {
		if s.Last > 0 {
			o.ensureSender(s)
		}
	}
}

// Stop stops all senders and waits for them.
func (o *Outbox) Stop() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.stop != nil {
		o.stop()
		o.stop = nil
		o.done.Wait()
	}
	clear(o.senders)
}

// Append queues an outbox row for delivery to shard s.Peer. last is the position of the row's last record.
func (o *Outbox) Append(s *codec.Stream, last uint64, row []byte) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.stop != nil {
		o.ensureSender(s).push(last, row)
	}
}

// ensureSender returns the Sender for shard s.Peer, starting one if needed. A new Sender begins at the
// oldest stored row and skips the rows that the receiver reports as already applied. o.mu must be held.
func (o *Outbox) ensureSender(s *codec.Stream) *Sender {
	ctx, to := o.ctx, s.Peer
	if snd := o.senders[to]; snd != nil {
		return snd
	}
	snd := &Sender{
		views: o.views, transport: o.transport, to: to, epoch: o.epoch,
		acked: s.Trimmed, trimmed: s.Trimmed, scanTo: s.Last, last: s.Last, reach: s.Reach, pred: s.Predecessor,
		needsRecount: s.Last > s.Trimmed, wake: make(chan struct{}, 1),
	}
	snd.progress.restart()
	o.senders[to] = snd
	o.done.Go(func() { snd.run(ctx) })
	return snd
}

// Reroute makes the Sender for shard s.Peer reload its rows from the store. It is called after a
// shard split has changed the destination of queued records.
func (o *Outbox) Reroute(s *codec.Stream, routesVersion uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.stop != nil {
		o.ensureSender(s).reroute(s, routesVersion)
	}
}

// Sender returns the Sender for a destination shard. It returns nil if nothing was ever queued for
// that shard or the outbox is stopped.
func (o *Outbox) Sender(to uint32) *Sender {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.senders[to]
}

// Pending returns the number of unacknowledged rows.
func (o *Outbox) Pending() (n uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, s := range o.senders {
		s.mu.Lock()
		for _, r := range s.unacked {
			n += uint64(r.rows)
		}
		s.mu.Unlock()
	}
	return n
}

// Senders returns a copy of the senders, keyed by destination shard.
func (o *Outbox) Senders() map[uint32]*Sender {
	o.mu.Lock()
	defer o.mu.Unlock()
	return maps.Clone(o.senders)
}

// SortedSenders returns the senders, ordered by destination.
func (o *Outbox) SortedSenders() []*Sender {
	return slices.SortedFunc(maps.Values(o.Senders()), func(a, b *Sender) int { return cmp.Compare(a.to, b.to) })
}

// Stuck describes a stalled Sender, or returns nil if there is none. If several are stalled, it
// prefers one whose destination shard has a leader.
func (o *Outbox) Stuck() (worst *graph.StuckOutbox) {
	now := time.Now()
	for _, s := range o.SortedSenders() {
		if _, stuck := s.Status(now); stuck != nil && (worst == nil || worst.NoLeader && !stuck.NoLeader) {
			worst = stuck
		}
	}
	return worst
}

// AckedUpTo reports whether all destination shards have acknowledged their records up to sequence
// number pos.
func (o *Outbox) AckedUpTo(pos uint64) bool {
	for _, s := range o.Senders() { // any order: the result is true only if it holds for every sender
		s.mu.Lock()
		done := s.acked >= min(pos, s.last)
		s.mu.Unlock()
		if !done {
			return false
		}
	}
	return true
}

// Trims returns the commands that delete all acknowledged rows.
func (o *Outbox) Trims() (out []codec.Trim) {
	for to, s := range o.Senders() {
		if acked := s.ackedPosition(); acked > 0 {
			out = append(out, codec.Trim{To: to, Epoch: s.epoch, Pos: acked})
		}
	}
	return out
}
