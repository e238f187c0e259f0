package view

import (
	"sync"
	"time"
)

// checkpointTTL limits how long a snapshot that was saved for a checksum is kept if nobody uses it.
// An open snapshot prevents compactions from freeing space.
const checkpointTTL = time.Minute

// Checkpoint holds at most one saved snapshot of the shard, so that all replicas can compute a
// checksum as of the same Raft log entry.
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
	s.id = id
	s.view = v
	s.pinnedAt = time.Now()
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
