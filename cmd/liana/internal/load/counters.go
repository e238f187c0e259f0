package load

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/retry"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// CounterRow is a counter of a source.
type CounterRow struct {
	Ref *lianav1.CounterRef
	// Where the source has it.
	Key, Field string
	Number     uint64 // of its row
	// As the source had it when it was last asked.
	Value, ExpireAt int64
	Vanished        bool
	Err             error // the source's value is no number
}

// CounterSync brings counters to the value of a source that still counts.
//
// It adds the difference instead of writing the value: what the application counts on
// both sides meanwhile is not lost. The difference is right when the source says the same
// before and after Liana was asked; one that does not is asked again.
type CounterSync struct {
	Client lianav1.CountersClient
	// Reads the values of the source as they are now.
	ReadSource func(context.Context, []*CounterRow) error
}

// maxStableReadAttempts is how often a counter that does not stand still is asked again before
// its difference is taken as it is.
const maxStableReadAttempts = 5

// apply settles the counters of a batch.
func (c *CounterSync) apply(ctx context.Context, t *batchTally) error {
	if c == nil {
		return nil
	}
	remaining := t.batch.Counters
	for attempt := 1; len(remaining) > 0; attempt++ {
		before, stored, err := c.ReadBoth(ctx, remaining)
		if err != nil {
			return err
		}
		var unstable, change []*CounterRow
		var increments []*lianav1.Increment
		changing := make(map[string]bool)
		for i, row := range remaining {
			current := stored[i]
			switch {
			case row.Err != nil:
				t.Rejected = append(t.Rejected, RejectedRow{Number: row.Number, Reason: row.Err.Error(), Text: []byte(row.Key)})
			case row.Vanished:
				t.Vanished = append(t.Vanished, RejectedRow{Number: row.Number, Reason: ReasonVanished, Text: []byte(row.Key)})
			case row.Value != before[i] && attempt < maxStableReadAttempts,
				changing[cli.FormatCounter(row.Ref)]: // told twice: its difference is another one after the first
				unstable = append(unstable, row)
			case current.GetExists() && current.GetValue() == row.Value && (current.GetExpireAt() != 0) == (row.ExpireAt != 0):
				t.Existing++
			default:
				changing[cli.FormatCounter(row.Ref)] = true
				change = append(change, row)
				increments = append(increments, &lianav1.Increment{Counter: row.Ref, Delta: row.Value - current.GetValue(), ExpireAt: row.ExpireAt})
			}
		}
		if err := c.increment(ctx, t, change, increments); err != nil {
			return err
		}
		remaining = unstable
	}
	return nil
}

// ReasonVanished is said of keys that SCAN told and that were not there any more.
const ReasonVanished = "the key is gone: it has expired or was deleted"

// ReadBoth reads the source, Liana, and the source again, and returns the source's first
// values and Liana's counters.
func (c *CounterSync) ReadBoth(ctx context.Context, rows []*CounterRow) (before []int64, stored []*lianav1.Counter, err error) {
	request := &lianav1.BatchGetCountersRequest{Consistency: &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE}}
	if err := c.ReadSource(ctx, rows); err != nil {
		return nil, nil, err
	}
	for _, row := range rows {
		before = append(before, row.Value)
		request.Counters = append(request.Counters, row.Ref)
	}
	resp, err := CallWithRetry(ctx, c.Client.BatchGet, request)
	if err != nil {
		return nil, nil, err
	}
	if len(resp.GetCounters()) != len(rows) {
		return nil, nil, fmt.Errorf("the server answered %d of %d counters", len(resp.GetCounters()), len(rows))
	}
	return before, resp.GetCounters(), c.ReadSource(ctx, rows)
}

// increment applies increments once: a repeated request has the same id.
func (c *CounterSync) increment(ctx context.Context, t *batchTally, rows []*CounterRow, increments []*lianav1.Increment) error {
	if len(increments) == 0 {
		return nil
	}
	request := &lianav1.IncrByBatchRequest{Increments: increments, RequestId: rand.Text()}
	var resp *lianav1.IncrByBatchResponse
	err := retry.Policy{Retryable: IsRetryable, Timeout: DefaultRetryTimeout}.Do(ctx, func() (err error) {
		resp, err = c.Client.IncrByBatch(ctx, request)
		if i := slices.IndexFunc(resp.GetResults(), failedTemporarily); i >= 0 {
			return status.Errorf(codes.Aborted, "writing counters: %s", resp.GetResults()[i].GetErrorMessage())
		}
		return err
	})
	if err != nil {
		return err
	}
	for i, result := range resp.GetResults() {
		switch {
		case result.GetErrorReason() != "":
			t.Rejected = append(t.Rejected, RejectedRow{Number: rows[i].Number, Reason: result.GetErrorMessage(), Text: []byte(rows[i].Key)})
		case !result.GetChanged():
			t.Rejected = append(t.Rejected, RejectedRow{Number: rows[i].Number, Reason: "the value lies outside the bounds of the metric", Text: []byte(rows[i].Key)})
		default:
			t.Created++
		}
	}
	return nil
}

// failedTemporarily says whether an increment failed for a reason that passes.
func failedTemporarily(r *lianav1.IncrementResult) bool {
	switch r.GetErrorReason() {
	case "", "OVERFLOW", "INVALID_FIELD", "DERIVED_METRIC", "VERTEX_DELETING":
		return false
	}
	return true
}
