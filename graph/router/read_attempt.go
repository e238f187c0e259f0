package router

import (
	"context"
	"errors"
	"time"

	"github.com/lianadb/liana/graph"
)

// A readAttempt sends each unfinished item of a call to one node, and to a second one if that is slow.
// It sends the requests to other nodes first, reads this node's items meanwhile, and then handles
// responses until every item is settled.
//
// Only the caller's goroutine stores results, so a late response cannot overwrite them.
type readAttempt[I, R any] struct {
	call     *readCall[I, R]
	policy   readPolicy[I, R]
	remote   requestGroup[R]
	progress readProgress
}

// run reads the given items. It returns an error only if the whole call must fail. Otherwise,
// a.progress lists the items to retry.
func (a *readAttempt[I, R]) run(ctx context.Context, indexes []int) error {
	defer a.remote.close()

	c := a.call
	a.progress.init(len(c.items), len(indexes))

	var local *readRequest[R]
	for _, batch := range c.router.groupBy(indexes, c.slotAt, a.policy.chooseNode) {
		req := &readRequest[R]{nodeBatch: batch}

		// A batch treats this node like any other, so that a slow local replica delays only the calls that need it.
		if batch.node == c.router.cfg.Self && c.batch == nil {
			local = req
		} else {
			a.remote.add(req)
		}
	}

	// The remote requests leave first, so that their round trips overlap with the local read.
	ctx = a.remote.open(ctx)
	for _, req := range a.remote.requests {
		a.send(ctx, req)
	}

	// The caller would only wait, so it reads the local items itself and saves a goroutine.
	if local != nil {
		a.readLocally(ctx, local)
		if err := a.settle(local); err != nil {
			return err
		}
	}

	if a.progress.done() {
		return nil
	}
	return a.await(ctx)
}

// readLocally executes req on this node.
func (a *readAttempt[I, R]) readLocally(ctx context.Context, req *readRequest[R]) {
	c := a.call
	ctx, step := c.router.startSpan(ctx, req.node)
	defer step.End()

	// If Router.tryLocally has just failed, a second local read would probably fail in the same way.
	if a.policy.attempt == 0 && c.localErr != nil {
		req.err = c.localErr
	} else {
		c.execute(ctx, req, c.opts, selectItems(c.items, req.indexes))
	}
}

// send starts a request on another goroutine.
func (a *readAttempt[I, R]) send(ctx context.Context, req *readRequest[R]) {
	c := a.call
	req.remote = c.router.remoteNode(req.node)
	req.latency = &req.remote.singleLatency
	if c.batch != nil {
		req.latency = &req.remote.batchLatency
	}

	opts := a.policy.optionsFor(req)
	sendCtx := req.begin(ctx, c.router)
	a.remote.senders.Go(func() {
		c.execute(sendCtx, req, opts, selectItems(c.items, req.indexes))
		a.remote.done <- req
	})
}

// await handles responses until all items are settled. Every request ends by itself after readAttemptTimeout.
func (a *readAttempt[I, R]) await(ctx context.Context) error {
	// The timer fires only once, so a hedge is never hedged itself. Without a timer, the nil channel blocks forever.
	var slow <-chan time.Time
	if a.policy.mayHedge() {
		timer := time.NewTimer(a.remote.hedgeDelay())
		defer timer.Stop()
		slow = timer.C
	}

	for !a.progress.done() {
		hedgeNow := slow
		if len(a.remote.done) > 0 { // Do not hedge a request whose response is already here.
			hedgeNow = nil
		}

		select {
		case req := <-a.remote.done:
			if err := a.receive(req); err != nil {
				return err
			}
		case <-hedgeNow:
			for _, req := range a.remote.requests {
				a.hedge(ctx, req)
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}

	return nil
}

// hedge sends the items of a slow request to other replicas. The slow request keeps running, because its
// node may be the only one that satisfies the token.
func (a *readAttempt[I, R]) hedge(ctx context.Context, slow *readRequest[R]) {
	if !slow.inFlight {
		return
	}

	// The shards of one request may have their other replicas on different nodes, so its items are grouped again.
	r := a.call.router
	choose := func(shard uint32) string { return r.chooseHedge(shard, slow.node, !a.policy.triesFollowers()) }
	for _, batch := range r.groupBy(slow.indexes, a.call.slotAt, choose) {
		if batch.node == "" || a.remote.full() { // A split may have added shards.
			continue
		}

		// Without a budget, hedges would add to the load of a cluster that is slow because it is overloaded.
		if !r.hedges.spend(len(batch.indexes)) {
			r.readCounters.hedgesDenied.Add(1)
			continue
		}

		r.readCounters.hedged.Add(1)
		req := &readRequest[R]{nodeBatch: batch, hedgeOf: slow}
		a.remote.add(req)
		a.send(ctx, req)
	}
}

// receive handles the response of another node.
func (a *readAttempt[I, R]) receive(req *readRequest[R]) error {
	// Even a response that has lost the race shows how fast its node is, so the node is rated first.
	req.end()
	a.call.rateNode(req)
	if a.progress.allSettled(req.indexes) {
		return nil
	}

	// A hedge that does not win is ignored, even if it has failed, because the original request may still succeed.
	if req.hedgeOf != nil {
		if !a.policy.hedgeWins(req) {
			return nil
		}

		r := a.call.router
		r.readCounters.hedgesWon.Add(1)
		r.avoid(req.hedgeOf.remote)
	}

	return a.settle(req)
}

// settle stores the usable results of req, and leaves its other items to the next attempt.
func (a *readAttempt[I, R]) settle(req *readRequest[R]) error {
	c := a.call
	switch {
	case req.err == nil || graph.CanRetryRead(req.err):
		c.observe(req)
	case c.batch == nil: // In a batch, the error concerns only the calls that need req.
		return req.err
	}

	// A request and its hedges overlap, so another response may already have settled some of these items.
	for j, i := range req.indexes {
		switch {
		case a.progress.isSettled(i):
		case req.err != nil:
			a.progress.retryLater(i, req.err)
		case a.policy.accepts(req, j):
			a.progress.settle(i)
			c.results[i] = req.results[j]
		}
	}

	if errors.Is(req.err, graph.ErrNotFresh) {
		c.router.readCounters.behind.Add(1)
	}

	// The calls of a batch need not wait for its other nodes. They also build their own tokens, from the versions.
	if c.batch != nil {
		c.batch.advance(&a.progress)
	} else if req.err == nil {
		c.tokens = append(c.tokens, req.token)
	}
	return nil
}
