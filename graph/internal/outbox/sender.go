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

	mu     sync.Mutex
	queue  []outRow // rows past scanTo, or none of them
	memory int      // bytes in queue
	scanTo uint64   // rows up to here are read from the store
	given  uint64   // last row published
	reach  uint64   // the receiver has to come so far, whether or not rows lead there
	pred   codec.Predecessor
	// What was given up to renewed may have gone to another stream, as routing says.
	renewed, routing uint64
	acked            uint64
	unacked          []unackedRow
	bytes            int  // in unacked
	uncounted        bool // unacked may differ from the rows that the store has up to given
	waiters          waiters
	ended            bool // run has returned
	failed           bool // the receiver has failed or has no leader, so writes do not wait for it
	progress         deliveryProgress

	// Of run.
	trimmed  uint64
	trimTime time.Time
	probed   uint64 // see shouldProbe
}

type outRow struct {
	last uint64
	row  []byte
}

// unackedRow is a row that is not acknowledged, or some of them that came within mergeTime, or
// before the sender did.
type unackedRow struct {
	last  uint64
	bytes int
	rows  int
	at    time.Time
}

// push takes the next row of the stream. Past MaxQueueBytes the store is the queue.
func (s *Sender) push(last uint64, row []byte) {
	s.mu.Lock()
	if last <= s.given && s.scanTo >= last {
		// The row was there already when the sender began.
		s.mu.Unlock()
		return
	}
	s.extend(last)
	s.owe(last, len(row), time.Now())
	if s.memory+len(row) > MaxQueueBytes {
		s.queue, s.memory, s.scanTo = nil, 0, last
	} else {
		s.queue = append(s.queue, outRow{last, row})
		s.memory += len(row)
	}
	s.mu.Unlock()
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// mergeTime is within what time rows that are not acknowledged are counted as one: a receiver that is away for
// hours would cost memory otherwise. It is little beside the age at which writes are refused.
const mergeTime = 100 * time.Millisecond

// owe counts a row that is not acknowledged; s.mu is held.
func (s *Sender) owe(last uint64, size int, now time.Time) {
	s.bytes += size
	if n := len(s.unacked); n > 0 {
		if r := &s.unacked[n-1]; now.Sub(r.at) < mergeTime && r.bytes+size <= countBytes {
			r.last, r.bytes, r.rows = last, r.bytes+size, r.rows+1
			return
		}
	}
	s.unacked = append(s.unacked, unackedRow{last, size, 1, now})
}

// renew: see outbox.renew. Those who wait have to look where their records are.
func (s *Sender) renew(st *codec.Stream, routing uint64) {
	s.mu.Lock()
	s.queue, s.memory = nil, 0
	s.extend(st.Last)
	s.scanTo, s.reach, s.renewed, s.routing = st.Last, st.Reach, st.Last, routing
	s.uncounted = true
	for _, w := range s.waiters {
		w.moved, w.index = true, -1
		close(w.done)
	}
	s.waiters = nil
	s.mu.Unlock()
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// flying is a deliver command that waits for its answer.
type flying struct {
	Future
	last uint64
	far  bool
}

func (s *Sender) run(ctx context.Context) {
	defer s.end()
	sent, backoff := s.ackedNow(), resendFirst
	var out []flying
	for {
		err := s.countStored()
		if err == nil {
			sent, out, err = s.sendMore(ctx, sent, out)
		}
		if err == nil && len(out) > 0 {
			select {
			case <-ctx.Done():
				return
			case <-out[0].Done():
				if err = s.answered(ctx, out[0]); err == nil {
					out, backoff = out[1:], resendFirst
				}
			case <-s.wake:
			}
		} else if err == nil {
			select {
			case <-ctx.Done():
				return
			case <-s.wake:
			case <-time.After(trimEvery):
				s.trim()
			}
		}
		if err == nil {
			continue
		}
		s.note(err)
		// Answers to what flies behind the failed one say nothing new.
		out, s.probed = nil, 0
		select {
		case <-ctx.Done():
			return
		case <-time.After(backoff):
		}
		backoff = min(2*backoff, resendLast)
		sent = s.rewind()
	}
}

func (s *Sender) ackedNow() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.acked
}

// rewind makes the sender begin again after what the receiver has.
func (s *Sender) rewind() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.queue, s.memory, s.scanTo = nil, 0, s.given
	return s.acked
}

// sendMore sends rows after sent while there are some and few enough are flying.
// To another node one flies alone: two could overtake each other on the way, and
// the second be refused.
func (s *Sender) sendMore(ctx context.Context, sent uint64, out []flying) (uint64, []flying, error) {
	for len(out) < deliveryFlying && (len(out) == 0 || !out[0].far) && ctx.Err() == nil {
		rows, last, reach, version, err := s.take(sent)
		if err != nil {
			return sent, out, err
		}
		d := codec.Delivery{From: s.o.views.Shard(), Epoch: s.epoch, After: sent, SchemaVersion: version, Rows: rows}
		if len(rows) == 0 {
			if sent >= reach && !s.shouldProbe(sent) {
				break
			}
			d.UpTo, last = max(sent, reach), max(sent, reach) // An empty delivery advances or probes the cursor.
		}
		if d.Predecessor = s.pred; s.ackedNow() >= s.pred.Base {
			d.Predecessor = codec.Predecessor{}
		}
		p, far, err := s.o.peers.Send(ctx, s.to, d.Encode())
		if err != nil {
			return sent, out, err
		}
		sent = last
		out = append(out, flying{p, last, far})
	}
	return sent, out, nil
}

// take returns the rows that follow sent, from memory or from the store. Where there
// are none, none lead up to reach.
func (s *Sender) take(sent uint64) (rows [][]byte, last, reach, version uint64, err error) {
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
		s.memory -= size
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
			rows[0], last, err = partOf(rows[0], sent, MaxQueueBytes)
		}
	}
	return rows, last, reach, v.Schema.Version, err
}

// partOf returns the records of a row after a position, up to about a size, and where they end. One log entry
// can make a row that is larger than any command: where many edges with properties are shown again at once.
func partOf(row []byte, after uint64, most int) (part []byte, last uint64, err error) {
	var w codec.RowWriter
	r := codec.ReadRow(row)
	for len(w.Buf) < most && r.Next() {
		if r.Rec.Pos > after {
			w.Add(&r.Rec)
		}
	}
	return w.Buf, w.Pos, r.Err()
}

// answered takes the answer to a delivery.
func (s *Sender) answered(ctx context.Context, f flying) error {
	res, err := f.Result()
	if err != nil {
		return err
	}
	r := res.(codec.DeliverResult)
	if r.Rejected != "" && r.Cursor < s.ackedNow() {
		return s.broken(ctx, r.Cursor)
	}
	s.ack(r.Cursor)
	s.heed(r.Owners)
	if r.Rejected != "" {
		return fmt.Errorf("delivery from shard %d to %d refused: %s", s.o.views.Shard(), s.to, r.Rejected)
	}
	if time.Since(s.trimTime) > trimEvery {
		s.trim()
	}
	return nil
}

// heed takes what the receiver says about the owners of slots: records may have to go
// to another shard.
func (s *Sender) heed(o graph.Owners) {
	if o == nil {
		return
	}
	s.o.peers.ObserveOwners(o)
	if now := s.o.views.Routes(); now != nil && now.OlderThan(o) {
		// A refused one is made good by the next answer.
		_ = s.o.peers.ProposeLocal(s.o.views.Shard(), codec.EncodeSetOwners(o))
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
		s.bytes -= s.unacked[n].bytes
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
	acked := s.ackedNow()
	s.trimTime = time.Now()
	if acked <= s.trimmed {
		return
	}
	if err := s.o.peers.ProposeLocal(s.o.views.Shard(), codec.Trim{To: s.to, Epoch: s.epoch, Pos: acked}.Encode()); err == nil {
		s.trimmed = acked
	}
}

// waiter waits for a stream to be acknowledged up to pos.
type waiter struct {
	pos   uint64
	index int
	done  chan struct{}
	lost  bool // set before done is closed: not acknowledged
	moved bool // likewise: the records may be on another stream
}

// ErrRerouted: what is waited for may have gone to the stream of another shard.
var ErrRerouted = errors.New("records may have gone to another stream")

// WaitAcked returns once everything up to pos is applied by the receiver, or
// ErrInversePending when ctx ends or leadership is lost first. ErrRerouted: the stream was
// renewed since the routing that the caller knows.
func (s *Sender) WaitAcked(ctx context.Context, pos, routing uint64) error {
	s.mu.Lock()
	if pos <= s.renewed && routing < s.routing {
		s.mu.Unlock()
		return ErrRerouted
	}
	if s.acked >= pos || s.ended || s.failed {
		acked := s.acked
		s.mu.Unlock()
		return s.lostUnless(acked >= pos)
	}
	w := &waiter{pos: pos, done: make(chan struct{})}
	heap.Push(&s.waiters, w)
	s.mu.Unlock()
	select {
	case <-w.done:
		if w.moved {
			return ErrRerouted
		}
		return s.lostUnless(!w.lost)
	case <-ctx.Done():
		s.mu.Lock()
		if w.index >= 0 {
			heap.Remove(&s.waiters, w.index)
		}
		s.mu.Unlock()
		return fmt.Errorf("%w: %w", graph.ErrInversePending, ctx.Err())
	}
}

func (s *Sender) lostUnless(acked bool) error {
	if acked {
		return nil
	}
	return fmt.Errorf("shard %d does not lead, or shard %d is unavailable: %w", s.o.views.Shard(), s.to, graph.ErrInversePending)
}

// end ends all waits for good.
func (s *Sender) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended = true
	s.releaseAll()
}

// note records the error of a delivery. If the receiver has failed, or has had no reachable leader
// for LeaderTimeout, writes do not wait for it until it responds again.
func (s *Sender) note(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.progress.failed(err)
	if s.failed = errors.Is(err, kv.ErrReplicaFailed) || s.progress.leaderless() >= graph.LeaderTimeout; s.failed {
		s.releaseAll()
	}
}

// releaseAll ends all waits without success; s.mu is held.
func (s *Sender) releaseAll() {
	for _, w := range s.waiters {
		w.lost, w.index = true, -1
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
