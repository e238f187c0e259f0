package router

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
)

// fastAttempts is the number of attempts that are merged and hedged: one on a follower and one on the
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
	read  func(context.Context, Service, graph.ReadOptions, []I, []R) (*graph.Token, error)
	merge *mergeRules[I, R] // nil if the call cannot be merged
	// localErr is set if the caller has already tried to read all items from the local replicas.
	localErr error

	slots  []graph.Slot   // of each item
	tokens []*graph.Token // of the finished items
}

// mergeRules describes a kind of read that can be merged. A merged request carries no requirement of any
// caller. Instead, its response has the version of each result, which the caller checks.
type mergeRules[I, R any] struct {
	merger func(*remoteNode) *merger[I, R]
	send   mergedSender[I, R]
	// bytes returns an upper bound on the encoded size of an item.
	bytes func(*I) int
	// required returns the position that an item needs in addition to the consistency token. It may be nil.
	required func(*I) graph.Position
}

// run stores the result of c.items[i] in c.results[i], and returns a consistency token.
func (c *readCall[I, R]) run(ctx context.Context) (*graph.Token, error) {
	r := c.router
	c.slots = make([]graph.Slot, len(c.items))
	for i := range c.items {
		c.slots[i] = c.slotOf(&c.items[i])
	}

	remaining := allIndexes(len(c.items))
	for retries := newRetrier(r.cfg.Timeout); len(remaining) > 0; {
		a := newReadAttempt(c, retries.attempt)
		if err := a.run(ctx, remaining); err != nil {
			return nil, err
		}

		remaining = a.progress.retry
		if len(remaining) == 0 {
			break
		}
		slices.Sort(remaining)

		if r.allDown(remaining, c.slotAt) {
			retries.attempt++ // The read tries the remaining copies without waiting for a leader.
			if retries.attempt >= downAttempts {
				return nil, graph.ErrShardDown
			}
			continue
		}
		if err := r.retryRead(ctx, &retries, a.progress.retryErr); err != nil {
			return nil, err
		}
	}

	return graph.MergeTokens(c.tokens...), nil
}

// execute performs a request that is not merged.
func (c *readCall[I, R]) execute(ctx context.Context, req *readRequest[R], opts graph.ReadOptions, items []I) {
	req.results = make([]R, len(items))
	req.err = runAttempt(ctx, kindLocalRead, func(ctx context.Context) error {
		s, err := c.router.readService(req.node)
		if err == nil {
			req.token, err = c.read(ctx, s, opts, items, req.results)
		}
		return err
	})
}

// executeVersioned performs req on this node in the form of a merged request, which carries no token
// and returns the version of each result.
func (c *readCall[I, R]) executeVersioned(ctx context.Context, req *readRequest[R], items []I) {
	req.merged = true
	req.results = make([]R, len(items))
	req.versions = make([]graph.ReadVersion, len(items))
	req.err = runAttempt(ctx, kindLocalRead, func(ctx context.Context) error {
		return c.merge.send(ctx, c.router.cfg.Local, items, req.results, req.versions)
	})
}

func (c *readCall[I, R]) slotAt(i int) graph.Slot { return c.slots[i] }

// needsLeader reports whether no follower can serve the call.
func (c *readCall[I, R]) needsLeader() bool {
	if c.opts.Level == graph.Linearizable {
		return true
	}
	return c.opts.Token != nil && c.opts.Token.Overflow
}

// awaitsInverse reports whether item i must wait for an inverse edge, which its version cannot confirm.
func (c *readCall[I, R]) awaitsInverse(i int) bool {
	return c.opts.Token.Requirement(c.slots[i], c.slots[i]).Pending
}

// isFresh reports whether the result of item i from a merged request is recent enough for this call.
func (c *readCall[I, R]) isFresh(i int, v graph.ReadVersion) bool {
	if c.merge.required != nil && v.Applied < c.merge.required(&c.items[i]) {
		return false
	}

	return c.opts.Token.Requirement(c.slots[i], c.slots[i]).MetAt(v.Applied)
}

// allFresh reports whether all results of a successful request are recent enough for this call.
func (c *readCall[I, R]) allFresh(req *readRequest[R]) bool {
	if !req.merged {
		return true // The node has checked the token.
	}
	for j, i := range req.indexes {
		if !c.isFresh(i, req.versions[j]) {
			return false
		}
	}
	return true
}

// rateNode records how another node has answered req. A success updates the node's mean latency and the
// hedge budget. A failure makes reads avoid the node, unless it was only behind or the call needs the leader.
func (c *readCall[I, R]) rateNode(req *readRequest[R]) {
	behind := errors.Is(req.err, graph.ErrNotFresh)
	switch {
	case req.err == nil:
		req.latency().add(time.Since(req.sent))
		if req.hedgeOf == nil {
			c.router.hedges.earn(len(req.indexes))
		}
	case graph.CanRetryRead(req.err) && !behind && !c.needsLeader():
		c.router.avoid(req.remote)
	}
}

// observe updates the cached leaders and slot owners from the result of a request.
func (c *readCall[I, R]) observe(req *readRequest[R]) {
	if req.err == nil && !c.needsLeader() {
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
	if moved != nil && len(moved.Owners) > 0 {
		_ = c.router.meta.ObserveDescriptors(moved.Owners) // Invalid descriptors are ignored.
	}
}
