package counter

import "sync"

// Overlay are the rows that were changed since a cut, as readers are to see them before the
// next. Each Show numbers what it adds, so that a view which was taken earlier goes on to see
// what it saw. It is of one time between two cuts: the views of that time keep it.
type Overlay struct {
	mu   sync.RWMutex
	rows map[string]*overlayRow
}

type overlayRow struct{ latest *rowVersion }

// rowVersion is what a row was from a number on.
type rowVersion struct {
	version uint64
	row     []byte // nil: there is none
	prev    *rowVersion
}

// Get returns a row as it was under a number, nil where there was none. known is false where it
// had not changed since the cut. The bytes must not be changed.
func (o *Overlay) Get(key []byte, version uint64) (row []byte, found bool) {
	if o == nil {
		return nil, false
	}
	o.mu.RLock()
	defer o.mu.RUnlock()
	r := o.rows[string(key)]
	if r == nil {
		return nil, false
	}
	for v := r.latest; v != nil; v = v.prev {
		if v.version <= version {
			return v.row, true
		}
	}
	return nil, false
}

// PublishOverlay has readers see, under this number and later ones, what was changed since the last Show
// or cut. Numbers ascend. The next cut begins another Shown.
func (s *State) PublishOverlay(version uint64) *Overlay {
	s.rows.publishOverlay(version)
	return s.rows.overlay
}

// CacheFull reports whether so many rows were changed since the last cut that there should be one.
func (s *State) CacheFull() bool { return len(s.rows.young) >= s.rows.limit }

// PendingRows is how many rows the next cut writes: those of counters, and also of answers and
// expiries, which increments leave that share a change or make none.
func (s *State) PendingRows() int {
	return len(s.rows.dirty) + len(s.dedupe.pending) + s.dedupe.expiry.pending.Len() + s.expiry.pending.Len()
}

// arenaChunkBytes is how many bytes of shown rows are made room for at once.
const arenaChunkBytes = 16 << 10

func (c *rowCache) publishOverlay(version uint64) {
	if c.overlay == nil {
		c.overlay = &Overlay{rows: map[string]*overlayRow{}}
	}
	c.overlay.mu.Lock()
	defer c.overlay.mu.Unlock()
	for _, r := range c.unpublished {
		r.unpublished = false
		if r.overlay == nil {
			r.overlay = &overlayRow{}
			c.overlay.rows[r.key] = r.overlay
		}
		v := &rowVersion{version: version, prev: r.overlay.latest}
		if r.present != 0 {
			if cap(c.arena)-len(c.arena) < 64 { // most rows take less
				c.arena = make([]byte, 0, arenaChunkBytes)
			}
			from := len(c.arena)
			c.arena = r.appendTo(c.arena)
			v.row = c.arena[from:len(c.arena):len(c.arena)]
		}
		r.overlay.latest = v
	}
	clear(c.unpublished)
	c.unpublished = c.unpublished[:0]
}
