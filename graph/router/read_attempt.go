package router

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/calltrace"
)

var errBehindToken = fmt.Errorf("the replica has not reached the consistency token: %w", graph.ErrNotFresh)

// readRequest is the part of a read call that goes to one node. Its sender owns token, err, results and
// versions until it has passed the request to done.
type readRequest[R any] struct {
	nodeBatch
	results  []R
	versions []graph.ReadVersion // only of a merged request
	done     chan *readRequest[R]

	remote   *remoteNode     // nil for this node
	hedgeOf  *readRequest[R] // the slow request that this one duplicates, or nil
	merged   bool
	inFlight bool
	sent     time.Time
	step     calltrace.Step
}

func (req *readRequest[R]) latency() *meanLatency {
	if req.merged {
		return &req.remote.mergedLatency
	}
	return &req.remote.singleLatency
}

// A readAttempt sends each unfinished item of a call to one node, and to a second one if that is slow.
// Only the caller's goroutine stores results, so a late response cannot overwrite them.
type readAttempt[I, R any] struct {
	*readCall[I, R]
	number int // 0 for the first attempt

	requests  []*readRequest[R]    // to other nodes
	done      chan *readRequest[R] // has room for all requests, so that a sender never blocks
	settled   []bool               // for each item of the call, whether it is finished or in retry
	unsettled int
	retry     []int // items for the next attempt
	retryErr  error

	cancels []context.CancelFunc // of the requests that are not merged
	senders sync.WaitGroup       // their goroutines
}

// run reads the given items. It returns an error only if the whole call must fail.
func (a *readAttempt[I, R]) run(ctx context.Context, indexes []int) error {
	defer a.close()

	a.settled = make([]bool, len(a.items))
	a.unsettled = len(indexes)

	var local *readRequest[R]
	maxRequests := 0
	for _, batch := range a.router.groupBy(indexes, a.slotAt, a.chooseNode) {
		req := &readRequest[R]{nodeBatch: batch}
		if batch.node == a.router.cfg.Self {
			local = req
			continue
		}
		a.requests = append(a.requests, req)
		maxRequests += 1 + len(batch.shards) // The hedge for each shard may go to a different node.
	}

	if maxRequests > 0 {
		a.done = make(chan *readRequest[R], maxRequests)
	}
	for _, req := range a.requests {
		a.send(ctx, req)
	}

	if local != nil {
		a.readLocally(ctx, local)
		if err := a.settle(local); err != nil {
			return err
		}
	}

	if a.unsettled == 0 {
		return nil
	}
	return a.await(ctx)
}

// close abandons the requests in flight. It waits for those that refer to the caller's items and token.
func (a *readAttempt[I, R]) close() {
	for _, cancel := range a.cancels {
		cancel()
	}
	a.senders.Wait()
	for _, req := range a.requests {
		if req.inFlight {
			req.step.End()
		}
	}
}

// triesFollowers reports whether the attempt prefers the followers on other nodes to their leaders.
func (a *readAttempt[I, R]) triesFollowers() bool {
	return a.number == 0 && !a.needsLeader() && !a.opts.PreferLeader
}

func (a *readAttempt[I, R]) chooseNode(shard uint32) string {
	switch {
	case a.triesFollowers():
		return a.router.chooseReplica(shard)
	case a.needsLeader():
		return a.router.chooseNode(shard, a.number, kindLeaderRead)
	case a.triesReadReplicas(shard):
		if node := a.router.chooseReadReplica(shard, a.number == fastAttempts); node != "" {
			return node
		}
	}
	return a.router.chooseNode(shard, a.number, kindLocalRead)
}

// triesReadReplicas reports whether the attempt goes to a read replica, which may be the last copy that satisfies
// the token. Only AtLeastAsFresh allows a replica without a leader to respond. The voters get the fast attempts
// and every other later one, because they have the newer data.
func (a *readAttempt[I, R]) triesReadReplicas(shard uint32) bool {
	if a.opts.Level != graph.AtLeastAsFresh || a.number < fastAttempts || a.number%2 != 0 {
		return false
	}
	return !a.router.Leads(shard) && a.router.knownLeader(shard) == ""
}

// readLocally executes req on this node. If a replica is behind the token, readLocally reads what it can,
// so that the leader gets only the items of the slots that have changed.
func (a *readAttempt[I, R]) readLocally(ctx context.Context, req *readRequest[R]) {
	ctx, step := a.router.startSpan(ctx, req.node)
	defer step.End()

	items := selectItems(a.items, req.indexes)
	if a.number == 0 && a.localErr != nil {
		req.err = a.localErr
	} else {
		a.execute(ctx, req, a.opts, items)
	}

	if !errors.Is(req.err, graph.ErrNotFresh) || a.merge == nil || !a.triesFollowers() {
		return
	}

	a.observe(req)
	req.merged = true
	req.results = make([]R, len(items))
	req.versions = make([]graph.ReadVersion, len(items))
	req.err = runAttempt(ctx, kindLocalRead, func(ctx context.Context) error {
		return a.merge.send(ctx, a.router.cfg.Local, items, req.results, req.versions)
	})
}

// execute performs a request that is not merged.
func (c *readCall[I, R]) execute(ctx context.Context, req *readRequest[R], opts graph.ReadOptions, items []I) {
	req.results = make([]R, len(items))
	req.err = runAttempt(ctx, kindLocalRead, func(ctx context.Context) error {
		s, err := c.router.service(req.node)
		if err == nil {
			req.token, err = c.read(ctx, s, opts, items, req.results)
		}
		return err
	})
}

// send starts a request to another node.
func (a *readAttempt[I, R]) send(ctx context.Context, req *readRequest[R]) {
	req.remote = a.router.remoteNode(req.node)
	req.done = a.done
	bytes, ok := a.mergedBytes(req)
	if !ok || calltrace.IsSampled(ctx) { // A request can continue only one trace.
		a.sendAlone(ctx, req)
		return
	}
	a.begin(ctx, req, true)
	a.merge.merger(req.remote).add(req, a.items, bytes)
}

// mergedBytes returns the size of req in a merged request, and whether it may be merged.
func (a *readAttempt[I, R]) mergedBytes(req *readRequest[R]) (bytes int, ok bool) {
	if a.merge == nil || a.number >= fastAttempts {
		return 0, false
	}
	for _, i := range req.indexes {
		bytes += a.merge.bytes(&a.items[i])
		if bytes > maxPartBytes || a.awaitsInverse(i) {
			return 0, false
		}
	}
	return bytes, true
}

func (a *readAttempt[I, R]) begin(ctx context.Context, req *readRequest[R], merged bool) context.Context {
	req.merged = merged
	req.inFlight = true
	req.sent = time.Now()
	ctx, req.step = a.router.startSpan(ctx, req.node)
	return ctx
}

func (a *readAttempt[I, R]) sendAlone(ctx context.Context, req *readRequest[R]) {
	opts := a.opts
	if a.triesFollowers() || req.hedgeOf != nil {
		// This level honors the token too. Unlike AtLeastAsFresh, it makes a stale follower refuse the read.
		opts.Level = graph.MinimizeLatency
	}
	ctx, cancel := context.WithCancel(a.begin(ctx, req, false))
	a.cancels = append(a.cancels, cancel)
	a.senders.Go(func() {
		a.execute(ctx, req, opts, selectItems(a.items, req.indexes))
		req.done <- req
	})
}

// await handles responses until all items are settled. Every request ends by itself after readAttemptTimeout.
func (a *readAttempt[I, R]) await(ctx context.Context) error {
	var slow <-chan time.Time
	if a.number < fastAttempts && !a.needsLeader() {
		var delay time.Duration // The call is not late before its slowest node is.
		for _, req := range a.requests {
			delay = max(delay, req.latency().hedgeDelay())
		}
		timer := time.NewTimer(delay)
		defer timer.Stop()
		slow = timer.C
	}

	for a.unsettled > 0 {
		hedgeNow := slow
		if len(a.done) > 0 { // Do not hedge a request whose response is already here.
			hedgeNow = nil
		}

		select {
		case req := <-a.done:
			if err := a.receive(ctx, req); err != nil {
				return err
			}
		case <-hedgeNow:
			for _, req := range a.requests {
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

	r := a.router
	choose := func(shard uint32) string { return r.chooseHedge(shard, slow.node, !a.triesFollowers()) }
	for _, batch := range r.groupBy(slow.indexes, a.slotAt, choose) {
		if batch.node == "" || len(a.requests) == cap(a.done) { // A split may have added shards.
			continue
		}
		if !r.hedges.spend(len(batch.indexes)) {
			r.readCounters.hedgesDenied.Add(1)
			continue
		}

		r.readCounters.hedged.Add(1)
		req := &readRequest[R]{nodeBatch: batch, hedgeOf: slow}
		a.requests = append(a.requests, req)
		a.send(ctx, req)
	}
}

// receive handles the response of another node.
func (a *readAttempt[I, R]) receive(ctx context.Context, req *readRequest[R]) error {
	r := a.router
	req.inFlight = false
	req.step.End()

	behind := errors.Is(req.err, graph.ErrNotFresh)
	switch {
	case req.err == nil:
		req.latency().add(time.Since(req.sent))
		if req.hedgeOf == nil {
			r.hedges.earn(len(req.indexes))
		}
	case graph.CanRetryRead(req.err) && !behind && !a.needsLeader():
		r.avoid(req.remote)
	}

	if !slices.ContainsFunc(req.indexes, func(i int) bool { return !a.settled[i] }) {
		return nil
	}

	if req.hedgeOf != nil {
		if !a.hedgeWins(req) {
			return nil
		}
		r.readCounters.hedgesWon.Add(1)
		r.avoid(req.hedgeOf.remote)
	} else if a.mustRepeatAlone(req) {
		a.sendAlone(ctx, req)
		return nil
	}

	return a.settle(req)
}

// hedgeWins reports whether the attempt should stop waiting for the request that req duplicates. If a
// follower is slow and the next one is behind the token, it is time to ask the leader.
func (a *readAttempt[I, R]) hedgeWins(req *readRequest[R]) bool {
	if a.triesFollowers() {
		return req.err == nil || errors.Is(req.err, graph.ErrNotFresh)
	}
	return req.err == nil && a.allFresh(req)
}

// mustRepeatAlone reports whether the node of a merged request has to see this call by itself.
func (a *readAttempt[I, R]) mustRepeatAlone(req *readRequest[R]) bool {
	switch {
	case !req.merged:
		return false
	case req.err != nil:
		return !graph.CanRetryRead(req.err) // Another call may have caused the error.
	}
	// Given the token, the node can wait for it, reject it, or name the actual leader.
	return !a.triesFollowers() && !a.allFresh(req)
}

func (a *readAttempt[I, R]) allFresh(req *readRequest[R]) bool {
	for j, i := range req.indexes {
		if req.merged && !a.isFresh(i, req.versions[j]) {
			return false
		}
	}
	return true
}

// settle stores the usable results of req, and leaves its other items to the next attempt.
func (a *readAttempt[I, R]) settle(req *readRequest[R]) error {
	if req.err != nil && !graph.CanRetryRead(req.err) {
		return req.err
	}

	a.observe(req)
	token := req.token
	if req.merged {
		token = &graph.Token{Seen: make([]graph.SlotPosition, 0, min(len(req.indexes), graph.MaxTokenSlots))}
	}

	var failure error
	for j, i := range req.indexes {
		if a.settled[i] {
			continue
		}
		a.settled[i] = true
		a.unsettled--

		err := req.err
		if err == nil && req.merged && !a.isFresh(i, req.versions[j]) {
			err = errBehindToken
		}
		if err != nil {
			failure = err
			a.retry = append(a.retry, i)
			continue
		}

		a.results[i] = req.results[j]
		if req.merged && req.versions[j].Timeline != 0 {
			token.Timeline = req.versions[j].Timeline
			token.Observe(a.slots[i], req.versions[j].Changed)
		}
	}

	if req.err == nil {
		a.tokens = append(a.tokens, token)
	}
	if failure != nil {
		a.retryErr = failure
	}
	if errors.Is(failure, graph.ErrNotFresh) {
		a.router.readCounters.behind.Add(1)
	}
	return nil
}
