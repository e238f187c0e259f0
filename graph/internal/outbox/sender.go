package outbox

import (
	"container/heap"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v5"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/graph/internal/wait"
)

// A Sender delivers this shard's outbox records to one destination shard.
type Sender struct {
	views     *view.Publisher
	transport Transport
	to        uint32
	epoch     uint64
	wake      chan struct{}

	mu         sync.Mutex
	queue      []queuedRow // unsent rows after scanTo
	queueBytes int
	scanTo     uint64 // rows up to this position are read from the store, not from queue
	last       uint64 // position of the last published row
	reach      uint64 // see codec.Stream.Reach
	pred       codec.Predecessor
	// routesVersion identifies the last routing change that affected this sender. That change may
	// have redirected records with sequence numbers up to reroutedUpTo to another shard.
	reroutedUpTo, routesVersion uint64
	acked                       uint64
	unacked                     []rowGroup
	backlogBytes                int  // total size of unacked
	needsRecount                bool // unacked may not match the stored rows
	waiters                     waiters
	stopped                     bool // run has returned
	failed                      bool // the receiver has failed or has no leader, so writes do not wait for it
	progress                    deliveryProgress

	// Only run's goroutine uses the following fields.
	trimmed  uint64
	trimTime time.Time
	probed   uint64 // number of receiver recoveries that shouldProbe has seen
}

type queuedRow struct {
	last uint64
	row  []byte
}

// push queues the next row. If the queue is full, push discards the whole queue, and the sender
// reads the rows from the store instead.
func (s *Sender) push(last uint64, row []byte) {
	s.mu.Lock()
	if last <= s.last && s.scanTo >= last {
		// The row was already stored when the sender started.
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

// reroute reloads the Sender's positions from st after a split. Pending WaitAcked calls return ErrRerouted.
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

// inflight is a delivery that awaits its result.
type inflight struct {
	Future
	remote bool
}

func (s *Sender) run(ctx context.Context) {
	defer s.markStopped()
	sent := s.ackedPosition()
	delay := backoff.ExponentialBackOff{InitialInterval: minBackoff, MaxInterval: maxBackoff, Multiplier: 2, RandomizationFactor: 0.25}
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
					pending = pending[1:]
					delay.Reset()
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
		// Forget the deliveries still in flight. All unacknowledged rows are resent after the backoff.
		pending, s.probed = nil, 0
		if wait.Sleep(ctx, delay.NextBackOff()) != nil {
			return
		}
		sent = s.rewind()
	}
}

func (s *Sender) ackedPosition() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.acked
}

// rewind discards the in-memory queue and returns the sequence number after which records must be resent.
func (s *Sender) rewind() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.queue, s.queueBytes, s.scanTo = nil, 0, s.last
	return s.acked
}

// sendMore sends the rows with sequence numbers > sent, up to the limit on in-flight deliveries. If
// the receiver is on another node, the limit is one, because the network could reorder deliveries
// and the receiver rejects any that arrives out of order.
func (s *Sender) sendMore(ctx context.Context, sent uint64, pending []inflight) (uint64, []inflight, error) {
	for len(pending) < maxInflight && (len(pending) == 0 || !pending[0].remote) && ctx.Err() == nil {
		rows, last, reach, version, err := s.nextRows(sent)
		if err != nil {
			return sent, pending, err
		}
		d := codec.Delivery{From: s.views.Shard(), Epoch: s.epoch, After: sent, SchemaVersion: version, Rows: rows}
		if len(rows) == 0 {
			if sent >= reach && !s.shouldProbe(sent) {
				break
			}
			d.UpTo, last = max(sent, reach), max(sent, reach) // An empty delivery advances or queries the receiver's position.
		}
		if d.Predecessor = s.pred; s.ackedPosition() >= s.pred.Base {
			d.Predecessor = codec.Predecessor{}
		}
		p, remote, err := s.transport.Send(ctx, s.to, d.Encode())
		if err != nil {
			return sent, pending, err
		}
		sent = last
		pending = append(pending, inflight{p, remote})
	}
	return sent, pending, nil
}

// nextRows returns the next rows with sequence numbers > sent, from the queue or the store, and the
// schema version. If there are no rows, the result reach is a sequence number to which the receiver
// can advance without missing a record.
func (s *Sender) nextRows(sent uint64) (rows [][]byte, last, reach, version uint64, err error) {
	s.mu.Lock()
	scanTo := s.scanTo
	reach = s.reach // at most scanTo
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
	v, err := s.views.Acquire()
	if err != nil {
		return nil, 0, 0, 0, err
	}
	defer v.Release()
	if sent < scanTo {
		rows, last, err = v.OutboxRows(s.to, sent, scanTo, MaxDeliveryBytes)
		if len(rows) == 1 && len(rows[0]) > MaxQueueBytes { // Send an oversized row in parts. It is never queued in memory.
			rows[0], last, err = sliceRow(rows[0], sent, MaxQueueBytes)
		}
	}
	return rows, last, reach, v.Schema.Version, err
}

// sliceRow extracts about maxBytes of records with sequence numbers > after from row. It also
// returns the last sequence number included. Slicing is needed because a row can exceed the maximum
// command size if one log entry unhides many edges with properties.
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

// handleResult processes the result of a delivery.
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
		return fmt.Errorf("delivery from shard %d to %d was rejected: %s", s.views.Shard(), s.to, r.Rejected)
	}
	if time.Since(s.trimTime) > trimInterval {
		s.trim()
	}
	return nil
}

// observeOwners proposes the receiver's slot-to-shard map to this shard if it is newer than the local
// map. Applying the proposal redirects undelivered records to the shards that now own their slots.
func (s *Sender) observeOwners(o graph.Owners) {
	if o == nil {
		return
	}
	s.transport.ObserveOwners(o)
	if current := s.views.Routes(); current != nil && current.OlderThan(o) {
		// If the proposal fails, the next response triggers it again.
		_ = s.transport.ProposeLocal(s.views.Shard(), codec.EncodeSetOwners(o))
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

// trim proposes to delete the acknowledged rows. If the proposal is lost, the next trim covers
// them.
func (s *Sender) trim() {
	acked := s.ackedPosition()
	s.trimTime = time.Now()
	if acked <= s.trimmed {
		return
	}
	if err := s.transport.ProposeLocal(s.views.Shard(), codec.Trim{To: s.to, Epoch: s.epoch, Pos: acked}.Encode()); err == nil {
		s.trimmed = acked
	}
}
