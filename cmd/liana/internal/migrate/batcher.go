package migrate

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/cmd/liana/internal/datafile"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// row is a row of a file or table, or a member of a Redis collection.
type row struct {
	// number is the line number or row number, starting at 1.
	number uint64
	// fields holds the row's values, in the column order that mapping defines. A nil value is SQL NULL.
	fields  [][]byte
	mapping *Mapping
	table   tableNumber
	// counter is set if the row is a counter instead of an edge.
	counter *load.CounterRow
	// vanished is set if the row was deleted before it could be read.
	vanished bool
	// excluded is set if the row does not satisfy --where. Only an unfiltered reader returns such rows.
	excluded bool
	// text identifies the row in the rejects file.
	text []byte
	// warning, if not empty, describes an adjustment that was made to the row.
	warning string
	// after is the place in the source at which reading resumes after this row. It must be encodable as JSON.
	after any
}

// rowError reports an invalid row of any source. Reading can continue after it.
type rowError = datafile.RecordError

func rejectf(format string, args ...any) error { return datafile.Rejectf(format, args...) }

func isRowError(err error) bool {
	_, ok := errors.AsType[*rowError](err)
	return ok
}

// rowReader returns rows until io.EOF. A row is valid until the next call. If next returns a
// *rowError, the row's number, text and bookmark are still set.
type rowReader interface {
	next(ctx context.Context) (row, error)
	// fraction returns the share of the source that has been read, or -1 if it is unknown.
	fraction() float64
}

// batcher groups rows into batches. It implements load.BatchSource.
type batcher struct {
	rows         rowReader
	stopAtBadRow bool
	batchRows    int
	throttle     load.Throttle

	// lastRows is the number of rows in the previous batch. The batcher waits for the rate limiter to
	// allow that many rows before it reads the next batch. Waiting after the read would delay rows
	// that are ready to be sent.
	lastRows int
	bookmark any    // bookmark after the last batched row
	err      error  // read error, deferred until the rows before it are returned
	texts    []byte // unused part of the buffer into which keepText copies rows
}

// badRowError stops an import that uses --policy stop.
type badRowError struct{ load.RejectedRow }

func (e *badRowError) Error() string { return fmt.Sprintf("%d: %s", e.Number, e.Reason) }

// Next returns the next batch. If reading fails, it first returns the rows read so far.
func (s *batcher) Next(ctx context.Context) (*load.Batch, error) {
	if s.err != nil {
		return nil, s.err
	}
	if err := s.throttle.Wait(ctx, s.lastRows); err != nil {
		return nil, err
	}

	b := &load.Batch{
		Mutations:  make([]*lianav1.Mutation, 0, s.batchRows),
		RowNumbers: make([]uint64, 0, s.batchRows),
		RowTexts:   make([][]byte, 0, s.batchRows),
	}
	buffer := make([]lianav1.Mutation, s.batchRows)
	var size int
	for len(b.Mutations) < s.batchRows && len(b.Counters) < s.batchRows && len(b.Rejected) < s.batchRows &&
		size < load.MaxBatchBytes {
		row, err := s.rows.next(ctx)
		if err != nil && !isRowError(err) {
			s.err = err
			break
		}

		mutation := &buffer[len(b.Mutations)]
		if err == nil && row.counter == nil && !row.vanished {
			if err = row.mapping.apply(mutation, row.fields); err != nil {
				mutation.Reset()
			}
		}

		switch {
		case err == nil && row.vanished:
			b.Vanished = append(b.Vanished,
				load.RejectedRow{Number: row.number, Reason: load.ReasonVanished, Text: truncateRow(row.text)})
		case err == nil && row.counter != nil:
			row.counter.Number = row.number
			b.Counters = append(b.Counters, row.counter)
			size += proto.Size(row.counter.Ref) + 32
			b.AddWarning(row.warning, 1)
		case err == nil:
			b.Mutations = append(b.Mutations, mutation)
			b.RowNumbers = append(b.RowNumbers, row.number)
			b.RowTexts = append(b.RowTexts, s.keepText(row.text))
			b.AddWarning(row.warning, 1)
			b.AddWarning(row.mapping.warning(mutation), 1)
			size += mutationBytes(mutation)
		case !s.reject(b, row, err):
			return s.finish(b)
		}

		b.Rows++
		b.LastRow = row.number
		s.bookmark = row.after
	}
	return s.finish(b)
}

// finish records in b where to resume reading the source, and returns b. If b is empty, finish
// returns s.err instead.
func (s *batcher) finish(b *load.Batch) (*load.Batch, error) {
	if b.Rows == 0 {
		return nil, s.err
	}
	s.lastRows = int(b.Rows)
	b.Fraction = s.rows.fraction()
	var err error
	if b.Bookmark, err = json.Marshal(s.bookmark); err != nil {
		return nil, fmt.Errorf("encoding the import checkpoint after a batch of %d rows: %w", b.Rows, err)
	}
	return b, nil
}

// reject records a bad row and reports whether reading should continue.
func (s *batcher) reject(b *load.Batch, r row, reason error) bool {
	bad := load.RejectedRow{Number: r.number, Reason: reason.Error(), Text: truncateRow(r.text)}
	if s.stopAtBadRow {
		s.err = &badRowError{bad}
		return false
	}
	b.Rejected = append(b.Rejected, bad)
	return true
}

// truncateRow returns a copy of the start of a row, for error reports.
func truncateRow(text []byte) []byte {
	return bytes.Clone(text[:min(len(text), maxRowTextBytes)])
}

const maxRowTextBytes = 200

// keepText returns a truncated copy of a row's text, as truncateRow does. The copies share a
// buffer, which avoids an allocation per row.
func (s *batcher) keepText(text []byte) (kept []byte) {
	if len(s.texts) < maxRowTextBytes {
		s.texts = make([]byte, 16<<10)
	}
	n := copy(s.texts[:maxRowTextBytes], text)
	kept = s.texts[:n:n]
	s.texts = s.texts[n:]
	return kept
}

// mutationBytes estimates the size of a mutation on the wire.
func mutationBytes(m *lianav1.Mutation) int {
	size := len(m.Type) + len(m.SrcId) + len(m.DstType) + len(m.DstId) + 32
	for name, value := range m.Properties {
		size += len(name) + len(value) + 8
	}
	for _, label := range m.Labels {
		size += len(label) + 2
	}
	return size
}
