package graph

import (
	"bytes"
	"fmt"

	"github.com/lianadb/liana/edgelist"
)

// sight is what a check sees: a view of each shard of this node, each of its own
// moment.
type sight struct {
	views []*view
	at    [NumSlots]*view // by the slots that they own; nil: on another node
}

// take fills s, which is released after use.
func (s *sight) take(members []*member) error {
	for _, mb := range members {
		v, err := mb.serving()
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
		v.release()
	}
	s.views = nil
}

// of is the view that has the lists of v; nil: they are on another node.
func (s *sight) of(v Vertex) *view { return s.at[SlotOf(v)] }

// list opens a list that is on this node.
func (s *sight) list(l ListKey) (*edgelist.List, error) {
	list, err := edgelist.Open(&UncachedSource{key: l, Rows: s.of(l.Vertex).Snapshot})
	if err != nil {
		return nil, fmt.Errorf("list %v: %w", l, err)
	}
	return list, nil
}

// disagree says how the list other differs from the edge e that its peer has.
func (s *sight) disagree(other ListKey, peer uint64, e *edgelist.Edge) (string, error) {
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
	case other.Dir < HiddenOut && !bytes.Equal(got.Props, e.Props):
		return "other properties at the other end", nil
	}
	return "", nil
}

// rowGetter reads single rows, as kv.Reader does.
type rowGetter interface {
	Get(dst, key []byte) ([]byte, error)
}

// UncachedSource reads the pages of one list from the store, past the cache: a check
// neither trusts what is in memory nor drives out of it what others need. It
// remembers the head, which is all there is of most lists.
type UncachedSource struct {
	key  ListKey
	Rows rowGetter
	head *edgelist.Page
	buf  [headSize + pageSuffix]byte
}

// Page implements edgelist.Source.
func (s *UncachedSource) Page(id edgelist.PageID) (*edgelist.Page, error) {
	isHead := id == edgelist.PageID{}
	if isHead && s.head != nil {
		return s.head, nil
	}
	page, err := readPage(s.Rows, appendPageKey(s.buf[:0], s.key, id))
	if isHead {
		s.head = page
	}
	return page, err
}
