package counter

import "sync"

// Overlay are the rows that were changed since a cut, as readers are to see them before the
// next. Each Show numbers what it adds, so that a view which was taken earlier goes on to see
// what it saw. It is of one time between two cuts: the views of that time keep it.
type Overlay struct {
	mu   sync.RWMutex
	rows map[string]*shownRow
}

type shownRow struct{ last *shownValue }

// shownValue is what a row was from a number on.
type shownValue struct {
	number uint64
	row    []byte // nil: there is none
	before *shownValue
}

// Get returns a row as it was under a number, nil where there was none. known is false where it
// had not changed since the cut. The bytes must not be changed.
func (s *Overlay) Get(key []byte, number uint64) (row []byte, known bool) {
	if s == nil {
		return nil, false
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	r := s.rows[string(key)]
	if r == nil {
		return nil, false
	}
	for v := r.last; v != nil; v = v.before {
		if v.number <= number {
			return v.row, true
		}
	}
	return nil, false
}

// PublishOverlay has readers see, under this number and later ones, what was changed since the last Show
// or cut. Numbers ascend. The next cut begins another Shown.
func (s *State) PublishOverlay(number uint64) *Overlay {
	s.rows.show(number)
	return s.rows.shown
}

// CacheFull reports whether so many rows were changed since the last cut that there should be one.
func (s *State) CacheFull() bool { return len(s.rows.young) >= s.rows.limit }

// PendingRows is how many rows the next cut writes: those of counters, and also of answers and
// expiries, which increments leave that share a change or make none.
func (s *State) PendingRows() int {
	return len(s.rows.dirty) + len(s.answers.pending) + s.answers.forgets.pending.Len() + s.expiry.pending.Len()
}

// shownPiece is how many bytes of shown rows are made room for at once.
const shownPiece = 16 << 10

func (c *rows) show(number uint64) {
	if c.shown == nil {
		c.shown = &Overlay{rows: map[string]*shownRow{}}
	}
	c.shown.mu.Lock()
	defer c.shown.mu.Unlock()
	for _, r := range c.unseen {
		r.unseen = false
		if r.shown == nil {
			r.shown = &shownRow{}
			c.shown.rows[r.key] = r.shown
		}
		v := &shownValue{number: number, before: r.shown.last}
		if r.present != 0 {
			if cap(c.room)-len(c.room) < 64 { // most rows take less
				c.room = make([]byte, 0, shownPiece)
			}
			from := len(c.room)
			c.room = r.appendTo(c.room)
			v.row = c.room[from:len(c.room):len(c.room)]
		}
		r.shown.last = v
	}
	clear(c.unseen)
	c.unseen = c.unseen[:0]
}
