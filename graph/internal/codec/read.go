package codec

import (
	"errors"
	"fmt"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
)

// rowGetter reads single rows, as kv.Reader does.
type rowGetter interface {
	Get(dst, key []byte) ([]byte, error)
}

// ReadLocal reads the shard-local row with the given key family, such as LocalMeta. It returns nil if none exists.
func ReadLocal(r kv.Reader, shard uint32, family byte) ([]byte, error) {
	row, err := r.Get(nil, AppendLocalKey(nil, shard, family))
	switch {
	case errors.Is(err, kv.ErrNotFound):
		return nil, nil
	case err == nil && len(row) == 0:
		return nil, kv.Corruptionf("shard %d: metadata row of type %d has an empty value", shard, family)
	}
	return row, err
}

// ReadOwners returns a shard's stored copy of the slot-to-shard map, or nil if it has none.
func ReadOwners(r kv.Reader, shard uint32) (graph.Owners, error) {
	row, err := ReadLocal(r, shard, LocalOwners)
	if err != nil {
		return nil, err
	}
	if row == nil {
		return nil, nil
	}

	return DecodeOwners(row)
}

// ReadPage reads and decodes a list page. It returns nil if the page does not exist.
func ReadPage(r rowGetter, key []byte) (*edgelist.Page, error) {
	value, err := r.Get(nil, key)
	if errors.Is(err, kv.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return edgelist.DecodePage(value)
}

// UncachedSource reads the pages of one list without the page cache, because a consistency check
// must neither trust cached pages nor evict them. It remembers only the root page (Head). Most
// lists have no other page.
type UncachedSource struct {
	Key  graph.ListKey
	Rows rowGetter
	Head *edgelist.Page
	buf  [HeadSize + PageSuffix]byte
}

// Page implements edgelist.Source.
func (s *UncachedSource) Page(id edgelist.PageID) (*edgelist.Page, error) {
	isHead := id == edgelist.PageID{}
	if isHead && s.Head != nil {
		return s.Head, nil
	}
	page, err := ReadPage(s.Rows, AppendPageKey(s.buf[:0], s.Key, id))
	if isHead {
		s.Head = page
	}
	return page, err
}

// MarkCorruption wraps edgelist.ErrCorrupt in kv.ErrCorruption and returns other errors unchanged.
func MarkCorruption(err error) error {
	if errors.Is(err, edgelist.ErrCorrupt) && !errors.Is(err, kv.ErrCorruption) {
		return fmt.Errorf("%w: %w", kv.ErrCorruption, err)
	}
	return err
}
