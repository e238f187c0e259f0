package view

import (
	"sync"
	"time"
)

// checkpointTTL limits how long an unread view is pinned, because it keeps compactions from freeing
// space.
const checkpointTTL = time.Minute

// Checkpoint pins at most one view, so that replicas can compute checksums at the same log entry.
type Checkpoint struct {
	mu       sync.Mutex
	id       uint64
	view     *View
	pinnedAt time.Time
}

func (s *Checkpoint) pin(id uint64, v *View) {
	s.release()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.id, s.view, s.pinnedAt = id, v, time.Now()
}

// Take returns the view pinned under id, or nil. The caller must release it.
func (s *Checkpoint) Take(id uint64) *View {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.id != id {
		return nil
	}
	v := s.view
	s.view = nil
	return v
}

func (s *Checkpoint) release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.view != nil {
		s.view.Release()
		s.view = nil
	}
}

// Expire releases the view if it has been pinned for longer than checkpointTTL.
func (s *Checkpoint) Expire() {
	s.mu.Lock()
	old := s.view != nil && time.Since(s.pinnedAt) > checkpointTTL
	s.mu.Unlock()
	if old {
		s.release()
	}
}
