package outbox

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv/wait"
)

// A Transport submits commands to shards. Its methods must not wait for replication.
type Transport interface {
	// Send submits a command to a shard's leader. It calls c.Build at most once, and then c.Done
	// exactly once.
	Send(ctx context.Context, to uint32, c Command)
	// ProposeLocal proposes a command to a shard that this node leads.
	ProposeLocal(own uint32, cmd []byte) error
	// ObserveOwners is called with the slot-to-shard map that a receiving shard returns.
	ObserveOwners(o graph.Owners)
}

// A Command is a Raft command for another shard. It is built just before it is sent, so that it can
// include the newest records. Its methods do not block.
type Command interface {
	// Build returns the encoded command, or nil if there is nothing to send. The caller sets
	// ordered if it guarantees that this command is applied before any that is built later.
	// Otherwise the command may have a prefix; see codec.SplitCountRequests.
	Build(ordered bool) []byte
	// Done receives the outcome. Both arguments are nil if nothing was sent and nothing failed.
	Done(results []codec.DeliverResult, err error)
}

// These constants limit the memory and the commands that deliveries use.
const (
	MaxQueueBytes     = 1 << 20   // size of the rows that one stream buffers in memory
	MaxDeliveryBytes  = 256 << 10 // size at which no more rows are added to a command
	maxDeliveries     = 256       // streams in one command
	maxPipelinedBytes = 32 << 10  // unacknowledged size at which a stream to another node waits for a result
	minInFlightLimit  = 4         // unfinished commands that a destination shard may have on a fast network
	trimInterval      = time.Second
	minBackoff        = 5 * time.Millisecond // first delay after a failed delivery
	maxBackoff        = 64 * minBackoff
)

// A Sender delivers the records of all outboxes on a node. It is safe for concurrent use.
type Sender struct {
	transport Transport
	ctx       context.Context
	cancel    context.CancelFunc
	done      sync.WaitGroup
	wake      chan struct{}

	mu           sync.Mutex
	destinations map[uint32]*destination
	running      map[*Outbox]struct{}
	resumeAt     map[*Stream]time.Time // when to call resume on each paused stream
}

// NewSender starts a Sender. The caller must close it.
func NewSender(t Transport) *Sender {
	s := &Sender{
		transport:    t,
		wake:         make(chan struct{}, 1),
		destinations: map[uint32]*destination{},
		running:      map[*Outbox]struct{}{},
		resumeAt:     map[*Stream]time.Time{},
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.done.Go(s.run)
	return s
}

// Close cancels the commands in flight and waits until the Sender has stopped reading the store.
func (s *Sender) Close() {
	s.cancel()
	s.done.Wait()
}

func (s *Sender) run() {
	ticker := time.NewTicker(trimInterval)
	defer ticker.Stop()

	for {
		due, delay := s.takeDue(time.Now())
		next := time.After(delay)
		for _, stream := range due {
			stream.resume()
		}

		select {
		case <-s.ctx.Done():
			return
		case <-s.wake:
		case <-next:
		case <-ticker.C:
			for _, o := range s.outboxes() {
				o.maintain()
			}
		}
	}
}

// schedule makes the Sender's goroutine resume a paused stream at the given time.
func (s *Sender) schedule(stream *Stream, at time.Time) {
	s.mu.Lock()
	s.resumeAt[stream] = at
	s.mu.Unlock()
	wait.Signal(s.wake)
}

// takeDue returns the streams to resume now, and the time until the next one is due.
func (s *Sender) takeDue(now time.Time) (due []*Stream, delay time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delay = time.Hour
	for stream, at := range s.resumeAt {
		if at.After(now) {
			delay = min(delay, at.Sub(now))
		} else {
			due = append(due, stream)
			delete(s.resumeAt, stream)
		}
	}
	return due, delay
}

func (s *Sender) destination(shard uint32) *destination {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.destinations[shard] == nil {
		s.destinations[shard] = &destination{sender: s, shard: shard}
	}
	return s.destinations[shard]
}

func (s *Sender) outboxes() []*Outbox {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.running))
}

func (s *Sender) setRunning(o *Outbox, running bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if running {
		s.running[o] = struct{}{}
	} else {
		delete(s.running, o)
	}
}
