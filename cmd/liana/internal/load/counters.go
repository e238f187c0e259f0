package load

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// CounterRow is a counter in the source, or one period of a metric.
type CounterRow struct {
	Ref *lianav1.CounterRef
	// Calendar is that of the metric if Ref has a period.
	Calendar graph.Calendar
	// Key and Field locate the counter in the source. Tables lists the SQL tables in which to look first.
	Key, Field string
	Tables     []int
	Number     uint64 // row number
	// The remaining fields are set by CounterSync.ReadSource.
	Value, ExpireAt int64
	Vanished        bool
	Err             error // non-nil if the value is not an integer

	// overwrites is true if the row replaces a value other than 0.
	overwrites bool
}

// Name describes the counter for a message.
func (r *CounterRow) Name() string { return cli.FormatCounterIn(r.Ref, r.Calendar) }

func (r *CounterRow) rejected(reason string) RejectedRow {
	return RejectedRow{Number: r.Number, Reason: reason, Text: []byte(r.Key)}
}

// CounterSync copies counters from a source database to Liana while the application increments them
// in both systems.
//
// Overwriting Liana's value would lose concurrent increments, so CounterSync increments it by the
// difference between the source's value and Liana's. CounterSync reads the source before and after
// reading Liana, and retries if the source changed.
type CounterSync struct {
	Client lianav1.CountersClient
	// ReadSource updates the rows with their current values in the source.
	ReadSource func(context.Context, []*CounterRow) error
	// Static is true if the source never changes. Liana's counter then also gets the exact expiration
	// time of the source. Otherwise only a counter that CounterSync creates gets it.
	Static bool
	// Receipt, if not empty, makes CounterSync add the source's values to Liana's instead of copying them.
	// The server stores the receipt with each increment, and rejects a second increment that has it.
	Receipt string
	// Confirm, if non-nil, receives a description of each change that overwrites a counter, before it is made. An
	// error stops the load.
	Confirm func(ctx context.Context, what string) error
}

// maxStableReadAttempts limits the reads of a source counter that keeps changing. After the last
// attempt, the latest difference between the source and Liana is added to Liana's counter anyway.
const maxStableReadAttempts = 5

// apply writes the counters of a batch. c may be nil if the batch has none.
func (c *CounterSync) apply(ctx context.Context, t *batchTally) error {
	remaining := t.batch.Counters
	if len(remaining) > 0 && c.Receipt != "" {
		return c.add(ctx, t)
	}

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
			isStored := current.GetExists() || row.Ref.Period != nil // A period that is 0 does not exist.
			switch {
			case t.recordUnreadable(row):
			case row.Value != before[i] && attempt < maxStableReadAttempts,
				changing[cli.FormatCounter(row.Ref)]:
				// This counter already has a pending increment, so reread it later.
				unstable = append(unstable, row)
			case c.Static && current.GetExists() && !canIncrement(current, row):
				changing[cli.FormatCounter(row.Ref)] = true
				if err := c.confirmChange(ctx, row, current); err != nil {
					return err
				}
				if err := c.set(ctx, t, row); err != nil {
					return err
				}
			case current.GetExists() && current.GetExpireAt() == 0 && row.ExpireAt != 0:
				t.Rejected = append(t.Rejected, row.rejected(reasonPermanent))
			case isStored && current.GetValue() == row.Value:
				t.Existing++
			default:
				changing[cli.FormatCounter(row.Ref)] = true
				if err := c.confirmChange(ctx, row, current); err != nil {
					return err
				}
				change = append(change, row)
				increments = append(increments, c.newIncrement(row, row.Value-current.GetValue()))
			}
		}

		if err := c.increment(ctx, t, change, increments); err != nil {
			return err
		}
		remaining = unstable
	}
	return nil
}

// confirmChange records whether row overwrites Liana's counter, and if so calls Confirm. A counter that is 0 has
// nothing to lose.
func (c *CounterSync) confirmChange(ctx context.Context, row *CounterRow, current *lianav1.Counter) error {
	row.overwrites = current.GetValue() != 0
	if c.Confirm == nil || !row.overwrites {
		return nil
	}

	what := fmt.Sprintf("%s would change from %d to %d", row.Name(), current.GetValue(), row.Value)
	if current.GetValue() == row.Value {
		what = cli.FormatCounter(row.Ref) + " would get another expiry"
	}
	return c.Confirm(ctx, what)
}

// add adds the values of a batch to Liana's counters.
func (c *CounterSync) add(ctx context.Context, t *batchTally) error {
	if err := c.ReadSource(ctx, t.batch.Counters); err != nil {
		return err
	}
	rows := slices.DeleteFunc(slices.Clone(t.batch.Counters), t.recordUnreadable)
	var increments []*lianav1.Increment
	for _, row := range rows {
		increments = append(increments, c.newIncrement(row, row.Value))
	}
	return c.increment(ctx, t, rows, increments)
}

// newIncrement returns an increment of the counter of row. An imported total must not count in the current period.
func (c *CounterSync) newIncrement(row *CounterRow, delta int64) *lianav1.Increment {
	return &lianav1.Increment{
		Counter:   row.Ref,
		Delta:     delta,
		ExpireAt:  row.ExpireAt,
		Receipt:   c.Receipt,
		TotalOnly: row.Ref.Period == nil,
	}
}

// recordUnreadable counts row and returns true if the source has no valid value for it.
func (t *batchTally) recordUnreadable(row *CounterRow) bool {
	if row.Err != nil {
		t.Rejected = append(t.Rejected, row.rejected(row.Err.Error()))
	} else if row.Vanished {
		t.Vanished = append(t.Vanished, row.rejected(ReasonVanished))
	}
	return row.Err != nil || row.Vanished
}

func (t *batchTally) recordWritten(row *CounterRow) {
	if row.overwrites {
		t.Overwritten++
	} else {
		t.Created++
	}
}

// canIncrement reports whether an increment can make current equal to row. An increment does not
// change the expiration time, and its delta has only 64 bits.
func canIncrement(current *lianav1.Counter, row *CounterRow) bool {
	overflows := (row.Value-current.Value < row.Value) != (current.Value > 0)
	return !overflows && current.ExpireAt == row.ExpireAt
}

func (c *CounterSync) set(ctx context.Context, t *batchTally, row *CounterRow) error {
	_, err := c.Client.Set(ctx, &lianav1.SetCounterRequest{
		Counter:  row.Ref,
		Value:    row.Value,
		ExpireAt: row.ExpireAt,
		Cause:    lianav1.Cause_IMPORT,
	})
	switch {
	case err == nil:
		t.recordWritten(row)
	case IsRejected(err):
		t.Rejected = append(t.Rejected, row.rejected(status.Convert(err).Message()))
	default:
		return err
	}
	return nil
}

// reasonPermanent describes a counter that an increment cannot make equal to its source.
const reasonPermanent = "the key has a TTL, but Liana's counter never expires; " +
	"delete that counter and import again, and make the application give it an expiry"

// ReasonVanished describes a key that Redis SCAN returned but that no longer exists.
const ReasonVanished = "the key expired or was deleted before it was read"

// ReadBoth reads the counters from the source, then from Liana, then from the source again. It returns the
// results of the first two reads as before and stored. It writes the results of the third read to rows.
func (c *CounterSync) ReadBoth(
	ctx context.Context, rows []*CounterRow,
) (before []int64, stored []*lianav1.Counter, err error) {
	request := &lianav1.BatchGetCountersRequest{
		Consistency: &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE},
	}

	if err := c.ReadSource(ctx, rows); err != nil {
		return nil, nil, err
	}

	for _, row := range rows {
		before = append(before, row.Value)
		request.Counters = append(request.Counters, row.Ref)
	}
	resp, err := c.Client.BatchGet(ctx, request)
	if err != nil {
		return nil, nil, err
	}

	if len(resp.GetCounters()) != len(rows) {
		return nil, nil, fmt.Errorf("the server returned %d results for %d counters",
			len(resp.GetCounters()), len(rows))
	}
	return before, resp.GetCounters(), c.ReadSource(ctx, rows)
}

// increment applies the increments exactly once. The client's writer ID makes its retries safe.
func (c *CounterSync) increment(
	ctx context.Context, t *batchTally, rows []*CounterRow, increments []*lianav1.Increment,
) error {
	if len(increments) == 0 {
		return nil
	}

	request := &lianav1.BatchIncrByRequest{Increments: increments, Cause: lianav1.Cause_IMPORT}
	resp, err := c.Client.BatchIncrBy(ctx, request)
	if err != nil {
		return err
	}

	for _, failure := range resp.GetErrors() {
		if failure.GetReason() == shardStopped {
			return status.Error(codes.DataLoss, failure.GetMessage())
		}
	}
	if i := slices.IndexFunc(resp.GetErrors(), failedTemporarily); i >= 0 {
		return status.Errorf(codes.Aborted, "writing counters: %s", resp.GetErrors()[i].GetMessage())
	}

	for i, result := range resp.GetResults() {
		switch failure := resp.ErrorAt(i); {
		case failure.GetReason() == "CONDITION_FAILED": // The counter already has the receipt.
			t.Existing++
		case failure != nil:
			t.Rejected = append(t.Rejected, rows[i].rejected(failure.GetMessage()))
		case !result.GetChanged():
			t.Rejected = append(t.Rejected, rows[i].rejected(
				rows[i].Name()+" would be outside the metric's min and max in the schema"))
		default:
			t.recordWritten(rows[i])
		}
	}
	return nil
}

func failedTemporarily(failure *lianav1.ItemError) bool {
	switch failure.GetReason() {
	case "OVERFLOW", "INVALID_FIELD", "DERIVED_METRIC", "VERTEX_DELETING", "CONDITION_FAILED":
		return false
	}
	return true
}
