package counter

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/lianadb/liana/kv"
)

// rowCache is the working set of counter rows over the view, with the rows used
// lately kept decoded. What it answers does not depend on what it keeps.
//
// Rows are kept in two generations: when the younger is full it becomes the older
// and the older is dropped, so what is used stays. Generations turn only when
// nothing is dirty; between two cuts the young one grows by the rows touched.
type rowCache struct {
	view  kv.Reader
	limit int // rows of a generation
	young map[string]*cachedRow
	old   map[string]*cachedRow
	dirty []*cachedRow // changed since the last cut
	buf   []byte

	unpublished []*cachedRow // changed since readers were shown what was changed
	overlay     *Overlay     // nil: nothing since the last cut
	arena       []byte       // of rows that are shown
}

type cachedRow struct {
	record
	inline [1]int64 // room for the value of a row of one field: most are, and so it is read with the row
	key    string
	dirty  bool
	marks  fieldMarks

	unpublished bool
	overlay     *overlayRow // nil: it was not since the last cut
}

// fieldMarks are the fields of a row that were told under a number.
type fieldMarks struct{ epoch, fields uint64 }

// mark reports whether a field was not told under a number before.
func (m *fieldMarks) mark(epoch uint64, field uint16) bool {
	if m.epoch != epoch {
		*m = fieldMarks{epoch: epoch}
	}
	marked := m.fields&(1<<field) != 0
	m.fields |= 1 << field
	return !marked
}

func newRowCache(view kv.Reader, limit int) *rowCache {
	return &rowCache{view: view, limit: limit, young: make(map[string]*cachedRow)}
}

// load returns the row of key; an absent one has no present field.
func (c *rowCache) load(key []byte) (*cachedRow, error) {
	if r := c.young[string(key)]; r != nil {
		return r, nil
	}
	r := c.old[string(key)]
	if r == nil {
		r = &cachedRow{key: string(key)}
		r.values = r.inline[:0]
		if err := c.read(key, &r.record); err != nil {
			return nil, err
		}
	}
	c.young[r.key] = r
	return r, nil
}

func (c *rowCache) read(key []byte, into *record) error {
	stored, err := c.view.Get(c.buf[:0], key)
	if errors.Is(err, kv.ErrNotFound) {
		return nil
	}
	if err == nil {
		c.buf = stored
		var row Row
		if row, err = ParseRow(stored); err == nil {
			into.fill(row)
			return nil
		}
	}
	return fmt.Errorf("counter row %x: %w", key, err)
}

// markDirty marks r as changed since the last cut.
func (c *rowCache) markDirty(r *cachedRow) {
	if !r.unpublished {
		r.unpublished = true
		c.unpublished = append(c.unpublished, r)
	}
	if !r.dirty {
		r.dirty = true
		c.dirty = append(c.dirty, r)
	}
}

// writeBatch writes the dirty rows in key order: the batch is the same on every replica.
func (c *rowCache) writeBatch(b kv.Batch) error {
	slices.SortFunc(c.dirty, func(x, y *cachedRow) int { return cmp.Compare(x.key, y.key) })
	for _, r := range c.dirty {
		if r.present == 0 {
			if err := b.Delete([]byte(r.key)); err != nil {
				return err
			}
			continue
		}
		c.buf = r.appendTo(c.buf[:0])
		if err := b.Set([]byte(r.key), c.buf); err != nil {
			return err
		}
	}
	return nil
}

func (c *rowCache) batchCommitted(view kv.Reader) {
	c.view = view
	for _, r := range c.dirty {
		r.dirty, r.unpublished, r.overlay = false, false, nil
	}
	clear(c.dirty)
	clear(c.unpublished)
	c.dirty, c.unpublished = c.dirty[:0], c.unpublished[:0]
	c.overlay, c.arena = nil, nil
	if len(c.young) >= c.limit {
		c.young, c.old = make(map[string]*cachedRow, c.limit), c.young
	}
}
