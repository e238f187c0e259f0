package router

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
)

// fastAttempts is the number of attempts that are batched and hedged: one on a follower and one on the
// leader. Later attempts occur only during faults, when a call should not depend on any other.
const fastAttempts = 2

// A readCall routes a read that has one result per item. The caller sets the first group of fields.
type readCall[I, R any] struct {
	router  *Router
	opts    graph.ReadOptions
	items   []I
	results []R
	slotOf  func(*I) graph.Slot
	// read sends a request that belongs only to this call. It may be called concurrently.
	read func(context.Context, Service, graph.ReadOptions, []I, []R) (*graph.Token, error)
	// localErr is set if the caller has already tried to read all items from the local replicas.
	localErr error
	// readBatched, if non-nil, makes an attempt together with other calls. It returns the same as attempt, except that
	// failure may be any error, or nil if the call has joined no batch.
	readBatched func(ctx context.Context, attempt int, indexes []int) (failed []int, failure, err error)
	// batch is set if the items belong to several calls.
	batch batchObserver[R]

	tokens []*graph.Token // of the finished items
}

// A batchObserver follows an attempt on behalf of the calls that share it.
type batchObserver[R any] interface {
	// isFresh reports whether a result of item i satisfies the tokens of all calls.
	isFresh(i int, result *R) bool
	// advance is called after a response has settled items.
	advance(*readProgress)
}

// run stores the result of c.items[i] in c.results[i], and returns a consistency token.
func (c *readCall[I, R]) run(ctx context.Context) (*graph.Token, error) {
	r := c.router
	remaining := allIndexes(len(c.items))
	for retries := newRetrier(r.cfg.Timeout); len(remaining) > 0; {
		failed, failure, err := c.attempt(ctx, retries.attempt, remaining)
		if err != nil {
			return nil, err
		}

		remaining = failed
		if len(remaining) == 0 {
			break
		}

		// The items are in the order in which they failed, but selectItems needs ascending indexes.
		slices.Sort(remaining)

		outage := r.outageOfAll(remaining, c.slotAt)
		if retry, err := r.awaitRetry(ctx, &retries, readKind(c.opts), failure, outage); !retry {
			return nil, err
		}
	}

	return graph.MergeTokens(c.tokens...), nil
}

// attempt reads the given items once. It returns those to retry, and why one of them has failed. It sets err only if
// the whole call must fail.
func (c *readCall[I, R]) attempt(ctx context.Context, number int, indexes []int) (failed []int, failure, err error) {
	policy := c.policy(number)
	if c.readBatched != nil && policy.isFast() {
		indexes, failure, err = c.readBatched(ctx, number, indexes)
		if len(indexes) == 0 || !policy.mustRepeatAlone(failure) {
			return indexes, failure, err
		}
	}

	// The call reads alone if it cannot join a batch, or if the nodes have to see its own token and lookups.
	a := &readAttempt[I, R]{call: c, policy: policy}
	err = a.run(ctx, indexes)
	return a.progress.retry, a.progress.retryErr, err
}

// policy returns the policy of an attempt. The first attempt has number 0.
func (c *readCall[I, R]) policy(attempt int) readPolicy[I, R] {
	return readPolicy[I, R]{call: c, attempt: attempt, isStandby: c.router.IsStandby(), isCutOff: c.router.isCutOff()}
}

// execute performs a request.
func (c *readCall[I, R]) execute(ctx context.Context, req *readRequest[R], opts graph.ReadOptions, items []I) {
	// The request gets its own results, because it may race with a hedge for the same items.
	req.results = make([]R, len(items))
	req.err = c.router.readFrom(ctx, req.node, func(ctx context.Context, s Service) (err error) {
		req.token, err = c.read(ctx, s, opts, items, req.results)
		return err
	})
}

func (c *readCall[I, R]) slotAt(i int) graph.Slot { return c.slotOf(&c.items[i]) }

// rateNode records how another node has answered req. A success updates the node's mean latency and the
// hedge budget. A failure makes reads avoid the node, unless it was only behind or the call needs the leader.
func (c *readCall[I, R]) rateNode(req *readRequest[R]) {
	behind := errors.Is(req.err, graph.ErrNotFresh)
	switch {
	case req.err == nil:
		req.latency.add(time.Since(req.sent))
		if req.hedgeOf == nil {
			c.router.hedges.earn(len(req.indexes))
		}
	case graph.CanRetryRead(req.err) && !behind && !c.opts.NeedsLeader():
		c.router.avoid(req.remote)
	}
}

// observe updates the cached leaders and slot owners from the result of a request.
func (c *readCall[I, R]) observe(req *readRequest[R]) {
	if req.err == nil && !c.opts.NeedsLeader() {
		return // A follower may have responded.
	}

	var moved *graph.MovedError
	errors.As(req.err, &moved)
	for _, id := range req.shards {
		referred := moved != nil && moved.Shard == id
		// The failure of a follower says nothing about the leader.
		if req.err == nil || referred || c.router.knownLeader(id) == req.node {
			c.router.observeResponse(id, req.node, req.err)
		}
	}

	// A referral can reveal a split even if the loop has ignored it, and the next attempt must use the new owners.
	if moved != nil {
		_ = c.router.meta.ObserveDescriptors(moved.Owners) // Invalid descriptors are ignored.
	}
}
