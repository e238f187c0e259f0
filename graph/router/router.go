package router

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/calltrace"
	"github.com/lianadb/liana/graph/watch"
	"github.com/lianadb/liana/kv"
)

// Local is the store of this node. It may have no replicas.
type Local interface {
	Service
	// Meta returns the cluster metadata, which the router shares with the store.
	Meta() *graph.Metadata
	// Context returns a context that is canceled when the store closes.
	Context() context.Context
	// IsLeader reports whether this node leads the shard.
	IsLeader(shard uint32) bool
	// CanServeStale reports whether a local replica is fresh enough for MinimizeLatency reads.
	CanServeStale(shard uint32) bool
	// LeaderOf returns the ID of the node that leads the shard, or "" if it is unknown.
	LeaderOf(shard uint32) string
	// HasVertexMarks reports whether a local replica has a vertex that is hidden or has a running job.
	HasVertexMarks() bool
	// LocalVertexState returns the state of a vertex in the local replica, which may be stale.
	LocalVertexState(v graph.Vertex) graph.VertexState
}

// Config configures a Router.
type Config struct {
	Local Local
	Self  string // ID of this node
	// Replicas returns the nodes that should have a replica of a shard.
	Replicas func(shard uint32) []string
	// Service returns a client for another node.
	Service func(node string) (Service, error)
	// Writable, if non-nil, is called before a write is routed. Its error rejects the write.
	Writable func() error
	// Timeout is how long a call looks for a leader. The default is LeaderTimeout.
	Timeout time.Duration
}

// Router serves requests for all shards of a cluster. It is safe for concurrent use.
type Router struct {
	cfg          Config
	meta         *graph.Metadata
	leaders      [graph.MaxShards]atomic.Pointer[string] // last known leader node of each shard
	hub          *watch.Hub
	noMarksUntil [graph.MaxShards]atomic.Int64 // Unix nanoseconds; see shouldCheckShard

	admission routerAdmission
}

// New returns a router.
func New(cfg Config) *Router {
	if cfg.Timeout == 0 {
		cfg.Timeout = graph.LeaderTimeout
	}
	r := &Router{cfg: cfg, meta: cfg.Local.Meta(), admission: newRouterAdmission()}
	r.hub = watch.NewHub(cfg.Local.Context(), r.meta, r.ChangeRows)
	return r
}

// Pauses between attempts.
const (
	attemptFirst = 2 * time.Millisecond
	attemptLast  = 100 * time.Millisecond
)

// requestKind determines which replicas may serve a request and which errors are retried.
type requestKind uint8

const (
	kindWrite requestKind = iota
	kindLocalRead
	kindLeaderRead
)

func readKind(ro graph.ReadOptions) requestKind {
	if ro.Level == graph.Linearizable {
		return kindLeaderRead
	}
	return kindLocalRead
}

// leadsAllShards reports whether every request can be served locally without routing.
func (r *Router) leadsAllShards() bool {
	for _, c := range r.meta.Owners() {
		if !r.cfg.Local.IsLeader(c.Shard) {
			return false
		}
	}
	return true
}

// chooseNode returns the node to try for a shard. Only the first attempt of a read prefers a local
// follower.
func (r *Router) chooseNode(id uint32, attempt int, kind requestKind) string {
	if r.cfg.Local.IsLeader(id) || attempt == 0 && kind == kindLocalRead && r.cfg.Local.CanServeStale(id) {
		return r.cfg.Self
	}
	if l := r.leaders[id].Load(); l != nil {
		return *l
	}
	if l := r.cfg.Local.LeaderOf(id); l != "" && l != r.cfg.Self {
		return l
	}
	nodes := r.cfg.Replicas(id)
	if len(nodes) == 0 {
		return r.cfg.Self
	}
	return nodes[rand.IntN(len(nodes))] // A fixed choice could always hit a stalled node.
}

func (r *Router) service(node string) (Service, error) {
	if node == r.cfg.Self {
		return r.cfg.Local, nil
	}
	return r.cfg.Service(node)
}

// observeResponse updates the cached leader and slot owners from the result of a request.
func (r *Router) observeResponse(id uint32, node string, err error) {
	r.heed(err)
	var moved *graph.MovedError
	switch {
	case errors.As(err, &moved) && moved.Shard == id && moved.Leader != "" && moved.Leader != node:
		r.leaders[id].Store(&moved.Leader)
	case err != nil:
		r.leaders[id].Store(nil)
	case node != r.cfg.Self:
		if old := r.leaders[id].Load(); old == nil || *old != node {
			r.leaders[id].Store(&node)
		}
	}
}

// heed takes what an error says about the owners of slots.
func (r *Router) heed(err error) {
	var moved *graph.MovedError
	if errors.As(err, &moved) && len(moved.Owners) > 0 {
		_ = r.meta.ObserveDescriptors(moved.Owners) // of another version of the program, at worst
	}
}

// canRetry reports whether a failed request is safe to repeat and may succeed on another node.
func canRetry(err error, kind requestKind) bool {
	if kind == kindWrite {
		return graph.CanRetryWrite(err)
	}
	return graph.CanRetryRead(err)
}

// pause waits before the next attempt and reports whether there is time for one. The first attempt
// is always retried, because it may have spent all the time on a former leader.
func (r *Router) pause(ctx context.Context, begun time.Time, attempt int) bool {
	d := min(attemptFirst<<min(attempt, 10), attemptLast)
	if attempt > 0 && time.Since(begun) > r.cfg.Timeout {
		return false
	}
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// readAttemptTimeout limits a read on one node, which may be stalled or partitioned.
const readAttemptTimeout = 3 * time.Second

var errSlowRead = fmt.Errorf("%w: no response within %v", graph.ErrConnectionLost, readAttemptTimeout)

// runAttempt makes one attempt of a call.
func runAttempt(ctx context.Context, kind requestKind, call func(context.Context) error) error {
	if kind == kindWrite {
		return call(ctx)
	}
	limited, cancel := context.WithTimeoutCause(ctx, readAttemptTimeout, errSlowRead)
	defer cancel()
	err := call(limited)
	if err != nil && ctx.Err() == nil && limited.Err() != nil {
		return errSlowRead
	}
	return err
}

// startSpan starts the trace step for a request to a node.
func (r *Router) startSpan(ctx context.Context, node string) (context.Context, calltrace.Step) {
	if node == r.cfg.Self {
		return calltrace.Start(ctx, "storage")
	}
	return calltrace.Start(ctx, node)
}

// routeOne sends a request to the shard that owns slot and retries it as needed.
func (r *Router) routeOne(ctx context.Context, slot graph.Slot, kind requestKind, call func(context.Context, Service) error) error {
	permit, err := r.admit(ctx, kind, 1)
	if err != nil {
		return err
	}
	defer permit.Release()
	begun := time.Now()
	for attempt := 0; ; attempt++ {
		id := r.meta.ShardOf(slot)
		node := r.chooseNode(id, attempt, kind)
		s, err := r.service(node)
		if err == nil {
			inner, step := r.startSpan(ctx, node)
			err = runAttempt(inner, kind, func(ctx context.Context) error { return call(ctx, s) })
			step.End()
		}
		permit.Release() // Retries wait for a leader and must not hold capacity.
		if !canRetry(err, kind) {
			if kind != kindLocalRead {
				r.observeResponse(id, node, err)
			}
			r.refreshTimeline(ctx, err)
			return err
		}
		r.observeResponse(id, node, err)
		if !r.pause(ctx, begun, attempt) {
			return err
		}
	}
}

// refreshTimeline fetches the current timeline if err suggests that this node has missed a restore.
// A gateway has no replica from which it would learn of one.
func (r *Router) refreshTimeline(ctx context.Context, err error) {
	if errors.Is(err, graph.ErrOldTimeline) || errors.Is(err, graph.ErrNotFresh) {
		_ = r.LastChanges(ctx, []graph.Slot{0}, func(graph.Slot, uint64, uint64) {}) // The next rejected token tries again.
	}
}

// nodeBatch is the part of a batch that is sent to one node.
type nodeBatch struct {
	node    string
	indexes []int // indexes of the items in the whole batch
	shards  []uint32
	token   string
	retry   []int // indexes of the items to send again
	err     error
}

// routeBatch groups n items by node, sends the groups concurrently and retries as needed. It
// returns the merged consistency token. If retries run out, remaining lists the unfinished items,
// and err is set if a whole group failed in the last attempt. An error without remaining items
// fails the whole batch.
func (r *Router) routeBatch(ctx context.Context, n int, kind requestKind, shardOf func(i int) uint32,
	call func(ctx context.Context, s Service, indexes []int) (token string, retry []int, err error),
) (token string, remaining []int, err error) {
	permit, err := r.admit(ctx, kind, n)
	if err != nil {
		return "", nil, err
	}
	defer permit.Release()
	remaining = make([]int, n)
	for i := range remaining {
		remaining[i] = i
	}
	var tokens []string
	begun := time.Now()
	for attempt := 0; ; attempt++ {
		batches := r.groupByNode(remaining, attempt, kind, shardOf)
		r.sendAll(ctx, batches, kind, call)
		// Items that wait for a leader must not use up the capacity of the healthy shards.
		permit.Release()
		remaining, err = nil, nil
		for i := range batches {
			s := &batches[i]
			for _, id := range s.shards {
				r.observeResponse(id, s.node, s.err)
			}
			switch {
			case canRetry(s.err, kind):
				remaining, err = append(remaining, s.indexes...), s.err
			case s.err != nil:
				r.refreshTimeline(ctx, s.err)
				return "", nil, s.err
			default:
				tokens = append(tokens, s.token)
				remaining = append(remaining, s.retry...)
				for _, i := range s.retry {
					r.leaders[shardOf(i)].Store(nil)
				}
			}
		}
		if len(remaining) == 0 || !r.pause(ctx, begun, attempt) {
			break
		}
		slices.Sort(remaining) // Mutations of one source must keep their order.
	}
	token, mergeErr := graph.MergeTokens(r.meta.Timeline(), tokens)
	if errors.Is(mergeErr, graph.ErrOldTimeline) {
		// The caller's token is not at fault, and a part of a write may have been applied.
		mergeErr = graph.ErrNotFresh
		if kind == kindWrite {
			mergeErr = kv.ErrOutcomeUnknown
		}
		return "", nil, fmt.Errorf("a restore took effect during the request: %w", mergeErr)
	}
	if mergeErr != nil {
		return "", nil, mergeErr
	}
	return token, remaining, err
}

func (r *Router) groupByNode(items []int, attempt int, kind requestKind, shardOf func(i int) uint32) []nodeBatch {
	var batches []nodeBatch
	batchOf := map[uint32]int{} // by shard, the index in batches plus one
	for _, i := range items {
		id := shardOf(i)
		if batchOf[id] == 0 {
			node := r.chooseNode(id, attempt, kind)
			at := slices.IndexFunc(batches, func(s nodeBatch) bool { return s.node == node })
			if at < 0 {
				at = len(batches)
				batches = append(batches, nodeBatch{node: node})
			}
			batches[at].shards = append(batches[at].shards, id)
			batchOf[id] = at + 1
		}
		s := &batches[batchOf[id]-1]
		s.indexes = append(s.indexes, i)
	}
	return batches
}

func (r *Router) sendAll(ctx context.Context, batches []nodeBatch, kind requestKind,
	call func(ctx context.Context, s Service, indexes []int) (string, []int, error),
) {
	var wg sync.WaitGroup
	for i := range batches {
		s := &batches[i]
		do := func() {
			svc, err := r.service(s.node)
			if err != nil {
				s.err = err
				return
			}
			inner, step := r.startSpan(ctx, s.node)
			defer step.End()
			s.err = runAttempt(inner, kind, func(ctx context.Context) (err error) {
				s.token, s.retry, err = call(ctx, svc, s.indexes)
				return err
			})
		}
		if i == len(batches)-1 {
			do()
		} else {
			wg.Go(do)
		}
	}
	wg.Wait()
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

// Meta returns the cluster metadata of this node.
func (r *Router) Meta() *graph.Metadata { return r.meta }
