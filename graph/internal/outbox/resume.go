package outbox

import (
	"bytes"
	"fmt"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/view"
)

// resume refills the queue of a paused stream from the store and continues sending. A stream pauses when it
// is reloaded, after a failure, and when it has rows that did not fit in its queue.
//
// resume must be called without locks. It releases the destination's lock during the read, because the
// shard's writer needs that lock to publish new rows.
func (s *Stream) resume() {
	s.dest.mu.Lock()
	if s.stopped || !s.paused {
		s.dest.mu.Unlock()
		return
	}

	attempt := s.attempt
	read := s.newStoreRead()
	remedy := s.remedy
	s.remedy = nil
	s.dest.mu.Unlock()

	// The cause of a rejection is fixed first, or the receiver would reject the same rows again.
	if remedy != nil {
		remedy()
	}
	err := read.run(s.views)

	s.dest.mu.Lock()
	defer s.dest.unlockAndSend()

	// A new attempt means that the stream has stopped or was rewound during the read, so the rows may no longer
	// follow those in the queue. After a rewind, another call of resume is already scheduled.
	if s.attempt != attempt {
		return
	}
	if err != nil {
		s.fail(err)
		return
	}

	s.load(&read)
	s.paused = false
	s.advance()
}

// newStoreRead prepares a read of the published rows that the queue lacks.
func (s *Stream) newStoreRead() storeRead {
	return storeRead{
		to:      s.To(),
		after:   s.loaded,
		upTo:    s.last,
		reach:   s.reach,
		recount: s.backlog.stale,
		since:   s.backlog.oldest(time.Now()),
	}
}

// load adds the result of a completed read to the stream.
func (s *Stream) load(read *storeRead) {
	if read.recount {
		s.backlog.replaceUpTo(read.upTo, read.backlog)
	}

	// An acknowledgment that arrived during the read may have moved loaded past some of the rows.
	for _, row := range read.queue.rows {
		if row.last > s.loaded {
			s.queue.push(row.last, row.records)
			s.loaded = row.last
		}
	}

	// The range has no rows, so no delivery would bring an acknowledgment for it. A probe asks the receiver for
	// its cursor instead.
	if len(read.queue.rows) == 0 && s.loaded < read.upTo {
		s.loaded = read.upTo
		s.probe = true
	}
}

// A storeRead loads a stream's rows with positions in (after, upTo] from the store. It keeps only
// the oldest ones if there are too many to hold in memory.
type storeRead struct {
	// These fields are copied from the stream, so that run needs no lock.
	to      uint32         // the destination shard
	after   graph.Position // the stream has loaded the rows up to this position
	upTo    graph.Position // the position of the last published row
	reach   graph.Position // see codec.Stream.Reach
	recount bool           // whether to also count all rows in the range, for the backlog
	since   time.Time      // stored rows have no timestamp, so they are assumed to be this old

	// These fields hold the result.
	queue   rowQueue
	backlog backlog
}

// run reads the rows from the current view of the sending shard.
func (r *storeRead) run(views *view.Publisher) error {
	if r.after >= r.upTo {
		return nil
	}

	v, err := views.Acquire()
	if err != nil {
		return err
	}
	defer v.Release()

	// An older view would lack rows, and the stream would skip them. Only the reach may be ahead of the view,
	// because it needs no row.
	if r.upTo > max(v.Position, r.reach) {
		return fmt.Errorf("shard %d has not published outbox position %d", v.Shard, r.upTo)
	}

	return v.ScanOutbox(r.to, r.after, func(row []byte, last graph.Position) (more bool, err error) {
		if last > r.upTo {
			return false, nil
		}

		r.backlog.add(last, len(row), r.since)

		// Once the rows fill a delivery, the scan continues only to count the rest.
		if r.queue.bytes >= MaxDeliveryBytes {
			return r.recount, nil
		}

		r.queue.push(last, bytes.Clone(row))
		return true, nil
	})
}
