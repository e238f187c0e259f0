package commands

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// row is one row of a file or a table, or one member of a value of Redis.
type row struct {
	// Of its line, or counted from 1.
	number uint64
	// As the mapping has its columns; nil is NULL.
	fields  [][]byte
	mapping *mapping
	// Set where the row is no edge but a counter.
	counter *counterRow
	// It was gone when its turn came: neither taken nor rejected.
	gone bool
	// What the rejects file shows of it.
	text []byte
	// What had to be decided about it; empty: nothing.
	remark string
	// Where the next row begins: anything that becomes JSON.
	after any
}

// rowReader reads rows until io.EOF. With a *rowError the row (its number, text and
// end) is still told, and reading can go on. A row is valid until the following call.
type rowReader interface {
	next(ctx context.Context) (row, error)
	// share is how far reading is, 0 to 1, or -1.
	share() float64
}

// rowSource reads rows into batches.
type rowSource struct {
	rows rowReader
	// End at the first bad row (policy stop) instead of rejecting it and going on.
	stop      bool
	batchRows int
	throttle  Throttle

	// lastRows is the size of the previous batch. The throttle delay for it comes before the next
	// read, so that rows are sent as soon as they have been read.
	lastRows int
	at       any   // behind the last row of the batches so far
	err      error // returned once the batch before it is out
}

// badRow is the error with which a load ends under policy stop.
type badRow struct{ reject }

func (e *badRow) Error() string { return fmt.Sprintf("%d: %s", e.number, e.reason) }

// next reads a batch. Before an error or the end, what was read is returned first.
func (s *rowSource) next(ctx context.Context) (*batch, error) {
	if s.err != nil {
		return nil, s.err
	}
	if err := s.throttle.Wait(ctx, s.lastRows); err != nil {
		return nil, err
	}
	b := new(batch)
	room := make([]lianav1.Mutation, s.batchRows)
	var size int
	for len(b.mutations) < s.batchRows && len(b.counters) < s.batchRows && len(b.rejects) < s.batchRows && size < maxBatchBytes {
		row, err := s.rows.next(ctx)
		var bad *rowError
		if err != nil && !errors.As(err, &bad) {
			s.err = err
			break
		}
		mutation := &room[len(b.mutations)]
		if err == nil && row.counter == nil && !row.gone {
			if err = row.mapping.apply(mutation, row.fields); err != nil {
				mutation.Reset()
			}
		}
		switch {
		case err == nil && row.gone:
			b.gone = append(b.gone, reject{number: row.number, reason: goneReason, text: excerpt(row.text)})
		case err == nil && row.counter != nil:
			row.counter.number = row.number
			b.counters = append(b.counters, row.counter)
			b.remark(row.remark, 1)
		case err == nil:
			b.mutations = append(b.mutations, mutation)
			b.numbers = append(b.numbers, row.number)
			b.texts = append(b.texts, excerpt(row.text))
			b.remark(row.remark, 1)
			size += mutationBytes(mutation)
		case !s.reject(b, row, err):
			return s.finish(b)
		}
		b.rows++
		b.last = row.number
		s.at = row.after
	}
	return s.finish(b)
}

// finish hands a batch out with the place behind it, or the error where it is empty.
func (s *rowSource) finish(b *batch) (*batch, error) {
	if b.rows == 0 {
		return nil, s.err
	}
	s.lastRows = int(b.rows)
	b.share = s.rows.share()
	var err error
	if b.after, err = json.Marshal(s.at); err != nil {
		return nil, fmt.Errorf("noting the place behind row %d: %w", b.rows, err)
	}
	return b, nil
}

// remark counts what had to be decided about rows.
func (b *batch) remark(text string, times uint64) {
	if text == "" || times == 0 {
		return
	}
	if b.remarks == nil {
		b.remarks = make(map[string]uint64)
	}
	b.remarks[text] += times
}

// reject notes a bad row, or under policy stop ends the source before it (false).
func (s *rowSource) reject(b *batch, r row, reason error) bool {
	bad := reject{number: r.number, reason: reason.Error(), text: excerpt(r.text)}
	if s.stop {
		s.err = &badRow{bad}
		return false
	}
	b.rejects = append(b.rejects, bad)
	return true
}

// excerpt copies the beginning of a row, for the list of rejects.
func excerpt(text []byte) []byte {
	const longest = 200
	return bytes.Clone(text[:min(len(text), longest)])
}

// mutationBytes estimates the size of a mutation on the wire.
func mutationBytes(m *lianav1.Mutation) int {
	size := len(m.Type) + 40
	for name, value := range m.Properties {
		size += len(name) + len(value) + 8
	}
	return size
}
