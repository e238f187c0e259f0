package outbox

import (
	"context"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
)

// Outbox sends what the shard's outbox rows hold to their shards, while this
// replica leads. One sender a stream keeps the order: rows go out in the order
// of their positions, some batches at once, and after any failure again from
// what the receiver says it has (RULES B1).
type Outbox struct {
	views *view.Publisher

	mu        sync.Mutex
	senders   map[uint32]*Sender
	transport Transport
	epoch     uint64
	ctx       context.Context    // of the senders
	stop      context.CancelFunc // not nil while leading
	done      sync.WaitGroup
}

// Transport reach the shards of the store.
type Transport interface {
	// Send hands a delivery to the leader of a shard, without waiting. far: it
	// is another node.
	Send(ctx context.Context, to uint32, cmd []byte) (d Future, remote bool, err error)
	// ProposeLocal hands a command to the own shard, without waiting.
	ProposeLocal(own uint32, cmd []byte) error
	// ObserveOwners takes what a receiver says about the owners of slots.
	ObserveOwners(o graph.Owners)
}

// Future is a delivery that was handed over. Result is called after Done, and
// returns a DeliverResult.
type Future interface {
	Done() <-chan struct{}
	Result() (any, error)
}

// Bounds of a stream.
const (
	MaxQueueBytes    = 1 << 20                // bytes of rows kept beside the store
	MaxDeliveryBytes = 256 << 10              // of rows in one deliver command
	maxInflight      = 4                      // deliver commands of a stream at once, within a node
	trimInterval     = time.Second            // between trims
	minBackoff       = 5 * time.Millisecond   // after a failed delivery, doubling
	maxBackoff       = 500 * time.Millisecond // up to this
)

// New returns an outbox that reads rows through views. It sends nothing before Start.
func New(views *view.Publisher, p Transport) *Outbox {
	return &Outbox{views: views, transport: p, senders: map[uint32]*Sender{}}
}

// Start starts a sender for every stream that has ever had a record. The outbox must be stopped.
func (o *Outbox) Start(epoch uint64, streams []*codec.Stream) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.epoch = epoch
	o.ctx, o.stop = context.WithCancel(context.Background())
	for _, s := range streams {
		if s.Last > 0 {
			o.startSender(o.ctx, s.Peer, s)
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

// Append queues a new row of a stream. The row ends at position last.
func (o *Outbox) Append(s *codec.Stream, last uint64, row []byte) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.stop == nil {
		return
	}
	snd, ok := o.senders[s.Peer]
	if !ok {
		snd = o.startSender(o.ctx, s.Peer, s)
	}
	snd.push(last, row)
}

// startSender begins to send a stream from what is trimmed: where the receiver has
// more, its first answer says so. o.mu is held.
func (o *Outbox) startSender(ctx context.Context, to uint32, s *codec.Stream) *Sender {
	snd := &Sender{
		o: o, to: to, epoch: o.epoch,
		acked: s.Trimmed, trimmed: s.Trimmed, scanTo: s.Last, last: s.Last, reach: s.Reach, pred: s.Predecessor,
		needsRecount: s.Last > s.Trimmed, wake: make(chan struct{}, 1),
	}
	snd.progress.restart()
	o.senders[to] = snd
	o.done.Go(func() { snd.run(ctx) })
	return snd
}

// Reroute has a sender begin anew with what the store holds of its stream, after rows
// came to it or went to another one.
func (o *Outbox) Reroute(s *codec.Stream, routesVersion uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.stop == nil {
		return
	}
	snd, ok := o.senders[s.Peer]
	if !ok {
		snd = o.startSender(o.ctx, s.Peer, s)
	}
	snd.reroute(s, routesVersion)
}

// Sender returns the sender to a shard, nil where nothing was ever sent to it or
// this replica does not lead.
func (o *Outbox) Sender(to uint32) *Sender {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.senders[to]
}

// Pending is the number of rows that are not acknowledged.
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

// Senders are the senders, by shard.
func (o *Outbox) Senders() map[uint32]*Sender {
	o.mu.Lock()
	defer o.mu.Unlock()
	out := make(map[uint32]*Sender, len(o.senders))
	for to, s := range o.senders {
		out[to] = s
	}
	return out
}

// AckedUpTo reports whether the receivers are known to have applied all that was sent up to a
// position.
func (o *Outbox) AckedUpTo(pos uint64) bool {
	for _, s := range o.Senders() { // any order: all count
		s.mu.Lock()
		done := s.acked >= min(pos, s.last)
		s.mu.Unlock()
		if !done {
			return false
		}
	}
	return true
}

// Trims are what the receivers are known to have applied.
func (o *Outbox) Trims() (out []codec.Trim) {
	for to, s := range o.Senders() {
		if acked := s.ackedPosition(); acked > 0 {
			out = append(out, codec.Trim{To: to, Epoch: s.epoch, Pos: acked})
		}
	}
	return out
}
