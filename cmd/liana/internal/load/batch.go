package load

import (
	"context"
	"encoding/json"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// Batch holds consecutive rows of the data that is being imported.
type Batch struct {
	Mutations []*lianav1.Mutation
	// RowNumbers and RowTexts, if non-nil, identify the source row of each mutation.
	RowNumbers []uint64
	RowTexts   [][]byte
	Counters   []*CounterRow
	// Rejected holds the rows that the source found invalid.
	Rejected []RejectedRow
	// Vanished holds the rows that were deleted from the source before they could be read.
	Vanished []RejectedRow
	// Rows is the number of source rows in the batch. It is counted independently of the slices
	// above, so that lost rows can be detected.
	Rows uint64
	// LastRow is the source row number of the last row in the batch.
	LastRow uint64
	// Warnings maps each warning to the number of rows that it applies to.
	Warnings map[string]uint64
	// Bookmark is the place in the source, such as a file offset, at which to resume reading after
	// this batch. Fraction is the share of the source that has been read, or -1 if that is unknown.
	Bookmark json.RawMessage
	Fraction float64
}

// AddWarning counts a row that caused the warning text. It does nothing if text is empty.
func (b *Batch) AddWarning(text string) {
	if text == "" {
		return
	}
	if b.Warnings == nil {
		b.Warnings = make(map[string]uint64)
	}
	b.Warnings[text]++
}

// RejectedRow is a row that was not imported.
type RejectedRow struct {
	Number uint64
	Reason string
	Text   []byte
	// Hidden is the row's mutation if the server rejected it because one of its vertices is hidden.
	Hidden *lianav1.Mutation
}

// Result holds the outcomes of importing the rows of one batch.
type Result struct {
	Created, Existing uint64
	// Overwritten counts the counters that had another value.
	Overwritten uint64
	// InversePending counts the created edges whose inverse, the copy stored with the destination
	// vertex, has not been written yet.
	InversePending uint64
	// Rejected holds the rows that the server rejected, and invalid counters.
	Rejected []RejectedRow
	// Vanished holds the counters that were deleted from the source.
	Vanished []RejectedRow
}

// BatchSource returns batches until io.EOF. Any other error stops the load once the earlier batches
// have completed.
type BatchSource interface {
	Next(ctx context.Context) (*Batch, error)
}

// BatchOptions holds the values of --batch and --in-flight.
type BatchOptions struct {
	BatchSize, InFlight int
}

// Validate returns a usage error for invalid options.
func (o *BatchOptions) Validate() error {
	if o.BatchSize < 1 || o.BatchSize > MaxBatchSize {
		return cli.Usagef("--batch: want 1 to %d, got %d", MaxBatchSize, o.BatchSize)
	}
	if o.InFlight < 1 || o.InFlight > MaxInFlight {
		return cli.Usagef("--in-flight: want 1 to %d, got %d", MaxInFlight, o.InFlight)
	}
	return nil
}

// EncodeAttributes returns the stored form of the properties, labels and expiry of an edge or mutation.
func EncodeAttributes(e interface {
	GetProperties() map[string]string
	GetLabels() []string
	GetExpireAt() int64
},
) ([]byte, error) {
	return graph.Attributes{Properties: e.GetProperties(), Labels: e.GetLabels(), ExpireAt: e.GetExpireAt()}.Encode()
}
