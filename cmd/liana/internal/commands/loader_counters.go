package commands

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/retry"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// counterRow is a counter of a source.
type counterRow struct {
	ref *lianav1.CounterRef
	// Where the source has it.
	key, field string
	number     uint64 // of its row
	// As the source had it when it was last asked.
	value, expireAt int64
	gone            bool
	fault           error // the source's value is no number
}

// counterLoader brings counters to the value of a source that still counts.
//
// It adds the difference instead of writing the value: what the application counts on
// both sides meanwhile is not lost. The difference is right when the source says the same
// before and after Liana was asked; one that does not is asked again.
type counterLoader struct {
	client lianav1.CountersClient
	// Reads the values of the source as they are now.
	read func(context.Context, []*counterRow) error
}

// calmAttempts is how often a counter that does not stand still is asked again before
// its difference is taken as it is.
const calmAttempts = 5

// load settles the counters of a batch.
func (c *counterLoader) load(ctx context.Context, t *tally) error {
	if c == nil {
		return nil
	}
	left := t.batch.counters
	for attempt := 1; len(left) > 0; attempt++ {
		before, have, err := c.compare(ctx, left)
		if err != nil {
			return err
		}
		var again, change []*counterRow
		var increments []*lianav1.Increment
		changing := make(map[string]bool)
		for i, row := range left {
			there := have[i]
			switch {
			case row.fault != nil:
				t.rejects = append(t.rejects, reject{number: row.number, reason: row.fault.Error(), text: []byte(row.key)})
			case row.gone:
				t.gone = append(t.gone, reject{number: row.number, reason: goneReason, text: []byte(row.key)})
			case row.value != before[i] && attempt < calmAttempts,
				changing[counterText(row.ref)]: // told twice: its difference is another one after the first
				again = append(again, row)
			case there.GetExists() && there.GetValue() == row.value && (there.GetExpireAt() != 0) == (row.expireAt != 0):
				t.alreadyThere++
			default:
				changing[counterText(row.ref)] = true
				change = append(change, row)
				increments = append(increments, &lianav1.Increment{Counter: row.ref, Delta: row.value - there.GetValue(), ExpireAt: row.expireAt})
			}
		}
		if err := c.add(ctx, t, change, increments); err != nil {
			return err
		}
		left = again
	}
	return nil
}

// goneReason is said of keys that SCAN told and that were not there any more.
const goneReason = "the key is gone: it has expired or was deleted"

// compare reads the source, Liana, and the source again, and returns the source's first
// values and Liana's counters.
func (c *counterLoader) compare(ctx context.Context, rows []*counterRow) (before []int64, have []*lianav1.Counter, err error) {
	request := &lianav1.BatchGetCountersRequest{Consistency: &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE}}
	if err := c.read(ctx, rows); err != nil {
		return nil, nil, err
	}
	for _, row := range rows {
		before = append(before, row.value)
		request.Counters = append(request.Counters, row.ref)
	}
	answer, err := again(ctx, c.client.BatchGet, request)
	if err != nil {
		return nil, nil, err
	}
	if len(answer.GetCounters()) != len(rows) {
		return nil, nil, fmt.Errorf("the server answered %d of %d counters", len(answer.GetCounters()), len(rows))
	}
	return before, answer.GetCounters(), c.read(ctx, rows)
}

// add applies increments once: a repeated request has the same id.
func (c *counterLoader) add(ctx context.Context, t *tally, rows []*counterRow, increments []*lianav1.Increment) error {
	if len(increments) == 0 {
		return nil
	}
	request := &lianav1.IncrByBatchRequest{Increments: increments, RequestId: rand.Text()}
	var answer *lianav1.IncrByBatchResponse
	err := retry.Policy{Retryable: retryable, Timeout: defaultRetryFor}.Do(ctx, func() (err error) {
		answer, err = c.client.IncrByBatch(ctx, request)
		if i := slices.IndexFunc(answer.GetResults(), unsettled); i >= 0 {
			return status.Errorf(codes.Aborted, "writing counters: %s", answer.GetResults()[i].GetErrorMessage())
		}
		return err
	})
	if err != nil {
		return err
	}
	for i, result := range answer.GetResults() {
		switch {
		case result.GetErrorReason() != "":
			t.rejects = append(t.rejects, reject{number: rows[i].number, reason: result.GetErrorMessage(), text: []byte(rows[i].key)})
		case !result.GetChanged():
			t.rejects = append(t.rejects, reject{number: rows[i].number, reason: "the value lies outside the bounds of the metric", text: []byte(rows[i].key)})
		default:
			t.created++
		}
	}
	return nil
}

// unsettled says whether an increment failed for a reason that passes.
func unsettled(r *lianav1.IncrementResult) bool {
	switch r.GetErrorReason() {
	case "", "OVERFLOW", "INVALID_FIELD", "DERIVED_METRIC", "VERTEX_DELETING":
		return false
	}
	return true
}
