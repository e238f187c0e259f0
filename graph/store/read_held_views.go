package store

import (
	"errors"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/view"
)

// heldViews is the set of views that one read has acquired, at most one per shard.
type heldViews struct {
	list []heldView
	// index locates a shard's view in constant time, because a batch looks one up for each item.
	// Invariant: index[list[i].Shard] == i+1, and all other elements are 0. It grows only as needed, because
	// thousands of reads can be waiting on an overloaded node.
	index []uint16
	// releasedErr holds the validation errors of the views that were released early.
	releasedErr error
}

// heldView is an element of heldViews.
type heldView struct {
	*view.View
	reads       uint64 // reads that have not been added to the replica's statistics yet
	meetsTokens bool   // the view satisfies the tokens for all slots, so they need not be checked one by one
}

func (h heldView) release() {
	h.Publisher().Reads.Add(int64(h.reads))
	h.Release()
}

// find returns the view of a shard, or nil if there is none. The result is valid until the set changes.
func (s *heldViews) find(id uint32) *heldView {
	if int(id) >= len(s.index) || s.index[id] == 0 {
		return nil
	}
	return &s.list[s.index[id]-1]
}

// ownerOf returns the view of the shard that owns slot, or nil if there is none.
func (s *heldViews) ownerOf(slot graph.Slot) *view.View {
	for _, h := range s.list {
		if h.Descriptor.Owns(slot) {
			return h.View
		}
	}
	return nil
}

// add takes ownership of v. The set must not have a view of the same shard.
func (s *heldViews) add(v *view.View, meetsTokens bool) {
	if missing := int(v.Shard) + 1 - len(s.index); missing > 0 {
		s.index = append(s.index, make([]uint16, missing)...)
	}

	s.list = append(s.list, heldView{View: v, meetsTokens: meetsTokens})
	s.index[v.Shard] = uint16(len(s.list))
}

// release removes and releases the view of a shard, which must be in the set. The read may have used
// the view, so release validates it first and keeps the error for validate.
func (s *heldViews) release(id uint32) {
	i := int(s.index[id]) - 1
	h := s.list[i]
	s.releasedErr = errors.Join(s.releasedErr, h.Validate())
	h.release()
	s.index[id] = 0

	// Fill the gap with the last view, so that no other view moves.
	last := len(s.list) - 1
	if i != last {
		moved := s.list[last]
		s.list[i] = moved
		s.index[moved.Shard] = uint16(i + 1)
	}
	s.list = slices.Delete(s.list, last, last+1)
}

// validate returns an error if a replica's state was replaced while the set held a view of it.
func (s *heldViews) validate() error {
	err := s.releasedErr
	for _, h := range s.list {
		err = errors.Join(err, h.Validate())
	}
	return err
}

// releaseAll releases the views without validating them. The set is then empty and can be reused.
func (s *heldViews) releaseAll() {
	for _, h := range s.list {
		s.index[h.Shard] = 0
		h.release()
	}

	clear(s.list)
	s.list = s.list[:0]
	s.releasedErr = nil
}
