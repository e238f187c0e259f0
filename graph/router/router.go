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
	Self  string // id of this node
	// Replicas returns the nodes that should have a replica of a shard.
	Replicas func(shard uint32) []string
	// Service returns the calls of another node.
	Service func(node string) (Service, error)
	// Writable, if non-nil, is called before a write is routed. Its error rejects the write.
	Writable func() error
	// Timeout is how long a call looks for a leader. The default is LeaderTimeout.
	Timeout time.Duration
}

// Router answers calls for all shards of a cluster: each by the node that leads its
// shard, reads also by a replica on this node. Batches are spread over the nodes. A
// call that found no leader is repeated, for up to Patience, where it is certain that
// nothing was changed (RULES B5). All methods may be called concurrently.
type Router struct {
	cfg     Config
	meta    *graph.Metadata
	leaders [graph.MaxShards]atomic.Pointer[string] // node that led a shard when last heard of
	feeds   *watch.Hub
	plain   [graph.MaxShards]atomic.Int64 // until when a shard is taken to have no hidden vertex; see suspects

	admission routerAdmission
}

// New returns a router.
func New(cfg Config) *Router {
	if cfg.Timeout == 0 {
		cfg.Timeout = graph.LeaderTimeout
	}
	r := &Router{cfg: cfg, meta: cfg.Local.Meta(), admission: newRouterAdmission()}
	r.feeds = watch.NewHub(cfg.Local.Context(), r.meta, r.ChangeRows)
	return r
}

// Pauses between attempts.
const (
	attemptFirst = 2 * time.Millisecond
	attemptLast  = 100 * time.Millisecond
)

// purpose says which replicas may answer.
type purpose uint8

const (
	toWrite purpose = iota
	toReadHere
	toReadLeader
)

func purposeOf(ro graph.ReadOptions) purpose {
	if ro.Level == graph.Linearizable {
		return toReadLeader
	}
	return toReadHere
}

// alone reports whether this node leads all shards: then nothing is routed.
func (r *Router) alone() bool {
	for _, c := range r.meta.Owners() {
		if !r.cfg.Local.IsLeader(c.Shard) {
			return false
		}
	}
	return true
}

// choose returns the node to ask for a shard. Only the first attempt of a read may
// be answered by a replica that follows.
func (r *Router) choose(id uint32, attempt int, p purpose) string {
	if r.cfg.Local.IsLeader(id) || attempt == 0 && p == toReadHere && r.cfg.Local.CanServeStale(id) {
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
	return nodes[rand.IntN(len(nodes))] // any: the first may be one that stands still
}

func (r *Router) service(node string) (Service, error) {
	if node == r.cfg.Self {
		return r.cfg.Local, nil
	}
	return r.cfg.Service(node)
}

// learn takes what the answer of a node says about the leader of a shard.
func (r *Router) learn(id uint32, node string, err error) {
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

// again reports whether a call that ended with err may be made anew: it is certain
// that it changed nothing, or it was a read.
func again(err error, p purpose) bool {
	if p == toWrite {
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

// readAttempt is how long one node may take over a read before another is asked: it
// may hang, or be cut off.
const readAttempt = 3 * time.Second

// errSlowRead: a node took longer than readAttempt.
var errSlowRead = fmt.Errorf("%w: no answer within %v", graph.ErrConnectionLost, readAttempt)

// attemptOf makes one attempt of a call.
func attemptOf(ctx context.Context, p purpose, call func(context.Context) error) error {
	if p == toWrite {
		return call(ctx)
	}
	short, cancel := context.WithTimeoutCause(ctx, readAttempt, errSlowRead)
	defer cancel()
	err := call(short)
	if err != nil && ctx.Err() == nil && short.Err() != nil {
		return errSlowRead
	}
	return err
}

// enter notes that a call goes to a node.
func (r *Router) enter(ctx context.Context, node string) (context.Context, calltrace.Step) {
	if node == r.cfg.Self {
		return calltrace.Start(ctx, "storage")
	}
	return calltrace.Start(ctx, node)
}

// one makes a call that concerns one shard.
func (r *Router) one(ctx context.Context, slot graph.Slot, p purpose, call func(context.Context, Service) error) error {
	permit, err := r.admit(ctx, p, 1)
	if err != nil {
		return err
	}
	defer permit.Release()
	begun := time.Now()
	for attempt := 0; ; attempt++ {
		id := r.meta.ShardOf(slot)
		node := r.choose(id, attempt, p)
		s, err := r.service(node)
		if err == nil {
			inner, step := r.enter(ctx, node)
			err = attemptOf(inner, p, func(ctx context.Context) error { return call(ctx, s) })
			step.End()
		}
		permit.Release() // Retries wait for a leader and must not hold capacity.
		if !again(err, p) {
			if p != toReadHere {
				r.learn(id, node, err)
			}
			r.catchUp(ctx, err)
			return err
		}
		r.learn(id, node, err)
		if !r.pause(ctx, begun, attempt) {
			return err
		}
	}
}

// catchUp has this node learn of a restore, where another refuses a token that is from before
// it, or a token comes that is from behind it: a gateway has no shard that would tell.
func (r *Router) catchUp(ctx context.Context, err error) {
	if errors.Is(err, graph.ErrOldTimeline) || errors.Is(err, graph.ErrNotFresh) {
		_ = r.LastChanges(ctx, []graph.Slot{0}, func(graph.Slot, uint64, uint64) {}) // the next refusal asks again
	}
}

// share is the part of a batch that one node is asked for.
type share struct {
	node   string
	pick   []int // indexes of the items
	shards []uint32
	token  string
	retry  []int // items to be asked for anew
	err    error
}

// batch spreads items over the nodes that lead their shards. call asks a node for
// the items of pick, and returns those that are to be asked for again. A call that
// fails as a whole where nothing was changed is made again as well. left are the items
// that found no leader in time, err says why; without left, an error ends the batch.
func (r *Router) batch(ctx context.Context, n int, p purpose, shardOf func(i int) uint32,
	call func(ctx context.Context, s Service, pick []int) (token string, retry []int, err error),
) (token string, left []int, err error) {
	permit, err := r.admit(ctx, p, n)
	if err != nil {
		return "", nil, err
	}
	defer permit.Release()
	left = make([]int, n)
	for i := range left {
		left[i] = i
	}
	var tokens []string
	begun := time.Now()
	for attempt := 0; ; attempt++ {
		shares := r.divide(left, attempt, p, shardOf)
		r.ask(ctx, shares, p, call)
		// Items that wait for a leader must not use up the capacity of the healthy shards.
		permit.Release()
		left, err = nil, nil
		for i := range shares {
			s := &shares[i]
			for _, id := range s.shards {
				r.learn(id, s.node, s.err)
			}
			switch {
			case again(s.err, p):
				left, err = append(left, s.pick...), s.err
			case s.err != nil:
				r.catchUp(ctx, s.err)
				return "", nil, s.err
			default:
				tokens = append(tokens, s.token)
				left = append(left, s.retry...)
				for _, i := range s.retry {
					r.leaders[shardOf(i)].Store(nil)
				}
			}
		}
		if len(left) == 0 || !r.pause(ctx, begun, attempt) {
			break
		}
		slices.Sort(left) // mutations of one source keep their order
	}
	token, bad := graph.MergeTokens(r.meta.Timeline(), tokens)
	if errors.Is(bad, graph.ErrOldTimeline) {
		// The caller's token is not at fault, and a part of a write may have been applied.
		bad = graph.ErrNotFresh
		if p == toWrite {
			bad = kv.ErrOutcomeUnknown
		}
		return "", nil, fmt.Errorf("a restore took effect during the request: %w", bad)
	}
	if bad != nil {
		return "", nil, bad
	}
	return token, left, err
}

// divide gives each item to a node.
func (r *Router) divide(items []int, attempt int, p purpose, shardOf func(i int) uint32) []share {
	var shares []share
	of := map[uint32]int{} // 1 + index of the share of a shard
	for _, i := range items {
		id := shardOf(i)
		if of[id] == 0 {
			node := r.choose(id, attempt, p)
			at := slices.IndexFunc(shares, func(s share) bool { return s.node == node })
			if at < 0 {
				at = len(shares)
				shares = append(shares, share{node: node})
			}
			shares[at].shards = append(shares[at].shards, id)
			of[id] = at + 1
		}
		s := &shares[of[id]-1]
		s.pick = append(s.pick, i)
	}
	return shares
}

func (r *Router) ask(ctx context.Context, shares []share, p purpose,
	call func(ctx context.Context, s Service, pick []int) (string, []int, error),
) {
	var wg sync.WaitGroup
	for i := range shares {
		s := &shares[i]
		do := func() {
			svc, err := r.service(s.node)
			if err != nil {
				s.err = err
				return
			}
			inner, step := r.enter(ctx, s.node)
			defer step.End()
			s.err = attemptOf(inner, p, func(ctx context.Context) (err error) {
				s.token, s.retry, err = call(ctx, svc, s.pick)
				return err
			})
		}
		if i == len(shares)-1 {
			do()
		} else {
			wg.Go(do)
		}
	}
	wg.Wait()
}

// pickOf returns the items that pick names.
func pickOf[T any](items []T, pick []int) []T {
	if len(pick) == len(items) {
		return items // in order: they are all
	}
	out := make([]T, len(pick))
	for i, j := range pick {
		out[i] = items[j]
	}
	return out
}

// Meta returns the cluster metadata of this node.
func (r *Router) Meta() *graph.Metadata { return r.meta }
