package load

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// IsRejected reports whether err means that the request itself is invalid.
func IsRejected(err error) bool {
	switch status.Code(err) {
	case codes.InvalidArgument, codes.OutOfRange, codes.NotFound, codes.FailedPrecondition:
		return true
	case codes.ResourceExhausted:
		return cli.ErrorInfo(err).GetMetadata()["field"] != ""
	default:
		return false
	}
}

// isRetryable reports whether the same request may succeed later.
func isRetryable(err error) bool {
	switch status.Code(err) {
	case codes.Unavailable, codes.DeadlineExceeded, codes.Aborted, codes.Unknown, codes.ResourceExhausted,
		codes.Canceled:
		return !IsRejected(err) && !cli.IsShardStopped(err)
	default:
		return false
	}
}

// batchTally accumulates the result of one batch over several requests.
type batchTally struct {
	batch  *Batch
	writer *writer
	Result
	// existingIndexes lists the mutations whose edge already existed.
	existingIndexes []int
	// lastFailure is the server's most recent reason for a retryable failure.
	lastFailure string
}

// reject records that mutation i was rejected. It strips "mutations[N]" from the reason, because
// the user sees the source row number instead.
func (t *batchTally) reject(i int, reason string) {
	r := RejectedRow{Reason: mutationIndex.ReplaceAllString(reason, "")}
	if i < len(t.batch.RowNumbers) {
		r.Number = t.batch.RowNumbers[i]
		r.Text = t.batch.RowTexts[i]
	}
	t.Rejected = append(t.Rejected, r)
}

// record counts the outcomes of the mutations at indexes, and returns the indexes to resend.
func (t *batchTally) record(
	indexes []int, outcomes []lianav1.Outcome, failures []*lianav1.ItemError,
) ([]int, error) {
	if len(outcomes) != len(indexes) {
		return nil, fmt.Errorf("the server returned %d outcomes for %d mutations", len(outcomes), len(indexes))
	}

	byIndex := make(map[int]*lianav1.ItemError, len(failures))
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
			if failure.GetReason() == shardStopped { // The row is valid, so it must not be skipped as a bad one.
				return nil, status.Error(codes.DataLoss, failure.GetMessage())
			}
			if outcome == lianav1.Outcome_FAILED && failure != nil && !failure.GetRetryable() {
				t.reject(indexes[i], failure.GetMessage())
				if failure.GetReason() == "VERTEX_HIDDEN" {
					t.Rejected[len(t.Rejected)-1].Hidden = t.batch.Mutations[indexes[i]]
				}
				continue
			}
			resend = append(resend, indexes[i])
			t.lastFailure = failure.GetReason() + " " + failure.GetMessage()
		default:
			return nil, fmt.Errorf("the server returned unknown outcome %v; upgrade this client", outcome)
		}
	}
	return resend, nil
}

// overwriteExisting resends existing edges as updates if Overwrite is set. Batches complete in
// order, so if several rows describe the same edge, the last one wins.
func (l *loader) overwriteExisting(ctx context.Context, t *batchTally) error {
	if l.opts.Overwrite == nil || len(t.existingIndexes) == 0 {
		return nil
	}

	var existing []*lianav1.Mutation
	for _, i := range t.existingIndexes {
		existing = append(existing, t.batch.Mutations[i])
	}
	overwrite, err := l.opts.Overwrite(ctx, existing)
	if err != nil {
		return err
	}

	var indexes []int
	updated := make(map[uint64]bool)
	for i, m := range existing {
		if !overwrite[i] {
			continue
		}

		// The server reports an expired row as unchanged even if there is no edge, which a later row then creates.
		hasExpired := m.GetExpireAt() != 0 && m.GetExpireAt() <= time.Now().UnixMicro()
		if hasExpired && hasLaterRow(t.batch, t.existingIndexes[i]) {
			continue
		}

		indexes = append(indexes, t.existingIndexes[i])
		edge := l.order.hash(m.GetSrcId(), m.GetDstId())
		switch {
		case hasExpired: // The row replaces the edge with one that no longer exists.
			m.Op = lianav1.MutationOp_DELETE
			m.Time, m.ExpireAt, m.Properties, m.Labels = 0, 0, nil, nil
		case updated[edge]: // An update would fail if the earlier row has expired meanwhile.
			m.Op = lianav1.MutationOp_UPSERT
		default:
			m.Op = lianav1.MutationOp_UPDATE
			m.UpdateMask = []lianav1.EdgeField{lianav1.EdgeField_ALL_FIELDS}
		}
		updated[edge] = true
	}

	updates := &batchTally{batch: t.batch, writer: t.writer}
	err = l.send(ctx, updates, indexes)
	t.Existing -= uint64(len(updates.Rejected))
	t.Rejected = append(t.Rejected, updates.Rejected...)
	return err
}

// hasLaterRow reports whether a batch has another mutation of the same edge after the one at index i.
func hasLaterRow(b *Batch, i int) bool {
	m := b.Mutations[i]
	return slices.ContainsFunc(b.Mutations[i+1:], func(later *lianav1.Mutation) bool {
		return later.SrcId == m.SrcId && later.DstId == m.DstId && later.Type == m.Type && later.DstType == m.DstType
	})
}

func allIndexes(n int) []int {
	indexes := make([]int, n)
	for i := range indexes {
		indexes[i] = i
	}
	return indexes
}

// send calls MutateEdges until each mutation at indexes is applied or rejected. The client
// library retries most failures itself. This loop is needed because the library does not retry a
// mutation if a later mutation of the same edge list may already have been applied.
func (l *loader) send(ctx context.Context, t *batchTally, indexes []int) error {
	for delays := cli.NewBackOff(); len(indexes) > 0; {
		// The source has checked the unit of its times, and may date rows without a time to 1970. An
		// import loads history, so its times may also be older than the conflict window of an edge type.
		request := &lianav1.MutateEdgesRequest{
			Wait:      l.opts.Wait,
			Allow1970: true,
			AllowOld:  true,
			Cause:     lianav1.Cause_IMPORT,
			Writer:    t.writer.nextCall(),
		}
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
				l.recordProgress()
				continue
			}
			err = status.Errorf(codes.Aborted, "the server could not apply %d mutations: %s",
				len(indexes), t.lastFailure)
		case IsRejected(err):
			if indexes, err = l.dropRejected(ctx, t, indexes, err); err != nil {
				return err
			}
			continue
		case !isRetryable(err) || ctx.Err() != nil:
			return err
		}

		if err := l.backOff(ctx, delays.NextBackOff(), err); err != nil {
			return err
		}
	}
	return nil
}

// shardStopped is the reason of a failure that neither a retry nor a corrected row can avoid.
const shardStopped = "SHARD_STOPPED"

// mutationIndex matches the field path of a mutation in a server error.
var mutationIndex = regexp.MustCompile(`mutations\[(\d+)\]\.?`)

// dropRejected removes the invalid row from a request that failed with err, and returns the indexes
// that remain to be sent. If the error does not identify the row, it bisects the request.
func (l *loader) dropRejected(ctx context.Context, t *batchTally, indexes []int, err error) ([]int, error) {
	if len(indexes) == 1 {
		t.reject(indexes[0], status.Convert(err).Message())
		return nil, nil
	}
	field := cli.ErrorInfo(err).GetMetadata()["field"]
	if found := mutationIndex.FindStringSubmatch(field); found != nil {
		at, convErr := strconv.Atoi(found[1])
		if convErr == nil && at < len(indexes) {
			t.reject(indexes[at], status.Convert(err).Message())
			return append(indexes[:at:at], indexes[at+1:]...), nil
		}
	}
	half := len(indexes) / 2
	if err := l.send(ctx, t, indexes[:half:half]); err != nil {
		return nil, err
	}
	return indexes[half:], nil
}
