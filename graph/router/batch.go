package router

import (
	"context"
	"slices"
	"sync"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/admission"
)

// batchFunc sends the items at the given indexes to a node. It returns the consistency token and
// the items to retry. If it returns a retryable error, all items that it was given are retried.
type batchFunc func(ctx context.Context, s Service, indexes []int) (token *graph.Token, retry []failedItem, err error)

// failedItem is an item that failed although its node responded. Its error may name the leader of its shard.
type failedItem struct {
	index int // in the whole batch
	err   error
}

// nodeBatch is the part of a batch that is sent to one node.
type nodeBatch struct {
	node    string
	indexes []int // indexes of the items in the whole batch
	shards  []uint32
	token   *graph.Token
	retry   []failedItem // the items to send again
	err     error
}

// routeBatch groups n items by node, sends the groups concurrently and retries as needed. It
// returns the merged consistency token. If retries run out, remaining holds the indexes of the
// unfinished items, and err is set if a request to a node failed in the last attempt. If err is set
// and remaining is empty, the whole batch has failed.
func (r *Router) routeBatch(
	ctx context.Context, n int, kind requestKind, slotAt func(i int) graph.Slot, call batchFunc,
) (token *graph.Token, remaining []int, err error) {
	permit, err := r.admit(ctx, kind, n, false)
	if err != nil {
		return nil, nil, err
	}
	defer permit.Release()
	return r.routeItems(ctx, permit, allIndexes(n), kind, slotAt, call)
}

func allIndexes(n int) []int {
	indexes := make([]int, n)
	for i := range indexes {
		indexes[i] = i
	}
	return indexes
}

// routeItems is routeBatch for the remaining items of a batch that has been admitted.
func (r *Router) routeItems(
	ctx context.Context, permit *admission.Permit, remaining []int, kind requestKind,
	slotAt func(i int) graph.Slot, call batchFunc,
) (_ *graph.Token, _ []int, err error) {
	var tokens []*graph.Token
	retries := newRetrier(r.cfg.Timeout)
	choose := func(shard uint32) string { return r.chooseNode(shard, retries.attempt, kind) }
	for {
		batches := r.groupBy(remaining, slotAt, choose)
		r.sendAll(ctx, batches, kind, call)
		// Release the admission permit after the first attempt. Otherwise, retries that wait for a
		// leader would block writes to healthy shards.
		permit.Release()

		remaining = nil
		err = nil
		for i := range batches {
			s := &batches[i]
			for _, id := range s.shards {
				r.observeResponse(id, s.node, s.err)
			}
			switch {
			case canRetry(s.err, kind):
				remaining = append(remaining, s.indexes...)
				err = s.err
			case s.err != nil:
				return nil, nil, s.err
			default:
				tokens = append(tokens, s.token)
				// The node has answered, so observeResponse took it for the leader even of these items' shards.
				for _, item := range s.retry {
					r.observeResponse(r.meta.ShardOf(slotAt(item.index)), s.node, item.err)
					remaining = append(remaining, item.index)
				}
			}
		}

		if len(remaining) == 0 {
			break
		}

		var retry bool
		if retry, err = r.awaitRetry(ctx, &retries, kind, err, r.outageOfAll(remaining, slotAt)); !retry {
			break
		}
		slices.Sort(remaining) // Mutations of one source must keep their order.
	}

	return graph.MergeTokens(tokens...), remaining, err
}

// groupBy divides items among nodes and keeps their order. It calls choose once for each shard.
func (r *Router) groupBy(items []int, slotAt func(i int) graph.Slot, choose func(shard uint32) string) []nodeBatch {
	owners := r.meta.Owners()
	var batches []nodeBatch
	batchOf := map[uint32]int{} // maps a shard ID to its index in batches plus one
	expected := min(len(items), 1+2*len(items)/max(1, len(owners)))

	for _, i := range items {
		id := owners.OfSlot(slotAt(i)).Shard
		if batchOf[id] == 0 {
			node := choose(id)
			at := slices.IndexFunc(batches, func(s nodeBatch) bool { return s.node == node })
			if at < 0 {
				at = len(batches)
				batches = append(batches, nodeBatch{node: node, indexes: make([]int, 0, expected)})
			}
			batches[at].shards = append(batches[at].shards, id)
			batchOf[id] = at + 1
		}

		s := &batches[batchOf[id]-1]
		s.indexes = append(s.indexes, i)
	}

	return batches
}

// sendAll sends the batches concurrently, and waits for their results.
func (r *Router) sendAll(ctx context.Context, batches []nodeBatch, kind requestKind, call batchFunc) {
	var wg sync.WaitGroup
	for i := range batches {
		b := &batches[i]

		// The caller would only wait, so it sends the last batch itself. A request to one node then needs no goroutine.
		if i == len(batches)-1 {
			b.err = r.sendBatch(ctx, b, kind, call)
		} else {
			wg.Go(func() { b.err = r.sendBatch(ctx, b, kind, call) })
		}
	}
	wg.Wait()
}

// sendBatch makes one attempt at b, and sets its token and its items to retry.
func (r *Router) sendBatch(ctx context.Context, b *nodeBatch, kind requestKind, call batchFunc) error {
	node, err := r.service(b.node)
	if err != nil {
		return err
	}

	inner, step := r.startSpan(ctx, b.node)
	defer step.End()
	return runAttempt(inner, kind, func(ctx context.Context) (err error) {
		b.token, b.retry, err = call(ctx, node, b.indexes)
		return err
	})
}

// selectItems returns the items at the given indexes, which must be ascending and distinct.
func selectItems[T any](items []T, indexes []int) []T {
	if len(indexes) == len(items) {
		return items
	}
	out := make([]T, len(indexes))
	for i, j := range indexes {
		out[i] = items[j]
	}
	return out
}
