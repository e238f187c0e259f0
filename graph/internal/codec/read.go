package codec

import (
	"errors"
	"fmt"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
)

// HasTreeRow reports whether the shard has recorded that the list is in tree form.
func HasTreeRow(rows rowGetter, shard uint32, l graph.ListKey) (bool, error) {
	_, err := rows.Get(nil, AppendHeadKey(AppendLocalKey(nil, shard, LocalTree), l))
	if errors.Is(err, kv.ErrNotFound) {
		return false, nil
	}
	return err == nil, err
}

// rowGetter reads single rows, as kv.Reader does.
type rowGetter interface {
	Get(dst, key []byte) ([]byte, error)
}

// UncachedSource reads the pages of one list from the store, past the cache: a check
// neither trusts what is in memory nor drives out of it what others need. It
// remembers the head, which is all there is of most lists.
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

// ReadLocal returns a row that a shard may have once, nil where it has none. A row is
// never empty.
func ReadLocal(r kv.Reader, shard uint32, family byte) ([]byte, error) {
	row, err := r.Get(nil, AppendLocalKey(nil, shard, family))
	switch {
	case errors.Is(err, kv.ErrNotFound):
		return nil, nil
	case err == nil && len(row) == 0:
		return nil, kv.Corruptionf("shard %d: row of family %d is empty", shard, family)
	}
	return row, err
}

// ReadOwners returns the owners in the state of a shard, nil where it has none.
func ReadOwners(r kv.Reader, shard uint32) (graph.Owners, error) {
	row, err := ReadLocal(r, shard, LocalOwners)
	if row == nil || err != nil {
		return nil, err
	}
	return DecodeOwners(row)
}

// MarkCorruption marks pages that cannot be read as what they are.
func MarkCorruption(err error) error {
	if errors.Is(err, edgelist.ErrCorrupt) && !errors.Is(err, kv.ErrCorruption) {
		return fmt.Errorf("%w: %w", kv.ErrCorruption, err)
	}
	return err
}

// OpenHead opens a list of which only the head is at hand.
func OpenHead(value []byte) (*edgelist.List, error) {
	head, err := edgelist.DecodePage(value)
	if err != nil {
		return nil, err
	}
	return edgelist.Open(headOnlySource{head})
}

// headOnlySource is the source of such a list.
type headOnlySource struct{ head *edgelist.Page }

// Page implements edgelist.Source.
func (h headOnlySource) Page(id edgelist.PageID) (*edgelist.Page, error) {
	if id == (edgelist.PageID{}) {
		return h.head, nil
	}
	return nil, fmt.Errorf("page %v of a list whose head was asked for", id)
}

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
