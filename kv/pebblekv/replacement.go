package pebblekv

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"

	"github.com/lianadb/liana/kv"
)

// tableBytes is the target size of each SSTable that a replacement writes for SpanSet.Data.
const tableBytes = 64 << 20

// bytesPerSync is the number of bytes after which background writeback of a table starts.
const bytesPerSync = 1 << 20

// replacement writes SSTables to a staging directory and ingests them atomically, bypassing the WAL
// and memtables.
type replacement struct {
	s         *Store
	spans     kv.SpanSet
	validator *kv.ReplacementValidator
	dir       string

	files    []string
	table    *sstable.Writer
	span     int    // index in SpanSet.Spans of the current table's span, or -1
	hasTable []bool // whether each span in SpanSet.Spans has an SSTable yet
	// closing receives the result of closing the previous SSTable. That table is synced and closed in
	// the background while the next one is written.
	closing chan error
	doneErr error // kv.ErrCommitted or kv.ErrClosed once the replacement has finished
}

// replacementDir returns the staging directory for replacements.
func (s *Store) replacementDir() string { return s.dir + ".incoming" }

// Replace implements kv.Store.
func (s *Store) Replace(spans kv.SpanSet) (kv.Replacement, error) {
	if err := s.gate.enter(); err != nil {
		return nil, err
	}
	defer s.gate.leave()
	dir := s.fs.PathJoin(s.replacementDir(), fmt.Sprintf("%d", s.replacements.Add(1)))
	if err := s.fs.MkdirAll(dir, 0o755); err != nil {
		return nil, fmt.Errorf("pebblekv: replacement: %w", err)
	}
	return &replacement{
		s:         s,
		spans:     spans,
		validator: kv.NewReplacementValidator(spans),
		dir:       dir,
		span:      -1,
		hasTable:  make([]bool, 1+len(spans.Local)),
	}, nil
}

// Set implements kv.Replacement.
func (r *replacement) Set(key, value []byte) error {
	if r.doneErr != nil {
		return r.doneErr
	}
	span, err := r.validator.CheckKey(key)
	if err != nil {
		return err
	}
	sameSpan := r.table != nil && span == r.span
	full := sameSpan && span == 0 && r.table.Raw().EstimatedSize() > tableBytes
	if !sameSpan || full {
		if err := r.startTable(span); err != nil {
			return err
		}
	}
	return r.wrapError(r.table.Set(key, escape(value)))
}

func (r *replacement) wrapError(err error) error {
	if err != nil {
		return fmt.Errorf("pebblekv: replacement: %w", err)
	}
	return nil
}

// startTable finishes the current SSTable and starts a new one for the span with the given index. If the
// span is in SpanSet.Local, the table includes a range deletion that removes the span's old content.
// SpanSet.Data needs no range deletion, because Commit removes its old content with IngestAndExcise.
func (r *replacement) startTable(span int) error {
	if err := r.finishTable(); err != nil {
		return err
	}
	path := r.s.fs.PathJoin(r.dir, fmt.Sprintf("%06d.sst", len(r.files)))
	table, err := r.s.createTable(path)
	if err != nil {
		return r.wrapError(err)
	}
	r.files = append(r.files, path)
	r.table = table
	r.span = span
	if span <= 0 {
		return nil
	}
	r.hasTable[span] = true
	lower, upper := r.s.bounds(r.spans.Local[span-1])
	return r.wrapError(r.table.DeleteRange(lower, upper))
}

// finishTable waits for the previous table to close, then closes the current one in the background.
func (r *replacement) finishTable() error {
	err := r.wait()
	if r.table == nil {
		return err
	}
	table := r.table
	closed := make(chan error, 1)
	r.table = nil
	r.closing = closed
	go func() { closed <- table.Close() }()
	return err
}

// wait blocks until the SSTable that is being closed in the background, if any, is closed.
func (r *replacement) wait() error {
	if r.closing == nil {
		return nil
	}
	err := <-r.closing
	r.closing = nil
	return r.wrapError(err)
}

// Commit implements kv.Replacement.
func (r *replacement) Commit(rows []kv.Row) error {
	if r.doneErr != nil {
		return r.doneErr
	}
	r.doneErr = kv.ErrCommitted

	if err := r.validator.CheckRows(rows); err != nil {
		return err
	}

	for i, local := range r.spans.Local {
		lower, upper := r.s.bounds(local)
		if r.hasTable[i+1] || bytes.Equal(lower, upper) {
			continue
		}
		if err := r.startTable(i + 1); err != nil {
			return err
		}
	}
	if err := errors.Join(r.addRows(rows), r.finishTable(), r.wait()); err != nil {
		return err
	}

	if err := r.s.gate.enter(); err != nil {
		return err
	}
	defer r.s.gate.leave()

	var excise pebble.KeyRange // stays zero if the data span is empty
	if lower, upper := r.s.bounds(r.spans.Data); !bytes.Equal(lower, upper) {
		excise = pebble.KeyRange{Start: lower, End: upper}
		if err := r.s.checkExciseBounds(lower, upper); err != nil {
			return err
		}
	}

	// An ingested table is durable immediately. Flush first, so that a crash cannot keep the table
	// but lose earlier batches.
	if err := r.s.flush(); err != nil {
		return err
	}

	_, err := r.s.db.IngestAndExcise(context.Background(), r.files, nil, nil, excise)
	return r.wrapError(err)
}

// checkExciseBounds verifies that the SSTable blocks next to lower and upper are readable. To
// excise the range, Pebble must read those blocks during a flush. If they were corrupt, Pebble
// would retry the flush forever and stall all writes. Replacing the range cannot remove such
// corruption, so it is treated as fatal.
func (s *Store) checkExciseBounds(lower, upper []byte) error {
	err := errors.Join(s.probeBound(lower, (*pebble.Iterator).SeekLT), s.probeBound(upper, (*pebble.Iterator).SeekGE))
	if err = markCorruption(err); !errors.Is(err, kv.ErrCorruption) {
		return err
	}
	err = fmt.Errorf("%w: cannot replace keys %x to %x because an SSTable at the boundary of that range is corrupt: %w",
		ErrFatal, lower, upper, err)
	s.events.reportFatal(err)
	return err
}

// probeBound seeks to key if any table overlaps it, and returns any read error.
func (s *Store) probeBound(key []byte, seek func(*pebble.Iterator, []byte) bool) error {
	levels, err := s.db.SSTables(pebble.WithKeyRangeFilter(key, append(bytes.Clone(key), 0)))
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(levels, func(l []pebble.SSTableInfo) bool { return len(l) > 0 }) {
		return nil
	}

	it, err := s.db.NewIter(nil)
	if err != nil {
		return err
	}
	seek(it, key)
	return errors.Join(it.Error(), it.Close())
}

// addRows writes each row to its own SSTable. A single table would also span the unrelated keys
// between the rows, which may be receiving concurrent writes.
func (r *replacement) addRows(rows []kv.Row) error {
	rows = slices.Clone(rows)
	slices.SortFunc(rows, func(a, b kv.Row) int { return bytes.Compare(a.Key, b.Key) })
	for _, row := range rows {
		if err := r.startTable(-1); err != nil {
			return err
		}
		if err := r.table.Set(row.Key, escape(row.Value)); err != nil {
			return r.wrapError(err)
		}
	}
	return nil
}

// Close implements kv.Replacement.
func (r *replacement) Close() error {
	if r.doneErr == kv.ErrClosed {
		return kv.ErrClosed
	}
	r.doneErr = kv.ErrClosed
	return errors.Join(r.finishTable(), r.wait(), r.wrapError(r.s.fs.RemoveAll(r.dir)))
}
