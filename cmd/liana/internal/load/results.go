package load

import (
	"context"
	"fmt"
	"regexp"
	"strconv"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/retry"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// IsRejected says that the server will not take the request as it is.
func IsRejected(err error) bool {
	switch status.Code(err) {
	case codes.InvalidArgument, codes.OutOfRange, codes.FailedPrecondition, codes.NotFound:
		return true
	case codes.ResourceExhausted:
		return cli.ErrorInfo(err).GetMetadata()["field"] != ""
	default:
		return false
	}
}

// IsRetryable says that the same request may succeed later.
func IsRetryable(err error) bool {
	switch status.Code(err) {
	case codes.Unavailable, codes.DeadlineExceeded, codes.Aborted, codes.Unknown, codes.ResourceExhausted, codes.Canceled:
		return !IsRejected(err)
	default:
		return false
	}
}

// batchTally collects what became of the mutations of one batch.
type batchTally struct {
	batch *Batch
	Result
	// Mutations whose edge was there already.
	existingIndexes []int
	// Why a mutation has to be sent again, as the server last put it.
	lastFailure string
}

// reject notes a refusal. Where the row stood in its request says nothing to the
// reader of the reason, who gets its line.
func (t *batchTally) reject(i int, reason string) {
	r := RejectedRow{Reason: mutationIndex.ReplaceAllString(reason, "")}
	if i < len(t.batch.RowNumbers) {
		r.Number, r.Text = t.batch.RowNumbers[i], t.batch.RowTexts[i]
	}
	t.Rejected = append(t.Rejected, r)
}

// record counts the outcomes of the mutations with the given indexes, and returns the
// indexes of those that have to be sent again.
func (t *batchTally) record(indexes []int, outcomes []lianav1.Outcome, failures []*lianav1.MutationError) ([]int, error) {
	if len(outcomes) != len(indexes) {
		return nil, &fatalError{fmt.Errorf("the server answered %d of %d mutations", len(outcomes), len(indexes))}
	}
	byIndex := make(map[int]*lianav1.MutationError, len(failures))
	for _, failure := range failures {
		byIndex[int(failure.GetIndex())] = failure
	}
	var resend []int
	for i, outcome := range outcomes {
		failure := byIndex[i]
		switch outcome {
		case lianav1.Outcome_CHANGED:
			t.Created++
		case lianav1.Outcome_UNCHANGED:
			t.Existing++
			t.existingIndexes = append(t.existingIndexes, indexes[i])
		case lianav1.Outcome_INVERSE_PENDING:
			t.Created++
			t.InversePending++
		case lianav1.Outcome_OUTCOME_UNKNOWN, lianav1.Outcome_FAILED:
			if outcome == lianav1.Outcome_FAILED && failure != nil && !failure.GetRetryable() {
				t.reject(indexes[i], failure.GetMessage())
				continue
			}
			resend = append(resend, indexes[i])
			t.lastFailure = failure.GetReason() + " " + failure.GetMessage()
		default:
			return nil, &fatalError{fmt.Errorf("the server answered with outcome %v, which this client does not know", outcome)}
		}
	}
	return resend, nil
}

// handleResponse counts the answer of the oldest batch and sees to it that each of its
// mutations is either in or rejected.
func (l *loader) handleResponse(ctx context.Context, b *Batch, outcomes []lianav1.Outcome, failures []*lianav1.MutationError) error {
	t := &batchTally{batch: b}
	resend, err := t.record(allIndexes(len(b.Mutations)), outcomes, failures)
	if err != nil {
		return err
	}
	return l.completeBatch(ctx, t, resend)
}

// completeBatch sends the remaining mutations of the oldest batch, writes its counters and reports
// its result.
func (l *loader) completeBatch(ctx context.Context, t *batchTally, remaining []int) error {
	if err := l.sendUnary(ctx, t, remaining); err != nil {
		return err
	}
	if err := l.overwriteExisting(ctx, t); err != nil {
		return err
	}
	if err := l.opts.Counters.apply(ctx, t); err != nil {
		return &fatalError{err}
	}
	return l.reportBatch(t.batch, t.Result)
}

// overwriteExisting gives edges that were there already the time and the properties of their
// rows, where the load is to do so. Batches are settled in order, so that of several rows
// of an edge the last one stays.
func (l *loader) overwriteExisting(ctx context.Context, t *batchTally) error {
	if !l.opts.Overwrite {
		return nil
	}
	for _, i := range t.existingIndexes {
		t.batch.Mutations[i].Op = lianav1.MutationOp_UPDATE
	}
	updates := &batchTally{batch: t.batch}
	err := l.sendUnary(ctx, updates, t.existingIndexes)
	t.Existing -= uint64(len(updates.Rejected))
	t.Rejected = append(t.Rejected, updates.Rejected...)
	return err
}

// resendOldest settles the oldest batch by unary calls: the stream was refused, and only the
// row at fault shall be rejected.
func (l *loader) resendOldest(ctx context.Context) error {
	if len(l.pending) == 0 {
		return nil
	}
	b := l.pending[0]
	return l.completeBatch(ctx, &batchTally{batch: b}, allIndexes(len(b.Mutations)))
}

func allIndexes(n int) []int {
	indexes := make([]int, n)
	for i := range indexes {
		indexes[i] = i
	}
	return indexes
}

// sendUnary sends the given mutations of a batch by MutateEdges until each has an outcome:
// again where the server could not, without the row at fault where it would not.
func (l *loader) sendUnary(ctx context.Context, t *batchTally, indexes []int) error {
	for delays := retry.NewBackOff(); len(indexes) > 0; {
		request := &lianav1.MutateEdgesRequest{Wait: l.opts.Wait}
		for _, i := range indexes {
			request.Mutations = append(request.Mutations, t.batch.Mutations[i])
		}
		resp, err := l.opts.Client.MutateEdges(ctx, request)
		switch {
		case err == nil:
			before := len(indexes)
			if indexes, err = t.record(indexes, resp.GetOutcomes(), resp.GetErrors()); err != nil {
				return err
			}
			if len(indexes) < before {
				l.lastProgress = time.Now()
				continue
			}
			err = status.Errorf(codes.Aborted, "the server could not apply %d mutations: %s", len(indexes), t.lastFailure)
		case IsRejected(err):
			if indexes, err = l.dropRejected(ctx, t, indexes, err); err != nil {
				return err
			}
			continue
		case !IsRetryable(err) || ctx.Err() != nil:
			return &fatalError{err}
		}
		if err := l.backOff(ctx, delays.NextBackOff(), err); err != nil {
			return &fatalError{err}
		}
	}
	return nil
}

// mutationIndex finds the path of a mutation in an error of its request.
var mutationIndex = regexp.MustCompile(`mutations\[(\d+)\]\.?`)

// dropRejected takes the row at fault out of a request that was refused with err and returns
// the indexes that are left. Where the server does not name the row, it halves the
// request and settles the halves one after the other.
func (l *loader) dropRejected(ctx context.Context, t *batchTally, indexes []int, err error) ([]int, error) {
	if len(indexes) == 1 {
		t.reject(indexes[0], status.Convert(err).Message())
		return nil, nil
	}
	field := cli.ErrorInfo(err).GetMetadata()["field"]
	if found := mutationIndex.FindStringSubmatch(field + " " + status.Convert(err).Message()); found != nil {
		at, convErr := strconv.Atoi(found[1])
		if convErr == nil && at < len(indexes) {
			t.reject(indexes[at], status.Convert(err).Message())
			return append(indexes[:at:at], indexes[at+1:]...), nil
		}
	}
	half := len(indexes) / 2
	if err := l.sendUnary(ctx, t, indexes[:half:half]); err != nil {
		return nil, err
	}
	return indexes[half:], nil
}

// CallWithRetry calls a unary method and retries temporary errors for up to a minute. The request
// must be idempotent.
func CallWithRetry[Req, Resp any](ctx context.Context,
	method func(context.Context, Req, ...grpc.CallOption) (Resp, error), req Req,
) (resp Resp, err error) {
	err = retry.Policy{Retryable: IsRetryable, Timeout: DefaultRetryTimeout}.Do(ctx, func() (err error) {
		resp, err = method(ctx, req)
		return err
	})
	return resp, err
}
