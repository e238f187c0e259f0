package outbox

import (
	"container/heap"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// Sender is the outgoing end of a stream.
type Sender struct {
	o     *Outbox
	to    uint32
	epoch uint64
	wake  chan struct{}

	mu         sync.Mutex
	queue      []queuedRow // rows past scanTo, or none of them
	queueBytes int         // bytes in queue
	scanTo     uint64      // rows up to here are read from the store
	last       uint64      // last row published
	reach      uint64      // the receiver has to come so far, whether or not rows lead there
	pred       codec.Predecessor
	// What was given up to renewed may have gone to another stream, as routing says.
	reroutedUpTo, routesVersion uint64
	acked                       uint64
	unacked                     []rowGroup
	backlogBytes                int  // in unacked
	needsRecount                bool // unacked may differ from the rows that the store has up to given
	waiters                     waiters
	stopped                     bool // run has returned
	failed                      bool // the receiver has failed or has no leader, so writes do not wait for it
	progress                    deliveryProgress

	// Of run.
	trimmed  uint64
	trimTime time.Time
	probed   uint64 // see shouldProbe
}

type queuedRow struct {
	last uint64
	row  []byte
}

// rowGroup is a row that is not acknowledged, or some of them that came within groupInterval, or
// before the sender did.
type rowGroup struct {
	last  uint64
	bytes int
	rows  int
	at    time.Time
}

// push takes the next row of the stream. Past MaxQueueBytes the store is the queue.
func (s *Sender) push(last uint64, row []byte) {
	s.mu.Lock()
	if last <= s.last && s.scanTo >= last {
		// The row was there already when the sender began.
		s.mu.Unlock()
		return
	}
	s.extend(last)
	s.addToBacklog(last, len(row), time.Now())
	if s.queueBytes+len(row) > MaxQueueBytes {
		s.queue, s.queueBytes, s.scanTo = nil, 0, last
	} else {
		s.queue = append(s.queue, queuedRow{last, row})
		s.queueBytes += len(row)
	}
	s.mu.Unlock()
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// groupInterval is within what time rows that are not acknowledged are counted as one: a receiver that is away for
// hours would cost memory otherwise. It is little beside the age at which writes are refused.
const groupInterval = 100 * time.Millisecond

// addToBacklog counts a row that is not acknowledged; s.mu is held.
func (s *Sender) addToBacklog(last uint64, size int, now time.Time) {
	s.backlogBytes += size
	if n := len(s.unacked); n > 0 {
		if r := &s.unacked[n-1]; now.Sub(r.at) < groupInterval && r.bytes+size <= maxGroupBytes {
			r.last, r.bytes, r.rows = last, r.bytes+size, r.rows+1
			return
		}
	}
	s.unacked = append(s.unacked, rowGroup{last, size, 1, now})
}

// reroute: see outbox.renew. Those who wait have to look where their records are.
func (s *Sender) reroute(st *codec.Stream, routesVersion uint64) {
	s.mu.Lock()
	s.queue, s.queueBytes = nil, 0
	s.extend(st.Last)
	s.scanTo, s.reach, s.reroutedUpTo, s.routesVersion = st.Last, st.Reach, st.Last, routesVersion
	s.needsRecount = true
	for _, w := range s.waiters {
		w.rerouted, w.index = true, -1
		close(w.done)
	}
	s.waiters = nil
	s.mu.Unlock()
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// inflight is a deliver command that waits for its answer.
type inflight struct {
	Future
	last   uint64
	remote bool
}

func (s *Sender) run(ctx context.Context) {
	defer s.markStopped()
	sent, backoff := s.ackedPosition(), minBackoff
	var pending []inflight
	for {
		err := s.recountBacklog()
		if err == nil {
			sent, pending, err = s.sendMore(ctx, sent, pending)
		}
		if err == nil && len(pending) > 0 {
			select {
			case <-ctx.Done():
				return
			case <-pending[0].Done():
				if err = s.handleResult(ctx, pending[0]); err == nil {
					pending, backoff = pending[1:], minBackoff
				}
			case <-s.wake:
			}
		} else if err == nil {
			select {
			case <-ctx.Done():
				return
			case <-s.wake:
			case <-time.After(trimInterval):
				s.trim()
			}
		}
		if err == nil {
			continue
		}
		s.recordError(err)
		// Answers to what flies behind the failed one say nothing new.
		pending, s.probed = nil, 0
		select {
		case <-ctx.Done():
			return
		case <-time.After(backoff):
		}
		backoff = min(2*backoff, maxBackoff)
		sent = s.rewind()
	}
}

func (s *Sender) ackedPosition() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.acked
}

// rewind makes the sender begin again after what the receiver has.
func (s *Sender) rewind() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.queue, s.queueBytes, s.scanTo = nil, 0, s.last
	return s.acked
}

// sendMore sends rows after sent while there are some and few enough are flying.
// To another node one flies alone: two could overtake each other on the way, and
// the second be refused.
func (s *Sender) sendMore(ctx context.Context, sent uint64, pending []inflight) (uint64, []inflight, error) {
	for len(pending) < maxInflight && (len(pending) == 0 || !pending[0].remote) && ctx.Err() == nil {
		rows, last, reach, version, err := s.nextRows(sent)
		if err != nil {
			return sent, pending, err
		}
		d := codec.Delivery{From: s.o.views.Shard(), Epoch: s.epoch, After: sent, SchemaVersion: version, Rows: rows}
		if len(rows) == 0 {
			if sent >= reach && !s.shouldProbe(sent) {
				break
			}
			d.UpTo, last = max(sent, reach), max(sent, reach) // An empty delivery advances or probes the cursor.
		}
		if d.Predecessor = s.pred; s.ackedPosition() >= s.pred.Base {
			d.Predecessor = codec.Predecessor{}
		}
		p, remote, err := s.o.transport.Send(ctx, s.to, d.Encode())
		if err != nil {
			return sent, pending, err
		}
		sent = last
		pending = append(pending, inflight{p, last, remote})
	}
	return sent, pending, nil
}

// nextRows returns the rows that follow sent, from memory or from the store. Where there
// are none, none lead up to reach.
func (s *Sender) nextRows(sent uint64) (rows [][]byte, last, reach, version uint64, err error) {
	s.mu.Lock()
	scanTo := s.scanTo
	reach = s.reach // never past scanTo
	if sent >= scanTo {
		n, size := 0, 0
		for n < len(s.queue) && (n == 0 || size+len(s.queue[n].row) <= MaxDeliveryBytes) {
			size += len(s.queue[n].row)
			last = s.queue[n].last
			rows = append(rows, s.queue[n].row)
			n++
		}
		s.queue = s.queue[n:]
		s.queueBytes -= size
	}
	s.mu.Unlock()
	v, err := s.o.views.Acquire()
	if err != nil {
		return nil, 0, 0, 0, err
	}
	defer v.Release()
	if sent < scanTo {
		rows, last, err = v.OutboxRows(s.to, sent, scanTo, MaxDeliveryBytes)
		if len(rows) == 1 && len(rows[0]) > MaxQueueBytes { // never in the queue
			rows[0], last, err = sliceRow(rows[0], sent, MaxQueueBytes)
		}
	}
	return rows, last, reach, v.Schema.Version, err
}

// sliceRow returns the records of a row after a position, up to about a size, and where they end. One log entry
// can make a row that is larger than any command: where many edges with properties are shown again at once.
func sliceRow(row []byte, after uint64, maxBytes int) (part []byte, last uint64, err error) {
	var w codec.RowWriter
	r := codec.ReadRow(row)
	for len(w.Buf) < maxBytes && r.Next() {
		if r.Rec.Pos > after {
			w.Add(&r.Rec)
		}
	}
	return w.Buf, w.Pos, r.Err()
}

// handleResult takes the answer to a delivery.
func (s *Sender) handleResult(ctx context.Context, f inflight) error {
	res, err := f.Result()
	if err != nil {
		return err
	}
	r := res.(codec.DeliverResult)
	if r.Rejected != "" && r.Cursor < s.ackedPosition() {
		return s.handleLostRecords(ctx, r.Cursor)
	}
	s.ack(r.Cursor)
	s.observeOwners(r.Owners)
	if r.Rejected != "" {
		return fmt.Errorf("delivery from shard %d to %d refused: %s", s.o.views.Shard(), s.to, r.Rejected)
	}
	if time.Since(s.trimTime) > trimInterval {
		s.trim()
	}
	return nil
}

// observeOwners takes what the receiver says about the owners of slots: records may have to go
// to another shard.
func (s *Sender) observeOwners(o graph.Owners) {
	if o == nil {
		return
	}
	s.o.transport.ObserveOwners(o)
	if current := s.o.views.Routes(); current != nil && current.OlderThan(o) {
		// A refused one is made good by the next answer.
		_ = s.o.transport.ProposeLocal(s.o.views.Shard(), codec.EncodeSetOwners(o))
	}
}

func (s *Sender) ack(cursor uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failed = false
	s.progress.responded()
	if cursor <= s.acked {
		return
	}
	s.acked = cursor
	s.progress.restart()
	n := 0
	for n < len(s.unacked) && s.unacked[n].last <= cursor {
		s.backlogBytes -= s.unacked[n].bytes
		n++
	}
	s.unacked = s.unacked[n:]
	for len(s.waiters) > 0 && s.waiters[0].pos <= cursor {
		w := heap.Pop(&s.waiters).(*waiter)
		close(w.done)
	}
}

// trim proposes to delete what is acknowledged. A lost proposal is made good by
// the next one.
func (s *Sender) trim() {
	acked := s.ackedPosition()
	s.trimTime = time.Now()
	if acked <= s.trimmed {
		return
	}
	if err := s.o.transport.ProposeLocal(s.o.views.Shard(), codec.Trim{To: s.to, Epoch: s.epoch, Pos: acked}.Encode()); err == nil {
		s.trimmed = acked
	}
}

// waiter waits for a stream to be acknowledged up to pos.
type waiter struct {
	pos      uint64
	index    int
	done     chan struct{}
	failed   bool // set before done is closed: not acknowledged
	rerouted bool // likewise: the records may be on another stream
}

// ErrRerouted: what is waited for may have gone to the stream of another shard.
var ErrRerouted = errors.New("records may have gone to another stream")

// WaitAcked returns once everything up to pos is applied by the receiver, or
// ErrInversePending when ctx ends or leadership is lost first. ErrRerouted: the stream was
// renewed since the routing that the caller knows.
func (s *Sender) WaitAcked(ctx context.Context, pos, routesVersion uint64) error {
	s.mu.Lock()
	if pos <= s.reroutedUpTo && routesVersion < s.routesVersion {
		s.mu.Unlock()
		return ErrRerouted
	}
	if s.acked >= pos || s.stopped || s.failed {
		acked := s.acked
		s.mu.Unlock()
		return s.waitResult(acked >= pos)
	}
	w := &waiter{pos: pos, done: make(chan struct{})}
	heap.Push(&s.waiters, w)
	s.mu.Unlock()
	select {
	case <-w.done:
		if w.rerouted {
			return ErrRerouted
		}
		return s.waitResult(!w.failed)
	case <-ctx.Done():
		s.mu.Lock()
		if w.index >= 0 {
			heap.Remove(&s.waiters, w.index)
		}
		s.mu.Unlock()
		return fmt.Errorf("%w: %w", graph.ErrInversePending, ctx.Err())
	}
}

func (s *Sender) waitResult(acked bool) error {
	if acked {
		return nil
	}
	return fmt.Errorf("shard %d does not lead, or shard %d is unavailable: %w", s.o.views.Shard(), s.to, graph.ErrInversePending)
}

// markStopped ends all waits for good.
func (s *Sender) markStopped() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopped = true
	s.failWaiters()
}

// recordError records the error of a delivery. If the receiver has failed, or has had no reachable leader
// for LeaderTimeout, writes do not wait for it until it responds again.
func (s *Sender) recordError(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.progress.failed(err)
	if s.failed = errors.Is(err, kv.ErrReplicaFailed) || s.progress.leaderless() >= graph.LeaderTimeout; s.failed {
		s.failWaiters()
	}
}

// failWaiters ends all waits without success; s.mu is held.
func (s *Sender) failWaiters() {
	for _, w := range s.waiters {
		w.failed, w.index = true, -1
		close(w.done)
	}
	s.waiters = nil
}

// waiters is a heap by position.
type waiters []*waiter

func (w waiters) Len() int { return len(w) }

func (w waiters) Less(i, j int) bool { return w[i].pos < w[j].pos }

func (w waiters) Swap(i, j int) {
	w[i], w[j] = w[j], w[i]
	w[i].index, w[j].index = i, j
}

func (w *waiters) Push(x any) {
	e := x.(*waiter)
	e.index = len(*w)
	*w = append(*w, e)
}

func (w *waiters) Pop() any {
	old := *w
	e := old[len(old)-1]
	e.index = -1
	*w = old[:len(old)-1]
	return e
}
