// Package storetest runs stores and routers in process for tests. It uses only their public APIs.
// Helpers that return no error fail the test instead.
//
// The package imports store and router, and through them query and watch. Tests of those packages
// must therefore be in an external test package to use it.
package storetest

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/kvtest/polltest"
	"github.com/lianadb/liana/kv/pebblekv"
	"github.com/lianadb/liana/kv/pebblekv/pebbletest"
	"github.com/lianadb/liana/kv/shard"
)

var poll = polltest.Poller{Interval: 2 * time.Millisecond, Timeout: time.Minute}

// Node is a store together with its storage engines and Raft node. It can be closed and reopened.
type Node struct {
	T        testing.TB
	Dir      string
	StoreDir string // directory of the storage engines; the default is Dir
	InMemory bool
	Config   store.Config
	Clock    shard.Clock         // the default follows Config.Now
	Limits   shard.Limits        // zero fields select the defaults
	FS       *pebbletest.CrashFS // the default is the real file system

	// Open sets the following fields.
	State, Log kv.Store
	Raft       *shard.Node
	Store      *store.Store

	flushed atomic.Pointer[shard.Node] // atomic copy of the Raft field for Pebble's flush callback
}

// NewNode opens a node in memory or on Pebble, and closes it when the test ends. configure may be nil.
func NewNode(t testing.TB, inMemory bool, configure func(*store.Config)) *Node {
	t.Helper()
	n := &Node{
		T:        t,
		Dir:      t.TempDir(),
		InMemory: inMemory,
		Config:   store.Config{PageKey: graphtest.PageKey},
	}
	if configure != nil {
		configure(&n.Config)
	}
	n.Open()
	t.Cleanup(n.Close)
	return n
}

// Open opens the node and waits until it is ready.
func (n *Node) Open() {
	n.T.Helper()
	graphtest.Must(n.T, n.TryOpen())
	n.WaitReady()
}

// TryOpen opens the node. If the store fails to open, it closes everything and returns the error.
func (n *Node) TryOpen() error {
	n.T.Helper()
	n.OpenStores()

	var err error
	n.Raft, err = shard.OpenNode(shard.NodeConfig{
		State:      n.State,
		Log:        n.Log,
		StablePath: filepath.Join(n.Dir, "raft.db"),
		Heartbeat:  20 * time.Millisecond,
		Clock:      n.clock(),
		Limits:     n.Limits,
	})
	graphtest.Must(n.T, err)
	n.flushed.Store(n.Raft)

	cfg := n.Config
	cfg.Node = n.Raft
	cfg.Store = n.State
	if n.Store, err = store.Open(cfg); err != nil {
		n.Store = nil
		n.closeStores()
	}
	return err
}

// clock returns the clock of the Raft logs, or nil for the system clock. Request IDs do not expire on a
// clock that follows Config.Now.
func (n *Node) clock() shard.Clock {
	if n.Clock != nil || n.Config.Now == nil {
		return n.Clock
	}
	now := n.Config.Now
	return func() (time.Time, time.Duration) { return now(), 0 }
}

// OpenStores opens only the storage engines.
func (n *Node) OpenStores() {
	n.T.Helper()
	var err error
	if n.InMemory {
		if n.State == nil {
			n.State, n.Log = kvtest.NewMem(graph.Merger()), kvtest.NewMem(nil)
		}
	} else {
		n.State, err = pebblekv.Open(filepath.Join(n.storeDir(), "state"), pebblekv.Options{
			FS:            n.files(),
			Profile:       pebblekv.State,
			Merger:        graph.Merger(),
			CacheBytes:    int64(n.memTableBytes()),
			MemTableBytes: n.memTableBytes(),
			OnFlush: func() {
				if raft := n.flushed.Load(); raft != nil {
					raft.StateFlushed()
				}
			},
		})
		graphtest.Must(n.T, err)

		n.Log, err = pebblekv.Open(filepath.Join(n.storeDir(), "log"),
			pebblekv.Options{FS: n.files(), Profile: pebblekv.Log})
		graphtest.Must(n.T, err)
	}
}

// memTableBytes is small in tests, so that flushes and log truncation happen.
func (n *Node) memTableBytes() uint64 {
	if _, ok := n.T.(*testing.B); ok {
		return 32 << 20
	}
	return 1 << 20
}

func (n *Node) files() pebblekv.FS {
	if n.FS == nil {
		return nil
	}
	return n.FS.FS()
}

func (n *Node) storeDir() string {
	if n.StoreDir != "" {
		return n.StoreDir
	}
	return n.Dir
}

// WaitReady waits until all replicas serve requests, or accept the restore for which they were created.
func (n *Node) WaitReady() {
	n.T.Helper()
	poll.UntilSuccess(n.T, "the store is ready", func() error {
		isStarting := func(r *replica.Replica) bool { return !r.Views.IsLeader() || r.Views.Peek().Schema == nil }
		if n.Store.Meta().Schema().AwaitsRestore && !slices.ContainsFunc(n.Store.Replicas.All(), isStarting) {
			return nil
		}
		return n.Store.Ready()
	})
}

// Close closes the node if it is open. The data is kept.
func (n *Node) Close() {
	if n.Store == nil {
		return
	}
	n.Store.Close()
	n.Store = nil
	n.closeStores()
}

func (n *Node) closeStores() {
	n.flushed.Store(nil)
	graphtest.Must(n.T, n.Raft.Close())
	n.Raft = nil
	if !n.InMemory {
		graphtest.Must(n.T, n.State.Close())
		graphtest.Must(n.T, n.Log.Close())
	}
}

// Reopen restarts the node.
func (n *Node) Reopen() {
	n.Close()
	n.Open()
}

// Router returns a new router for a cluster that consists of this node.
func (n *Node) Router() *router.Router {
	self := n.Raft.ID()
	return router.New(router.Config{
		Local:    n.Store,
		Self:     self,
		Timeout:  time.Minute,
		Replicas: func(uint32) []string { return []string{self} },
		Service: func(node string) (router.Service, error) {
			return nil, fmt.Errorf("node %s: %w", node, graph.ErrUnreachable)
		},
	})
}

// Check runs a consistency check and fails the test if it finds a problem.
func (n *Node) Check() check.Report {
	n.T.Helper()
	r, err := n.Store.Checker.Check(context.Background(), nil)
	graphtest.Must(n.T, err)
	for _, s := range n.Store.Replicas.Status() {
		if s.InverseMismatches > 0 {
			n.T.Fatalf("shard %d: %d delivered records did not match their inverse lists", s.ID, s.InverseMismatches)
		}
	}
	if r.Faults > 0 || r.Skipped > 0 {
		n.T.Fatalf("check: %d faults, %d skipped: %q", r.Faults, r.Skipped, r.Findings)
	}
	return r
}

// WrittenState writes the applied changes of all replicas to n.State and returns it.
func (n *Node) WrittenState() kv.Store {
	n.T.Helper()
	for _, r := range n.Store.Replicas.All() {
		// Unlike AcquireFlushed, Flush also waits for a batch that is being written in the background.
		graphtest.Must(n.T, r.Group().Flush(func() {}))
	}
	return n.State
}

// SplitRandomShard splits a random shard at a random slot, and waits until the child has a leader.
func (n *Node) SplitRandomShard(rng *rand.Rand, child uint32) {
	n.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	for {
		o := n.Store.Meta().Owners()
		c := o[rng.Intn(len(o))]
		if c.First == c.Last {
			continue
		}

		at := c.First + 1 + graph.Slot(rng.Intn(int(c.Last-c.First)))
		graphtest.Must(n.T, n.Store.Replicas.Split(ctx, c.Shard, child, at))

		// Store.Ready ignores new shards, because a split must not take a node out of service.
		poll.Until(n.T, "the new shard has a leader", func() bool { return n.Store.IsLeader(child) })
		return
	}
}

// EdgeType returns the ID of the named edge type.
func (n *Node) EdgeType(name string) graph.EdgeType {
	def, ok := n.Store.Meta().Schema().EdgeType(name)
	if !ok {
		n.T.Fatalf("no edge type %s", name)
	}
	return def.ID
}

// Mutate applies one batch and waits for its inverse edges.
func (n *Node) Mutate(ms ...graph.Mutation) []graph.MutationResult {
	n.T.Helper()
	res, _, err := n.Store.Mutate(context.Background(), ms, graph.WaitBoth)
	graphtest.Must(n.T, err)

	var rejected []int
	var again []graph.Mutation
	for i, r := range res {
		if r.Outcome == graph.Failed && errors.Is(r.Err, shard.ErrBusy) {
			rejected = append(rejected, i)
			again = append(again, ms[i])
		} else {
			graphtest.Must(n.T, r.Err)
		}
	}

	// On a busy machine, a shard can reject the end of a large batch. A client would send it again.
	if len(again) > 0 {
		n.T.Logf("sending %d rejected mutations again", len(again))
		time.Sleep(10 * time.Millisecond)
		for i, r := range n.Mutate(again...) {
			res[rejected[i]] = r
		}
	}

	return res
}

// MutateAll applies any number of mutations in batches.
func (n *Node) MutateAll(ms []graph.Mutation) {
	n.T.Helper()
	for batch := range slices.Chunk(ms, graph.MaxBatch) {
		n.Mutate(batch...)
	}
}

// Add adds an edge and reports whether it is new.
func (n *Node) Add(t graph.EdgeType, src, dst uint64, time int64) bool {
	n.T.Helper()
	return n.Mutate(graph.Mutation{Op: graph.OpAdd, Type: t, Src: src, Dst: dst, Time: time})[0].Changed
}

// Delete deletes an edge and reports whether it existed.
func (n *Node) Delete(t graph.EdgeType, src, dst uint64) bool {
	n.T.Helper()
	return n.Mutate(graph.Mutation{Op: graph.OpDelete, Type: t, Src: src, Dst: dst})[0].Changed
}

// Has reports whether an edge exists.
func (n *Node) Has(t graph.EdgeType, src, dst uint64) bool {
	n.T.Helper()
	var out [1]bool
	_, err := HasEdges(context.Background(), n.Store, graph.ReadOptions{}, t, []uint64{src}, []uint64{dst}, out[:])
	graphtest.Must(n.T, err)
	return out[0]
}

// Count returns the number of edges of a list in a time window.
func (n *Node) Count(l graph.ListKey, win graph.Window) uint64 {
	n.T.Helper()
	var out [1]graph.LookupResult
	_, err := n.Store.Lookup(context.Background(), graph.ReadOptions{},
		[]graph.Lookup{{Kind: graph.LookupCount, List: l}}, win, out[:])
	graphtest.Must(n.T, err)
	return uint64(out[0].Value)
}

// List reads all pages of a query.
func (n *Node) List(q graph.ListQuery) []edgelist.Edge {
	n.T.Helper()
	var all []edgelist.Edge
	for calls := 0; ; calls++ {
		p, err := n.Store.ListEdges(context.Background(), graph.ReadOptions{}, q)
		graphtest.Must(n.T, err)
		all = append(all, p.Edges...)
		if p.Next == "" {
			return all
		}
		if calls > 1_000_000 {
			n.T.Fatal("pagination does not end")
		}
		q.PageToken = p.Next
		q.Skip = 0
	}
}

// Counter returns the value of a counter.
func (n *Node) Counter(c graph.CounterRef) int64 {
	n.T.Helper()
	v, _, err := GetCounters(context.Background(), n.Store, graph.ReadOptions{}, []graph.CounterRef{c})
	graphtest.Must(n.T, err)
	return v[0].Value
}
