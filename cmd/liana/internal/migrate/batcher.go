package migrate

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/lianadb/liana/cmd/liana/internal/load"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// row is one row of a file or a table, or one member of a value of Redis.
type row struct {
	// Of its line, or counted from 1.
	number uint64
	// As the mapping has its columns; nil is NULL.
	fields  [][]byte
	mapping *Mapping
	// Set where the row is no edge but a counter.
	counter *load.CounterRow
	// It was gone when its turn came: neither taken nor rejected.
	vanished bool
	// What the rejects file shows of it.
	text []byte
	// What had to be decided about it; empty: nothing.
	warning string
	// Where the next row begins: anything that becomes JSON.
	after any
}

// rowReader reads rows until io.EOF. With a *rowError the row (its number, text and
// end) is still told, and reading can go on. A row is valid until the following call.
type rowReader interface {
	next(ctx context.Context) (row, error)
	// fraction is how far reading is, 0 to 1, or -1.
	fraction() float64
}

// batcher reads rows into batches.
type batcher struct {
	rows rowReader
	// End at the first bad row (policy stop) instead of rejecting it and going on.
	stopAtBadRow bool
	batchRows    int
	throttle     load.Throttle

	// lastRows is the size of the previous batch. The throttle delay for it comes before the next
	// read, so that rows are sent as soon as they have been read.
	lastRows int
	pos      any   // behind the last row of the batches so far
	err      error // returned once the batch before it is out
}

// badRowError is the error with which a load ends under policy stop.
type badRowError struct{ load.RejectedRow }

func (e *badRowError) Error() string { return fmt.Sprintf("%d: %s", e.Number, e.Reason) }

// Next reads a batch. Before an error or the end, what was read is returned first.
func (s *batcher) Next(ctx context.Context) (*load.Batch, error) {
	if s.err != nil {
		return nil, s.err
	}
	if err := s.throttle.Wait(ctx, s.lastRows); err != nil {
		return nil, err
	}
	b := new(load.Batch)
	buffer := make([]lianav1.Mutation, s.batchRows)
	var size int
	for len(b.Mutations) < s.batchRows && len(b.Counters) < s.batchRows && len(b.Rejected) < s.batchRows && size < load.MaxBatchBytes {
		row, err := s.rows.next(ctx)
		var bad *rowError
		if err != nil && !errors.As(err, &bad) {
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
			b.Vanished = append(b.Vanished, load.RejectedRow{Number: row.number, Reason: load.ReasonVanished, Text: truncateRow(row.text)})
		case err == nil && row.counter != nil:
			row.counter.Number = row.number
			b.Counters = append(b.Counters, row.counter)
			b.AddWarning(row.warning, 1)
		case err == nil:
			b.Mutations = append(b.Mutations, mutation)
			b.RowNumbers = append(b.RowNumbers, row.number)
			b.RowTexts = append(b.RowTexts, truncateRow(row.text))
			b.AddWarning(row.warning, 1)
			size += mutationBytes(mutation)
		case !s.reject(b, row, err):
			return s.finish(b)
		}
		b.Rows++
		b.LastRow = row.number
		s.pos = row.after
	}
	return s.finish(b)
}

// finish hands a batch out with the place behind it, or the error where it is empty.
func (s *batcher) finish(b *load.Batch) (*load.Batch, error) {
	if b.Rows == 0 {
		return nil, s.err
	}
	s.lastRows = int(b.Rows)
	b.Fraction = s.rows.fraction()
	var err error
	if b.Position, err = json.Marshal(s.pos); err != nil {
		return nil, fmt.Errorf("noting the place behind row %d: %w", b.Rows, err)
	}
	return b, nil
}

// reject notes a bad row, or under policy stop ends the source before it (false).
func (s *batcher) reject(b *load.Batch, r row, reason error) bool {
	bad := load.RejectedRow{Number: r.number, Reason: reason.Error(), Text: truncateRow(r.text)}
	if s.stopAtBadRow {
		s.err = &badRowError{bad}
		return false
	}
	b.Rejected = append(b.Rejected, bad)
	return true
}

// truncateRow copies the beginning of a row, for the list of rejects.
func truncateRow(text []byte) []byte {
	const maxBytes = 200
	return bytes.Clone(text[:min(len(text), maxBytes)])
}

// mutationBytes estimates the size of a mutation on the wire.
func mutationBytes(m *lianav1.Mutation) int {
	size := len(m.Type) + 40
	for name, value := range m.Properties {
		size += len(name) + len(value) + 8
	}
	return size
}
