package outbox

import "time"

// Backlog returns the size of the unacknowledged rows and the age of the oldest one.
func (s *Sender) Backlog() (bytes int, age time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.unacked) > 0 {
		age = time.Since(s.unacked[0].at)
	}
	return s.backlogBytes, age
}

// rowGroup summarizes consecutive unacknowledged rows.
type rowGroup struct {
	last  uint64
	bytes int
	rows  int
	at    time.Time
}

// groupInterval is the longest time span that one rowGroup covers. Tracking groups instead of
// single rows bounds memory use during a long outage. The resulting error in the backlog's age is
// small compared to the age at which writes are rejected.
const groupInterval = 100 * time.Millisecond

// maxGroupBytes limits the size of a rowGroup.
const maxGroupBytes = 64 << 10

// addToBacklog counts an unacknowledged row. s.mu must be held.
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

// recountBacklog recomputes the backlog from the store after this replica becomes the leader or a shard
// split moves rows. Backpressure uses the old backlog until the recount finishes. Stored rows have no
// timestamp, so they are assumed to be as old as the oldest tracked row, or new if there is none.
func (s *Sender) recountBacklog() error {
	s.mu.Lock()
	if !s.needsRecount {
		s.mu.Unlock()
		return nil
	}
	at, after, upTo := time.Now(), s.acked, s.last
	if len(s.unacked) > 0 {
		at = s.unacked[0].at
	}
	s.needsRecount = false
	s.mu.Unlock()
	counted, err := s.readGroups(after, upTo, at)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil || s.needsRecount { // A split may have moved rows during the scan.
		s.needsRecount = true
		return err
	}
	for _, r := range s.unacked {
		if r.last > upTo { // This group was appended during the scan.
			counted = append(counted, r)
		}
	}
	s.unacked, s.backlogBytes = nil, 0
	for _, r := range counted {
		if r.last > s.acked {
			s.unacked = append(s.unacked, r)
			s.backlogBytes += r.bytes
		}
	}
	return nil
}

// readGroups summarizes the stored outbox rows with sequence numbers in (after, upTo].
func (s *Sender) readGroups(after, upTo uint64, at time.Time) ([]rowGroup, error) {
	v, err := s.views.Acquire()
	if err != nil {
		return nil, err
	}
	defer v.Release()
	var out []rowGroup
	for after < upTo {
		rows, last, err := v.OutboxRows(s.to, after, upTo, maxGroupBytes)
		if err != nil {
			return nil, err
		}
		if len(rows) == 0 {
			break
		}
		r := rowGroup{last: last, rows: len(rows), at: at}
		for _, row := range rows {
			r.bytes += len(row)
		}
		out, after = append(out, r), last
	}
	return out, nil
}
