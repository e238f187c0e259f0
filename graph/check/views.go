package check

import (
	"bytes"
	"fmt"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
)

// sight is what a check sees: a view of each shard of this node, each of its own
// moment.
type sight struct {
	views []*view.View
	at    [graph.NumSlots]*view.View // by the slots that they own; nil: on another node
}

// take fills s, which is released after use.
func (s *sight) take(members []*Replica) error {
	for _, mb := range members {
		v, err := mb.Acquire()
		if err != nil {
			s.release()
			return err
		}
		s.views = append(s.views, v)
		if v.Descriptor == nil {
			continue
		}
		for slot := v.Descriptor.First; slot <= v.Descriptor.Last; slot++ {
			// In the middle of a split a parent's view may be from before it.
			if old := s.at[slot]; old == nil || old.Descriptor.Gen < v.Descriptor.Gen {
				s.at[slot] = v
			}
		}
	}
	return nil
}

func (s *sight) release() {
	for _, v := range s.views {
		v.Release()
	}
	s.views = nil
}

// of is the view that has the lists of v; nil: they are on another node.
func (s *sight) of(v graph.Vertex) *view.View { return s.at[graph.SlotOf(v)] }

// list opens a list that is on this node.
func (s *sight) list(l graph.ListKey) (*edgelist.List, error) {
	list, err := edgelist.Open(&codec.UncachedSource{Key: l, Rows: s.of(l.Vertex).Snapshot})
	if err != nil {
		return nil, fmt.Errorf("list %v: %w", l, err)
	}
	return list, nil
}

// disagree says how the list other differs from the edge e that its peer has.
func (s *sight) disagree(other graph.ListKey, peer uint64, e *edgelist.Edge) (string, error) {
	list, err := s.list(other)
	if err != nil {
		return "", err
	}
	got, ok, err := list.Get(peer)
	switch {
	case err != nil:
		return "", err
	case !ok:
		return "the other end lacks it", nil
	case got.Time != e.Time:
		return fmt.Sprintf("time %d here, %d at the other end", e.Time, got.Time), nil
	case other.Dir < graph.HiddenOut && !bytes.Equal(got.Props, e.Props):
		return "other properties at the other end", nil
	}
	return "", nil
}
