package outbox

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
)

// A Stream tracks the delivery of one shard's outbox records to another shard. Its mutable fields
// are guarded by dest.mu, which must be held to call an unexported method unless noted otherwise.
type Stream struct {
	dest  *destination
	views *view.Publisher // views of the sending shard
	pred  codec.Predecessor

	// Invariant: trimmed <= acked <= sent <= loaded.
	trimmed  graph.Position // rows up to this position may be deleted
	acked    graph.Position
	sent     graph.Position
	loaded   graph.Position // queue holds all rows in (acked, loaded]; later rows must be read from the store
	last     graph.Position // position of the last published row
	reach    graph.Position // see codec.Stream.Reach
	queue    rowQueue
	backlog  backlog
	receipts []receipt // the latest results from another node, oldest first
	changed  signal    // wakes the writers that wait for a row that is not in queue

	deliveries uint64                       // number of deliveries that have been built
	inflight   []*sentDelivery              // deliveries of the current attempt, oldest first
	counts     map[graph.ListKey]*listCount // the lists that have a CountRequest

	ready        bool // the stream is in dest.ready
	paused       bool // the stream waits for the Sender's goroutine to call resume
	awaitsResult bool // the next delivery must wait for a result; see canPipeline
	probe        bool // send a delivery even if it is empty, to get the receiver's cursor
	stopped      bool
	unavailable  bool // the receiver has failed or has no leader, so writes do not wait for it

	attempt  uint64 // incremented to invalidate the deliveries and store reads in progress
	backoff  time.Duration
	progress deliveryProgress
	remedy   func() // if non-nil, fixes the cause of a rejection; resume calls it without locks
	probed   uint64 // number of receiver recoveries that probeIfRecovered has seen
	// routesVersion is the version of the routes when the stream was created or last reloaded.
	// Routing changes up to that version may have redirected records with positions up to
	// reroutedUpTo to another shard.
	reroutedUpTo  graph.Position
	routesVersion uint64
	// lastSlot is the highest slot that was routed to the receiver at that time. The stream keeps its
	// own copy, because new routes are published before Reroute discards the queued rows.
	lastSlot graph.Slot
}

// To returns the destination shard.
func (s *Stream) To() uint32 { return s.dest.shard }

// push adds the next row. If the queue is full, the row is read from the store later.
func (s *Stream) push(last graph.Position, records []byte, now time.Time) {
	if last <= s.last {
		return // The row was already stored when the stream was started or rerouted.
	}
	caughtUp := s.loaded >= s.last
	s.extend(last, now)
	if last <= s.acked {
		return // The receiver already has the row from a newer leader.
	}
	s.backlog.add(last, len(records), now)
	if caughtUp && !s.backlog.stale && s.queue.bytes+len(records) <= MaxQueueBytes {
		// Copy the records, so that a slow stream does not keep the rows of other streams in memory.
		s.queue.push(last, bytes.Clone(records))
		s.loaded = last
	}
	s.advance()
}

// reload makes the stream read its rows and its backlog from the store.
func (s *Stream) reload(st *codec.Stream) {
	s.extend(st.Last, time.Now())
	s.reach = st.Reach
	s.backlog.stale = true
	s.rewind()
	s.pauseUntil(time.Time{})
}

// rewind forgets the queued rows and the deliveries in flight, and wakes all waiting writers.
func (s *Stream) rewind() {
	s.attempt++
	s.inflight = nil
	s.sent = s.acked
	s.loaded = s.acked
	s.awaitsResult = false
	s.queue.removeUpTo(math.MaxUint64)
	s.changed.notify()
}

func (s *Stream) pauseUntil(t time.Time) {
	s.paused = true
	s.dest.sender.schedule(s, t)
}

func (s *Stream) canSend() bool {
	if s.stopped || s.paused || s.awaitsResult {
		return false
	}
	return s.queue.hasUnsent() || s.probe || s.sent < min(s.reach, s.loaded)
}

// canPipeline reports whether another delivery may follow those that are on their way to another node. A
// rejection wastes all later deliveries. It is likely after a failure, and if the deliveries are large enough
// to exceed the receiver's work budget. If CPU is short, fewer and larger deliveries are faster.
func (s *Stream) canPipeline() bool {
	return s.backoff == 0 && s.queue.bytes-s.queue.unsentBytes < maxPipelinedBytes && !s.dest.gauge.Saturated()
}

// advance schedules the stream's next step, which is either a delivery or a read from the store.
// The caller must release the lock with unlockAndSend, which starts the delivery.
func (s *Stream) advance() {
	switch {
	case s.ready || s.paused || s.stopped:
	case s.canSend():
		s.ready = true
		s.dest.ready = append(s.dest.ready, s)
	case s.loaded < s.last && s.queue.bytes < MaxQueueBytes:
		s.pauseUntil(time.Time{})
	}
}

// appendDelivery appends the stream's next delivery to cmd. cmd must be shorter than
// MaxDeliveryBytes. v is the sender's current view.
func (s *Stream) appendDelivery(cmd []byte, v *view.View) []byte {
	d := codec.Delivery{
		From:          s.views.Shard(),
		After:         s.sent,
		SchemaVersion: v.Schema.Version,
		Rows:          s.dest.rows[:0],
		FeatureLevel:  v.FeatureLevel,
		Gaps:          uint64(v.Position / codec.RecoveryGap),
	}

	for size := len(cmd); s.queue.hasUnsent() && size < MaxDeliveryBytes; {
		r := s.queue.takeUnsent()
		d.Rows = append(d.Rows, r.records)
		s.sent = r.last
		size += len(r.records)
	}

	if len(d.Rows) == 0 { // An empty delivery advances or queries the receiver's position.
		s.sent = max(s.sent, min(s.reach, s.loaded))
		d.UpTo = s.sent
	}
	if s.acked < s.pred.Base {
		d.Predecessor = s.pred
	}

	cmd = d.AppendTo(cmd)
	clear(d.Rows)
	s.dest.rows = d.Rows
	s.probe = false
	return cmd
}

// handleAccepted handles results in the order of their deliveries. A later cursor also covers the earlier
// deliveries, but it would wake their writers before their positions and counts have arrived.
func (s *Stream) handleAccepted(sent *sentDelivery, result *codec.DeliverResult, now time.Time) {
	sent.accepted = result
	for len(s.inflight) > 0 && s.inflight[0].accepted != nil {
		oldest := s.inflight[0]
		s.inflight = slices.Delete(s.inflight, 0, 1)
		s.addReceipt(oldest.accepted)
		oldest.recordCounts()
		s.ack(oldest.accepted.Cursor, now)
		s.backoff = 0
		s.awaitsResult = s.awaitsResult && len(s.inflight) > 0 && !s.canPipeline()
	}
	s.advance()
}

// handleRejected restarts the stream at the receiver's cursor.
func (s *Stream) handleRejected(sent *sentDelivery, r *codec.DeliverResult, now time.Time) {
	// A cursor below s.acked proves nothing, because the receiver may have rejected this delivery before it
	// accepted the one that raised s.acked.
	if r.Cursor < sent.acked {
		s.handleLostRecords(r.Cursor)
		return
	}
	if r.Cursor > s.acked {
		s.backoff = 0 // A receiver that runs out of its work budget rejects only the rest of a delivery.
	}
	s.ack(r.Cursor, now)
	if owners := r.Owners; owners != nil {
		s.remedy = func() { s.adoptOwners(owners) }
	}
	s.fail(fmt.Errorf("delivery from shard %d to %d was rejected: %s", s.views.Shard(), s.To(), r.Rejected))
}

func (s *Stream) ack(cursor graph.Position, now time.Time) {
	s.unavailable = false
	s.progress.responded()
	if cursor <= s.acked {
		return
	}
	s.acked = cursor
	s.sent = max(s.sent, cursor)
	s.loaded = max(s.loaded, cursor)
	s.progress.restart(now)
	s.backlog.removeUpTo(cursor)
	s.queue.removeUpTo(cursor)
	s.changed.notify()
}

// fail resends all unacknowledged rows after a delay. If the receiving shard has failed, or has had
// no reachable leader for LeaderTimeout, writes stop waiting for it until it responds again.
func (s *Stream) fail(err error) {
	s.progress.failed(err)
	s.unavailable = errors.Is(err, kv.ErrReplicaFailed) || s.progress.leaderless() >= graph.LeaderTimeout
	s.probed = 0
	s.backoff = min(max(2*s.backoff, minBackoff), maxBackoff)
	s.rewind()
	// Round the retry time to a multiple of the backoff, so that all streams to one shard retry at
	// the same time.
	now := time.Now()
	s.pauseUntil(now.Add(s.backoff - now.Sub(now.Truncate(s.backoff))))
}
