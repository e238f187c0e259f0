package importer

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// batcher groups rows into batches. It implements load.BatchSource.
type batcher struct {
	rows         datasource.RowReader
	stopAtBadRow bool
	skipExpired  bool
	batchRows    int
	throttle     load.Throttle
	// rowsReplace is true if a row replaces the stored edge, because of --duplicates.
	rowsReplace bool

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
		len(b.Vanished) < s.batchRows && size < load.MaxBatchBytes {
		row, err := s.rows.Next(ctx)
		if err != nil && !datasource.IsRowError(err) {
			s.err = err
			break
		}

		mutation := &buffer[len(b.Mutations)]
		if err == nil && row.Counter == nil && !row.Vanished {
			if err = s.convert(&row, mutation); err != nil || row.Vanished {
				mutation.Reset()
			}
		}

		switch {
		case err == nil && row.Vanished:
			b.Vanished = append(b.Vanished, load.RejectedRow{
				Number: row.Number,
				Reason: cmp.Or(row.Warning, load.ReasonVanished),
				Text:   datasource.TruncateRow(row.Text),
			})
		case err == nil && row.Counter != nil:
			row.Counter.Number = row.Number
			b.Counters = append(b.Counters, row.Counter)
			size += proto.Size(row.Counter.Ref) + 32
			b.AddWarning(row.Warning)
		case err == nil:
			b.Mutations = append(b.Mutations, mutation)
			b.RowNumbers = append(b.RowNumbers, row.Number)
			b.RowTexts = append(b.RowTexts, s.keepText(row.Text))
			b.AddWarning(row.Warning)
			b.AddWarning(row.Mapping.Warning(mutation))
			size += mutationBytes(mutation)
		case !s.reject(b, row, err):
			return s.finish(b)
		}

		b.Rows++
		b.LastRow = row.Number
		s.bookmark = row.After
	}
	return s.finish(b)
}

var errOlderThanTTL = errors.New("the edge is older than the ttl of its type, so it would be deleted at once; " +
	"raise the ttl, or add --skip-expired to omit such rows")

// convert fills mutation from the row of an edge. It sets row.Vanished if the row is to be skipped.
func (s *batcher) convert(row *datasource.Row, mutation *lianav1.Mutation) error {
	if err := row.Mapping.Apply(mutation, row.Fields); err != nil {
		return err
	}

	def := row.Mapping.Def()
	mayDelete := s.rowsReplace || def.ConflictWindow > 0
	switch isTooOld := row.Mapping.IsOlderThanTTL(mutation); {
	case isTooOld && !s.skipExpired:
		return errOlderThanTTL
	case isTooOld:
		row.Vanished = true
		row.Warning = row.Mapping.Warning(mutation)
	case !mayDelete && datasource.HasExpired(def, mutation.Time, mutation.ExpireAt):
		row.Vanished = true
		row.Warning = "skipped, because the edge's expire_at has passed"
	}
	return nil
}

// finish records in b where to resume reading the source, and returns b. If b is empty, finish
// returns s.err instead.
func (s *batcher) finish(b *load.Batch) (*load.Batch, error) {
	if b.Rows == 0 {
		return nil, s.err
	}
	s.lastRows = int(b.Rows)
	b.Fraction = s.rows.Fraction()
	var err error
	if b.Bookmark, err = json.Marshal(s.bookmark); err != nil {
		return nil, fmt.Errorf("encoding the import checkpoint after a batch of %d rows: %w", b.Rows, err)
	}
	return b, nil
}

// reject records a bad row and reports whether reading should continue.
func (s *batcher) reject(b *load.Batch, r datasource.Row, reason error) bool {
	bad := load.RejectedRow{Number: r.Number, Reason: reason.Error(), Text: datasource.TruncateRow(r.Text)}
	if s.stopAtBadRow {
		s.err = &badRowError{bad}
		return false
	}
	b.Rejected = append(b.Rejected, bad)
	return true
}

// keepText returns a truncated copy of a row's text, as datasource.TruncateRow does. The copies
// share a buffer, which avoids an allocation per row.
func (s *batcher) keepText(text []byte) (kept []byte) {
	if len(s.texts) < datasource.MaxRowTextBytes {
		s.texts = make([]byte, 16<<10)
	}
	n := copy(s.texts[:datasource.MaxRowTextBytes], text)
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
