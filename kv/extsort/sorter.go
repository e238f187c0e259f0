// Package extsort implements a stable external merge sort of records with fixed-size keys.
//
// A [Sorter] collects records in memory. When its buffer is full, a background goroutine radix
// sorts the buffer and appends it to a temporary file as a run. The runs are merged in one pass.
// The file is unlinked as soon as it is created, so a killed process leaves nothing behind.
package extsort

import (
	"errors"
	"fmt"
)

// MaxData is the maximum length of Record.Data in bytes.
const MaxData = 2 << 10

// Key is a sort key. The first word is the most significant.
type Key [3]uint64

func (k *Key) less(other *Key) bool {
	if k[0] != other[0] {
		return k[0] < other[0]
	}
	if k[1] != other[1] {
		return k[1] < other[1]
	}
	return k[2] < other[2]
}

// Record is an item to sort. Value and Data do not affect the order.
type Record struct {
	Key   Key
	Value uint64
	Data  []byte
}

// entry is a buffered record. It has no pointers, so the garbage collector does not scan it.
type entry struct {
	key        Key
	value      uint64
	start, end uint32 // range of buffer.data
}

const entryBytes = 40

type buffer struct {
	entries []entry
	data    []byte
}

func (b *buffer) reset() { b.entries, b.data = b.entries[:0], b.data[:0] }

// each calls fn with the records in their current order.
func (b *buffer) each(fn func(*Record) error) error {
	var r Record
	for i := range b.entries {
		e := &b.entries[i]
		r = Record{e.key, e.value, b.data[e.start:e.end]}
		if err := fn(&r); err != nil {
			return err
		}
	}
	return nil
}

// A Sorter sorts records. It is not safe for concurrent use.
type Sorter struct {
	runBytes int
	filling  buffer

	// While spilled is non-nil, the background goroutine owns the fields that follow it.
	spilled  chan error
	spilling buffer
	scratch  []entry
	file     runFile
}

// New returns a Sorter that sorts runBytes (at most 1 GiB) at a time, and uses about four times as
// much memory. It creates its file in dir, or in the default temporary directory if dir is empty.
func New(dir string, runBytes int) *Sorter {
	return &Sorter{runBytes: min(runBytes, 1<<30), file: runFile{dir: dir}}
}

// Add adds a copy of r.
func (s *Sorter) Add(r Record) error {
	if len(r.Data) > MaxData {
		return fmt.Errorf("extsort: a record has %d bytes of data; the limit is %d", len(r.Data), MaxData)
	}
	b := &s.filling
	// Grow the slice in large steps, which leaves less garbage than append would.
	if n := len(b.entries); n == cap(b.entries) {
		b.entries = append(make([]entry, 0, min(8*n+64, s.runBytes/entryBytes+1)), b.entries...)
	}
	start := len(b.data)
	b.data = append(b.data, r.Data...)
	b.entries = append(b.entries, entry{r.Key, r.Value, uint32(start), uint32(len(b.data))})
	if len(b.entries)*entryBytes+len(b.data) < s.runBytes {
		return nil
	}
	return s.spill()
}

// spill starts writing the buffered records as a run.
func (s *Sorter) spill() error {
	if err := s.wait(); err != nil {
		return err
	}
	s.filling, s.spilling = s.spilling, s.filling
	s.filling.reset()
	done := make(chan error, 1)
	s.spilled = done
	go func() {
		s.sort(&s.spilling)
		done <- s.file.appendRun(&s.spilling)
	}()
	return nil
}

func (s *Sorter) wait() (err error) {
	if s.spilled != nil {
		err = <-s.spilled
		s.spilled = nil
	}
	return err
}

func (s *Sorter) sort(b *buffer) {
	if len(s.scratch) < len(b.entries) {
		s.scratch = make([]entry, cap(b.entries))
	}
	radixSort(b.entries, s.scratch)
}

// Each calls fn with all records in key order. Records with equal keys keep the order in which they
// were added. fn must not modify or retain the record. Each may be called more than once.
func (s *Sorter) Each(fn func(*Record) error) error { return s.each(fn, false) }

// Consume is like Each followed by Reset. On Linux, it frees the disk space of the records as it reads
// them, so that what fn writes can take their place.
func (s *Sorter) Consume(fn func(*Record) error) error {
	defer s.Reset()
	return s.each(fn, true)
}

func (s *Sorter) each(fn func(*Record) error, consume bool) error {
	if s.spilled == nil && len(s.file.runs) == 0 {
		s.sort(&s.filling)
		return s.filling.each(fn)
	}
	if err := errors.Join(s.spill(), s.wait()); err != nil {
		return err
	}
	s.filling = buffer{}
	s.spilling = buffer{}
	s.scratch = nil
	return s.file.merge(s.runBytes, consume, fn)
}

// Reset discards all records and frees their disk space. It must be called when the Sorter is no
// longer needed. The Sorter can be used again afterward.
func (s *Sorter) Reset() {
	_ = s.wait() // The records are no longer needed.
	s.filling.reset()
	s.file.close()
}
