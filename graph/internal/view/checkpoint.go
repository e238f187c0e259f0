package view

import (
	"sync"
	"time"
)

// sealKept is how long a sealed view waits to be read: it keeps the store from tidying up.
const sealKept = time.Minute

// Checkpoint is a view that was kept under a name.
type Checkpoint struct {
	mu   sync.Mutex
	name uint64
	view *View
	at   time.Time
}

func (s *Checkpoint) keep(name uint64, v *View) {
	s.drop()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.name, s.view, s.at = name, v, time.Now()
}

// Take hands the view of a name over, if it is there.
func (s *Checkpoint) Take(name uint64) *View {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.name != name {
		return nil
	}
	v := s.view
	s.view = nil
	return v
}

// drop lets go of the view.
func (s *Checkpoint) drop() {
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
	old := s.view != nil && time.Since(s.at) > sealKept
	s.mu.Unlock()
	if old {
		s.drop()
	}
}
