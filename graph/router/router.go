package router

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/calltrace"
	"github.com/lianadb/liana/graph/dictionary"
	"github.com/lianadb/liana/graph/watch"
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
	// IsStarting reports whether a local replica runs, but has not yet been up to date since it started.
	IsStarting(shard uint32) bool
	// LeaderOf returns the ID of the node that leads the shard, or "" if it is unknown.
	LeaderOf(shard uint32) string
	// LocalVertexState returns the state of a vertex in the local replica, which may be stale.
	LocalVertexState(v graph.Vertex) graph.VertexState
	// MarkDelay returns the time after which all nodes know of a new vertex job.
	MarkDelay() time.Duration
}

// Config configures a Router.
type Config struct {
	Local Local
	Self  string // ID of this node
	// Replicas returns the nodes that should have a voting replica of a shard.
	Replicas func(shard uint32) []string
	// ReadReplicas, if non-nil, returns the nodes that should have a non-voting replica of a shard.
	ReadReplicas func(shard uint32) []string
	// Zone, if non-nil, returns the zone of a node.
	Zone func(node string) string
	// Regions may be nil if the cluster never has regions.
	Regions Regions
	// IsDown, if non-nil, reports whether another node has been failing for some time. It must not block.
	IsDown func(node string) bool
	// Stopped, if non-nil, returns an error that matches graph.ErrShardStopped if all voters of a shard are known to
	// have failed. It must not block.
	Stopped func(shard uint32) error
	// Service returns a client for another node.
	Service func(node string) (Service, error)
	// Writable, if non-nil, is called before a write is routed. Its error rejects the write.
	Writable func() error
	// Timeout is how long a call looks for a leader. The default is LeaderTimeout.
	Timeout time.Duration
	// StateCheckTimeout is how long a write waits to learn whether its destination vertex is hidden
	// or being deleted. The default is 250 ms.
	StateCheckTimeout time.Duration
	// Dictionary configures the resolution of string IDs.
	Dictionary dictionary.Config
}

// Router serves requests for all shards of a cluster. It is safe for concurrent use.
type Router struct {
	cfg        Config
	meta       *graph.Metadata
	leaders    [graph.MaxShards]atomic.Pointer[string] // last known leader node of each shard
	hub        *watch.Hub
	dictionary *dictionary.Dictionary
	marks      markLeases
	rankings   [graph.MaxRankings]atomic.Pointer[cachedRanking] // by RankingDef.Index
	totals     atomic.Pointer[cachedTotals]
	started    time.Time // base of the monotonic times in choices and remotes

	leadsAll, servesAll, cutOff, haveQuorum recentAnswer

	choices      [graph.MaxShards]atomic.Pointer[replicaChoice]
	remotes      sync.Map // maps a node ID to its *remoteNode
	spread       int      // random, so that routers do not all start with the same replica
	hedges       hedgeBudget
	readCounters readCounters

	queues            [fastAttempts]batchQueue // by attempt
	preferLeaderQueue batchQueue               // for first attempts with ReadOptions.PreferLeader
	// These pools hold *lookupCall, *lookupBatch and *columnRequest.
	lookupCalls, lookupBatches, columnRequests sync.Pool

	admission routerAdmission
}

// New returns a router.
func New(cfg Config) *Router {
	cfg.Timeout = cmp.Or(cfg.Timeout, graph.LeaderTimeout)
	cfg.StateCheckTimeout = cmp.Or(cfg.StateCheckTimeout, stateCheckTimeout)
	if cfg.Stopped == nil {
		cfg.Stopped = func(uint32) error { return nil }
	}
	if cfg.Regions == nil {
		cfg.Regions = noRegions{}
	}

	r := &Router{
		cfg:       cfg,
		started:   time.Now(),
		marks:     markLeases{started: time.Now()},
		meta:      cfg.Local.Meta(),
		spread:    rand.IntN(1 << 16),
		admission: newRouterAdmission(),
	}
	r.dictionary = dictionary.New(cfg.Dictionary, r.meta, dictionaryStore{r})
	r.hub = watch.NewHub(cfg.Local.Context(), r.meta, r.ChangeRows, r.dictionary)
	return r
}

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

// Leads reports whether this node leads a shard.
func (r *Router) Leads(shard uint32) bool { return r.cfg.Local.IsLeader(shard) }

// recentAnswer remembers for a moment that all shards have a property, so that a call need not visit each of them.
// The answer only selects a route. The store still checks every shard that a call uses, and the call is routed again
// if that fails.
type recentAnswer struct {
	until atomic.Int64 // since Router.started
}

const recentAnswerTTL = 10 * time.Millisecond

// allShards reports whether has is true for all shards, or was so recently.
func (r *Router) allShards(recent *recentAnswer, has func(shard uint32) bool) bool {
	owners := r.meta.Owners()
	if len(owners) == 1 { // Asking is then cheaper than reading the clock.
		return has(owners[0].Shard)
	}

	now := time.Since(r.started)
	if int64(now) < recent.until.Load() {
		return true
	}
	for _, owner := range owners {
		if !has(owner.Shard) {
			return false
		}
	}
	recent.until.Store(int64(now + recentAnswerTTL))
	return true
}

// leadsAllShards reports whether every request can probably be served locally without routing.
func (r *Router) leadsAllShards() bool { return r.allShards(&r.leadsAll, r.cfg.Local.IsLeader) }

// ServesAllShards reports whether the first attempt of every local read should go to this node.
func (r *Router) ServesAllShards() bool { return r.allShards(&r.servesAll, r.ServesShard) }

// ServesShard reports whether a replica on this node can probably serve the reads of a shard.
func (r *Router) ServesShard(shard uint32) bool {
	return r.cfg.Local.IsLeader(shard) || r.cfg.Local.CanServeStale(shard)
}

// chooseNode returns the node to try for a shard. In the primary region, only the first attempt of a read
// prefers a local follower.
func (r *Router) chooseNode(id uint32, attempt int, kind requestKind) string {
	if r.cfg.Local.IsLeader(id) {
		return r.cfg.Self
	}
	if attempt == 0 && kind == kindLocalRead && r.cfg.Local.CanServeStale(id) {
		return r.cfg.Self
	}
	if kind == kindLocalRead && r.IsStandby() {
		if node := r.chooseInStandby(id, attempt); node != "" {
			return node
		}
	}

	if leader := r.knownLeader(id); leader != "" {
		return leader
	}
	nodes := r.cfg.Replicas(id)
	if len(nodes) == 0 {
		return r.cfg.Self
	}
	if kind == kindLocalRead && attempt >= fastAttempts {
		return nodes[(r.spread+attempt)%len(nodes)] // The read may need the only voter that is left.
	}
	if kind == kindLocalRead && attempt > 0 {
		// This attempt may accept old data, so it must not return to a voter that has just proved too stale.
		if node := r.chooseAmongBest(id, nodes, ""); node != "" {
			return node
		}
	}
	return nodes[rand.IntN(len(nodes))] // A fixed choice could always hit a stalled node.
}

// knownLeader returns the node that probably leads a shard that this node does not lead, or "".
func (r *Router) knownLeader(id uint32) string {
	if l := r.leaders[id].Load(); l != nil {
		return *l
	}

	// A local replica that names this node has won an election, but does not serve yet.
	if l := r.cfg.Local.LeaderOf(id); l != r.cfg.Self {
		return l
	}
	return ""
}

func (r *Router) service(node string) (Service, error) {
	if node == r.cfg.Self {
		return r.cfg.Local, nil
	}
	return r.cfg.Service(node)
}

// observeResponse updates the cached leader and slot owners from the result of a request.
func (r *Router) observeResponse(id uint32, node string, err error) {
	var moved *graph.MovedError
	if errors.As(err, &moved) {
		_ = r.meta.ObserveDescriptors(moved.Owners) // Invalid descriptors are ignored.
	}

	// An error that names no other leader clears the entry. The next attempt then follows the local replica or
	// picks a random voter, instead of returning to a node that may be dead.
	switch {
	case moved != nil && moved.Shard == id && moved.Leader != "" && moved.Leader != node:
		r.leaders[id].Store(&moved.Leader)
	case err != nil:
		r.leaders[id].Store(nil)
	case node != r.cfg.Self:
		if old := r.leaders[id].Load(); old == nil || *old != node {
			r.leaders[id].Store(&node)
		}
	}
}

// startSpan starts the trace step for a request to a node.
func (r *Router) startSpan(ctx context.Context, node string) (context.Context, calltrace.Step) {
	if node == r.cfg.Self {
		return calltrace.Start(ctx, "storage")
	}
	return calltrace.Start(ctx, node)
}

// Meta returns the cluster metadata.
func (r *Router) Meta() *graph.Metadata { return r.meta }
