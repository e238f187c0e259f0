package outbox

import (
	"bytes"
	"fmt"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/view"
)

// resume refills the queue of a paused stream from the store and continues sending. It must be
// called without locks.
func (s *Stream) resume() {
	s.dest.mu.Lock()
	if s.stopped || !s.paused {
		s.dest.mu.Unlock()
		return
	}
	attempt := s.attempt
	remedy := s.remedy
	read := storeRead{
		to:      s.To(),
		after:   s.loaded,
		upTo:    s.last,
		reach:   s.reach,
		recount: s.backlog.stale,
		since:   s.backlog.oldest(time.Now()),
	}
	s.remedy = nil
	s.dest.mu.Unlock()

	if remedy != nil {
		remedy()
	}
	err := read.run(s.views)

	s.dest.mu.Lock()
	defer s.dest.unlockAndSend()
	if s.attempt != attempt {
		return // The stream has stopped, or another call of resume is scheduled.
	}
	if err != nil {
		s.fail(err)
		return
	}
	if read.recount {
		s.backlog.replaceUpTo(read.upTo, read.backlog)
	}
	for _, r := range read.queue.rows {
		if r.last > s.loaded { // An acknowledgment may have arrived during the read.
			s.queue.push(r.last, r.records)
			s.loaded = r.last
		}
	}
	if len(read.queue.rows) == 0 && s.loaded < read.upTo {
		s.loaded = read.upTo
		s.probe = true
	}
	s.paused = false
	s.advance()
}

// A storeRead loads a stream's rows with positions in (after, upTo] from the store. It keeps only
// the oldest ones if there are too many to hold in memory.
type storeRead struct {
	to                 uint32
	after, upTo, reach graph.Position
	recount            bool      // whether to also count all rows in the range, for the backlog
	since              time.Time // stored rows have no timestamp, so they are assumed to be this old

	queue   rowQueue
	backlog backlog
}

func (r *storeRead) run(views *view.Publisher) error {
	if r.after >= r.upTo {
		return nil
	}

	v, err := views.Acquire()
	if err != nil {
		return err
	}
	defer v.Release()

	if r.upTo > max(v.Position, r.reach) {
		return fmt.Errorf("shard %d has not published outbox position %d", v.Shard, r.upTo)
	}

	return v.ScanOutbox(r.to, r.after, func(row []byte, last graph.Position) (more bool, err error) {
		if last > r.upTo {
			return false, nil
		}

		r.backlog.add(last, len(row), r.since)
		if r.queue.bytes >= MaxDeliveryBytes {
			return r.recount, nil
		}

		r.queue.push(last, bytes.Clone(row))
		return true, nil
	})
}
