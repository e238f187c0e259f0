package router

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/calltrace"
)

var errBehindToken = fmt.Errorf("the replica has not reached the consistency token: %w", graph.ErrNotFresh)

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

// newReadAttempt returns an attempt of a call. The first attempt has number 0.
func newReadAttempt[I, R any](call *readCall[I, R], number int) *readAttempt[I, R] {
	return &readAttempt[I, R]{
		call: call,
		policy: readPolicy[I, R]{
			call:      call,
			attempt:   number,
			isStandby: call.router.IsStandby(),
			isCutOff:  call.router.isCutOff(),
		},
	}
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
		if batch.node == c.router.cfg.Self {
			local = req
		} else {
			a.remote.add(req)
		}
	}

	a.remote.open()
	for _, req := range a.remote.requests {
		a.send(ctx, req)
	}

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

	items := selectItems(c.items, req.indexes)
	if a.policy.attempt == 0 && c.localErr != nil {
		req.err = c.localErr
	} else {
		c.execute(ctx, req, c.opts, items)
	}

	if a.policy.mustRepeatVersioned(req) {
		c.observe(req)
		c.executeVersioned(ctx, req, items)
	}
}

// send starts a request to another node. It merges the request with those of other calls if possible.
func (a *readAttempt[I, R]) send(ctx context.Context, req *readRequest[R]) {
	c := a.call
	req.remote = c.router.remoteNode(req.node)
	req.done = a.remote.done

	bytes, ok := a.policy.mergedBytes(req)
	if !ok || calltrace.IsSampled(ctx) { // A request can continue only one trace.
		a.sendAlone(ctx, req)
		return
	}

	req.begin(ctx, c.router, true /* merged */)
	c.merge.merger(req.remote).add(req, c.items, bytes)
}

// sendAlone starts a request that belongs only to this call.
func (a *readAttempt[I, R]) sendAlone(ctx context.Context, req *readRequest[R]) {
	c := a.call
	opts := a.policy.optionsFor(req)
	sendCtx := a.remote.withCancel(req.begin(ctx, c.router, false /* merged */))
	a.remote.senders.Go(func() {
		c.execute(sendCtx, req, opts, selectItems(c.items, req.indexes))
		req.done <- req
	})
}

// await handles responses until all items are settled. Every request ends by itself after readAttemptTimeout.
func (a *readAttempt[I, R]) await(ctx context.Context) error {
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
			if err := a.receive(ctx, req); err != nil {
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

	r := a.call.router
	choose := func(shard uint32) string { return r.chooseHedge(shard, slow.node, !a.policy.triesFollowers()) }
	for _, batch := range r.groupBy(slow.indexes, a.call.slotAt, choose) {
		if batch.node == "" || a.remote.full() { // A split may have added shards.
			continue
		}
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
func (a *readAttempt[I, R]) receive(ctx context.Context, req *readRequest[R]) error {
	req.end()
	a.call.rateNode(req)
	if a.progress.allSettled(req.indexes) {
		return nil
	}

	switch {
	case req.hedgeOf != nil:
		if !a.policy.hedgeWins(req) {
			return nil
		}
		r := a.call.router
		r.readCounters.hedgesWon.Add(1)
		r.avoid(req.hedgeOf.remote)
	case a.policy.mustRepeatAlone(req):
		a.sendAlone(ctx, req)
		return nil
	}

	return a.settle(req)
}

// settle stores the usable results of req, and leaves its other items to the next attempt.
func (a *readAttempt[I, R]) settle(req *readRequest[R]) error {
	if req.err != nil && !graph.CanRetryRead(req.err) {
		return req.err
	}

	c := a.call
	c.observe(req)

	// A merged response has no token, so one is built from the versions of the results that are used.
	token := req.token
	if req.merged {
		token = &graph.Token{Seen: make([]graph.SlotPosition, 0, min(len(req.indexes), graph.MaxTokenSlots))}
	}

	var failure error
	for j, i := range req.indexes {
		if a.progress.isSettled(i) {
			continue
		}

		err := req.err
		if err == nil && req.merged && !c.isFresh(i, req.versions[j]) {
			err = errBehindToken
		}
		if err != nil {
			failure = err
			a.progress.retryLater(i, err)
			continue
		}

		a.progress.settle(i)
		c.results[i] = req.results[j]
		if req.merged && req.versions[j].Changed != 0 {
			token.Observe(c.slots[i], req.versions[j].Changed)
		}
	}

	if req.err == nil {
		c.tokens = append(c.tokens, token)
	}
	if errors.Is(failure, graph.ErrNotFresh) {
		c.router.readCounters.behind.Add(1)
	}
	return nil
}
