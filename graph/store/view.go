package store

import (
	"fmt"

	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
)

// settled is acquire for who reads counters or the change log in the view's snapshot: all that
// it is to show is there.
func (mb *member) settled() (v *view.View, err error) {
	if v, err = mb.views.Acquire(); err != nil || v.Overlay == nil {
		return v, err
	}
	v.Release()
	s, err := mb.running()
	if err != nil {
		return nil, err
	}
	if failed := s.Flush(func() { v, err = mb.views.Acquire() }); failed != nil {
		return nil, failed
	}
	return v, err
}

// serving is settled for who reads whole shards: one that is being restored has no state that
// could be read, or found to be faulty.
func (mb *member) serving() (*view.View, error) {
	v, err := mb.settled()
	if err == nil && v.Restoring {
		v.Release()
		return nil, fmt.Errorf("shard %d is being restored: %w", mb.id, kv.ErrNotLeader)
	}
	return v, err
}
