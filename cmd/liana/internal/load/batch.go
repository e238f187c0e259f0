package load

import (
	"context"
	"encoding/json"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// AddWarning counts what had to be decided about rows.
func (b *Batch) AddWarning(text string, times uint64) {
	if text == "" || times == 0 {
		return
	}
	if b.Warnings == nil {
		b.Warnings = make(map[string]uint64)
	}
	b.Warnings[text] += times
}

// Batch is a piece of a load: consecutive rows of the source.
type Batch struct {
	Mutations []*lianav1.Mutation
	// The number of each mutation's row (the line of a file), and its text; nil where
	// the source does not tell them.
	RowNumbers []uint64
	RowTexts   [][]byte
	// Rows that are counters.
	Counters []*CounterRow
	// Rows rejected before sending.
	Rejected []RejectedRow
	// Rows that vanished from the source before they were read.
	Vanished []RejectedRow
	// Rows of the source in this batch: counted by the source, not derived from the above.
	Rows uint64
	// The number of the last of them.
	LastRow uint64
	// What the source had to decide about rows, and how often.
	Warnings map[string]uint64
	// Where the source goes on after the batch, and how far into the whole that is (-1: unknown).
	Position json.RawMessage
	Fraction float64
}

// RejectedRow is a row that was not taken.
type RejectedRow struct {
	Number uint64
	Reason string
	Text   []byte
}

// Result is what became of a batch.
type Result struct {
	Created, Existing uint64
	// Of created: the inverse follows later.
	InversePending uint64
	// Rows refused by the server.
	Rejected []RejectedRow
	// Counters that vanished from the source.
	Vanished []RejectedRow
}

// BatchSource yields batches until io.EOF. Another error ends the load after the
// batches before it are settled.
type BatchSource interface {
	Next(ctx context.Context) (*Batch, error)
}

// BatchOptions are the flags of commands that send many edges.
type BatchOptions struct {
	BatchSize, InFlight int
}

func (o *BatchOptions) Validate() error {
	if o.BatchSize < 1 || o.BatchSize > MaxBatchSize {
		return cli.Usagef("--batch: want 1 to %d, got %d", MaxBatchSize, o.BatchSize)
	}
	if o.InFlight < 1 || o.InFlight > MaxInFlight {
		return cli.Usagef("--in-flight: want 1 to %d, got %d", MaxInFlight, o.InFlight)
	}
	return nil
}
