package view

import (
	"sync"
	"time"
)

// checkpointTTL is how long a sealed view waits to be read: it keeps the store from tidying up.
const checkpointTTL = time.Minute

// Checkpoint is a view that was kept under a name.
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

// Take hands the view of a name over, if it is there.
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

// release lets go of the view.
func (s *Checkpoint) release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.view != nil {
		s.view.Release()
		s.view = nil
	}
}

// Expire lets go of a view that nobody has read for too long.
func (s *Checkpoint) Expire() {
	s.mu.Lock()
	old := s.view != nil && time.Since(s.pinnedAt) > checkpointTTL
	s.mu.Unlock()
	if old {
		s.release()
	}
}
