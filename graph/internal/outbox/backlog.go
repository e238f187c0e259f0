package outbox

import "time"

// Backlog is what the receiver has not acknowledged: bytes, and the age of the
// oldest row.
func (s *Sender) Backlog() (bytes int, age time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.unacked) > 0 {
		age = time.Since(s.unacked[0].at)
	}
	return s.backlogBytes, age
}

// maxGroupBytes is how many bytes of rows recountBacklog counts as one.
const maxGroupBytes = 64 << 10

// recountBacklog counts what the store holds of the stream and nobody has counted: rows from
// before this replica led, and those that a split has moved. Admission knows what is owed
// then (RULES B2), and goes by the former figure until it does. How long it has been owed is
// not known, but for what was counted before.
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
	if err != nil || s.needsRecount { // moved again
		s.needsRecount = true
		return err
	}
	for _, r := range s.unacked {
		if r.last > upTo { // came meanwhile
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

// readGroups tells of rows in the store, some at a time.
func (s *Sender) readGroups(after, upTo uint64, at time.Time) ([]rowGroup, error) {
	v, err := s.o.views.Acquire()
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
