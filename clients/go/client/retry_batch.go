package client

import (
	"cmp"
	"context"
	"slices"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// orderKey groups batch items. Items with the same key must be applied in order.
type orderKey [3]string

// batchSender makes one attempt to send the items at the given indexes. It returns either one error
// per item (nil on success) or an error for the whole attempt.
type batchSender func(indexes []int) (items []*Error, sent bool, err *Error)

// runBatch sends a batch, retries failed items, and stores the result of each item in states. It
// returns an error only if every attempt failed as a whole.
func (w *writeCall) runBatch(ctx context.Context, states []writeState, key func(int) orderKey, send batchSender) error {
	indexes := make([]int, len(states))
	for i := range indexes {
		indexes[i] = i
	}

	var whole writeState
	for {
		items, sent, err := send(indexes)
		w.record(&whole, err, sent)
		for j, i := range indexes {
			if err != nil {
				w.record(&states[i], err, sent)
			} else {
				w.record(&states[i], items[j], true)
			}
		}

		retry, reorders := w.itemsToRetry(states, key)
		if len(retry) == 0 {
			break
		}

		// The server deduplicates items by the ID of the call and their index in the batch. Omitting an
		// item would shift the indexes, so a batch with an ID is resent in full or not at all.
		if w.hasID && reorders {
			break
		}

		if !w.wait(ctx, states[retry[0]].last) {
			break
		}
		if !w.hasID {
			indexes = retry
		}
	}

	if whole.progress != applied {
		return whole.result()
	}
	return nil
}

// itemsToRetry returns the indexes of the items to send again. To preserve order, it omits an item
// if a later item with the same key may already have been applied. reorders reports whether it
// omitted any for that reason.
func (w *writeCall) itemsToRetry(states []writeState, key func(int) orderKey) (retry []int, reorders bool) {
	if !slices.ContainsFunc(states, w.canRetry) {
		return nil, false
	}

	later := map[orderKey]progress{}
	for i, s := range slices.Backward(states) {
		k := key(i)
		switch {
		case !w.canRetry(s):
		case s.progress < inversePending && s.progress < later[k]:
			reorders = true
		default:
			retry = append(retry, i)
		}
		if s.progress > later[k] { // A rejected batch adds no keys, so retries are cheap during overload.
			later[k] = s.progress
		}
	}

	slices.Reverse(retry)
	return retry, reorders
}

func (w *writeCall) mutateEdges(ctx context.Context, req *pb.MutateEdgesRequest, reply *pb.MutateEdgesResponse) error {
	all := req.Mutations
	states := make([]writeState, len(all))
	outcomes := make([]pb.Outcome, len(all))
	previousLabels := map[uint32]string{}
	quotas := map[uint32]*pb.QuotaStatus{}

	// Mutations of one source vertex must stay in order. They do not include the vertex's type, so
	// group them by ID alone, which at worst orders unrelated mutations too.
	key := func(i int) orderKey { return orderKey{all[i].GetSrcId()} }

	err := w.runBatch(ctx, states, key, func(indexes []int) ([]*Error, bool, *Error) {
		req.Mutations = selectItems(all, indexes)
		if sent, err := w.attemptBatch(ctx, req); err != nil {
			return nil, sent, err
		}
		if len(reply.Outcomes) != len(indexes) {
			return nil, true, fromStatus(errMalformed)
		}

		req.Token = cmp.Or(reply.Token, req.Token) // The next token also covers this attempt.
		for j, i := range indexes {
			if states[i].progress != applied {
				outcomes[i] = reply.Outcomes[j]
				if label := reply.PreviousLabels[uint32(j)]; label != "" {
					previousLabels[uint32(i)] = label
				}
				if status := reply.Quotas[uint32(j)]; status != nil {
					quotas[uint32(i)] = status
				}
			}
		}
		return mutationErrors(reply), true, nil
	})
	if err != nil {
		return err
	}

	reply.Outcomes = outcomes
	reply.Errors = encodeFailures(states)
	reply.Token = req.Token
	reply.PreviousLabels = previousLabels
	reply.Quotas = quotas

	for i, s := range states {
		switch s.progress {
		case notApplied:
			outcomes[i] = pb.Outcome_FAILED
		case maybeApplied:
			outcomes[i] = pb.Outcome_OUTCOME_UNKNOWN
		case inversePending:
			outcomes[i] = pb.Outcome_INVERSE_PENDING
		}
	}
	return nil
}

// encodeFailures returns the final errors of the items of a batch, in request order.
func encodeFailures(states []writeState) (failures []*pb.ItemError) {
	for i, s := range states {
		if s.progress == applied {
			continue
		}

		e := s.result()
		failures = append(failures, &pb.ItemError{
			Index:     uint32(i),
			Reason:    e.itemReason(),
			Message:   e.Message,
			Retryable: e.temporary(),
			Limit:     e.intMetadata("limit"),
			ResetAt:   e.intMetadata("reset_at"),
		})
	}
	return failures
}

// mutationErrors returns one error per mutation in resp. The error is nil if the mutation succeeded.
func mutationErrors(resp *pb.MutateEdgesResponse) []*Error {
	details := map[int]*pb.ItemError{}
	for _, e := range resp.Errors {
		details[int(e.Index)] = e
	}

	errs := make([]*Error, len(resp.Outcomes))
	for i, outcome := range resp.Outcomes {
		d := details[i]
		switch outcome {
		case pb.Outcome_CHANGED, pb.Outcome_UNCHANGED:
		case pb.Outcome_FAILED:
			errs[i] = itemError(cmp.Or(d.GetReason(), "UNREACHABLE"), d.GetMessage(), d.GetRetryable()).
				withLimit(d.GetLimit(), resp.Quotas[uint32(i)].GetRemaining(), d.GetResetAt())
		case pb.Outcome_INVERSE_PENDING:
			errs[i] = itemError(reasonPending, d.GetMessage(), false)
		default:
			errs[i] = itemError(reasonUnknown, d.GetMessage(), false)
		}
	}
	return errs
}

func (w *writeCall) batchIncrBy(ctx context.Context, req *pb.BatchIncrByRequest, reply *pb.BatchIncrByResponse) error {
	all := req.Increments
	states := make([]writeState, len(all))
	results := make([]*pb.IncrementResult, len(all))
	key := func(i int) orderKey {
		c := all[i].GetCounter()
		name := c.GetMetric() + c.GetKey() + string(c.GetBinaryKey())
		return orderKey{c.GetVertex().GetType(), c.GetVertex().GetId(), name}
	}

	err := w.runBatch(ctx, states, key, func(indexes []int) ([]*Error, bool, *Error) {
		req.Increments = selectItems(all, indexes)
		if sent, err := w.attemptBatch(ctx, req); err != nil {
			return nil, sent, err
		}
		if len(reply.Results) != len(indexes) {
			return nil, true, fromStatus(errMalformed)
		}

		req.Token = cmp.Or(reply.Token, req.Token) // The next token also covers this attempt.
		for j, r := range reply.Results {
			if i := indexes[j]; states[i].progress != applied {
				results[i] = r
			}
		}
		return incrementErrors(reply), true, nil
	})
	if err != nil {
		return err
	}

	reply.Results = results
	reply.Errors = encodeFailures(states)
	reply.Token = req.Token
	return nil
}

// selectItems returns the items at the given indexes, which must be ascending and distinct.
func selectItems[T any](items []T, indexes []int) []T {
	if len(indexes) == len(items) {
		return items
	}
	return convert(indexes, func(i int) T { return items[i] })
}

// convert applies f to each element of in.
func convert[In, Out any](in []In, f func(In) Out) []Out {
	out := make([]Out, len(in))
	for i, v := range in {
		out[i] = f(v)
	}
	return out
}
