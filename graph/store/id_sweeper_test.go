package store_test

import (
	"bytes"
	"fmt"
	"math/rand"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/backup"
)

const (
	sweptLogAge   = 7 * 24 * time.Hour
	sweepInterval = 12 * time.Hour
	// erasureDeadline is the time within which the guide promises the erasure of a string ID.
	erasureDeadline = 9 * 24 * time.Hour
)

// A sweptNode is a node whose users have string IDs, and whose clock advances only when the test says so.
type sweptNode struct {
	*storetest.Node
	t       *testing.T
	now     atomic.Int64 // in Unix microseconds
	backups uint64
}

func newSweptNode(t *testing.T) *sweptNode {
	schema, err := graph.ParseSchema([]byte(`
vertices:
  - name: user
    ids: string
    metrics:
      - {name: visits, periods: {step: 1d, keep: 90d}}
      - {name: likes_received, derived: {sum: like, over: published}, periods: {step: 1d, keep: 90d}}
  - {name: note}
edges:
  - {name: follow, from: user, to: user}
  - {name: like, from: user, to: note}
  - {name: published, from: user, to: note}
`))
	graphtest.Must(t, err)

	n := &sweptNode{t: t}
	n.now.Store(time.Now().UnixMicro())
	n.Node = storetest.NewNode(t, true, func(c *store.Config) {
		c.Schema = schema
		c.Shards = 2
		c.MaxStaleness = 10 * time.Millisecond
		c.Retention = graph.Retention{Age: sweptLogAge}
		c.Now = func() time.Time { return time.UnixMicro(n.now.Load()) }
	})

	n.Store.Meta().ObserveFeatureLevel(codec.StringIDErasureLevel)
	poll.Until(t, "the shards have the feature level", func() bool {
		return !slices.ContainsFunc(n.Store.Replicas.All(), func(r *replica.Replica) bool {
			return r.Views.Peek().FeatureLevel < codec.StringIDErasureLevel
		})
	})
	return n
}

// user returns the vertex of a string ID, as a node with an empty cache would for a write or a read.
func (n *sweptNode) user(text string, create bool) graph.Vertex {
	return graph.Vertex{Type: 1, ID: resolveUsers(n.t, n.Router().Dictionary(), create, text)[0]}
}

func (n *sweptNode) name(v graph.Vertex) string {
	texts, err := n.Router().Dictionary().Strings(n.t.Context(), []graph.Vertex{v})
	graphtest.Must(n.t, err)
	return texts[0]
}

func (n *sweptNode) row(v graph.Vertex) codec.StringIDRow {
	row, err := codec.ReadStringIDRow(n.WrittenState(), v)
	graphtest.Must(n.t, err)
	return row
}

// sweepAfter advances the clock, and waits until a sweep that is due by then has passed all slots.
func (n *sweptNode) sweepAfter(d time.Duration) {
	n.t.Helper()

	// An unused ID at the end of each shard shows when the sweep has arrived there.
	var last []graph.Vertex
	for _, shard := range n.Store.Meta().Owners() {
		id := graph.StringID{Type: 1, Text: fmt.Sprint("last at ", n.now.Load()), Hash: uint64(shard.Last) << 52}
		id.Hash |= uint64(n.now.Load()) << 16 & (1<<52 - 1)
		var internal [1]uint64
		graphtest.Must(n.t, n.Store.InternIDs(n.t.Context(), []graph.StringID{id}, internal[:]))
		last = append(last, graph.Vertex{Type: 1, ID: internal[0]})
	}
	n.WrittenState()

	n.now.Add(d.Microseconds())
	poll.Until(n.t, "all shards are swept", func() bool {
		n.now.Add(time.Second.Microseconds()) // A new leader waits for some minutes.
		return !slices.ContainsFunc(last, func(v graph.Vertex) bool { return n.row(v).IsInUse() })
	})
}

// backupContains reports whether any row of a new backup contains text. The backup must pass its verification.
func (n *sweptNode) backupContains(text string) (found bool) {
	n.backups++
	shards := takeBackup(n.Node, n.backups)
	verifiedArchive(n.t, shards)

	for _, s := range shards {
		for _, block := range s.blocks {
			graphtest.Must(n.t, backup.EachRow(block, func(key, value []byte) error {
				found = found || bytes.Contains(key, []byte(text)) || bytes.Contains(value, []byte(text))
				return nil
			}))
		}
	}
	return found
}

func TestStringIDOfDeletedVertexIsErased(t *testing.T) {
	t.Parallel()
	const login = "alice@example.com"
	n := newSweptNode(t)
	alice, bob, carol := n.user(login, true), n.user("bob", true), n.user("carol", true)
	n.Add(n.EdgeType("follow"), bob.ID, alice.ID, 0)
	n.Add(n.EdgeType("published"), alice.ID, 7, 0)
	n.Add(n.EdgeType("like"), bob.ID, 7, 0)
	visit := []graph.CounterEdit{{Counter: graph.CounterRef{Vertex: alice, Metric: 1}, Value: 3}}
	_, _, err := storetest.IncrBy(t.Context(), n.Store, visit, "")
	graphtest.Must(t, err)
	poll.Until(t, "the derived counter has the like", func() bool {
		return n.Counter(graph.CounterRef{Vertex: alice, Metric: 2}) == 1
	})

	startJob(n.Node, graph.VertexHide, carol) // A hidden vertex needs its ID, even without edges.
	startJob(n.Node, graph.VertexDelete, alice)
	waitForVertexState(t, n.Node, alice, graph.VertexActive)

	// The change log still mentions the vertex, so its readers need the ID.
	n.sweepAfter(sweepInterval)
	n.sweepAfter(sweptLogAge)
	if got := n.name(alice); got != login || !n.backupContains(login) {
		t.Fatalf("the vertex has the name %q while the change log may mention it, want %q", got, login)
	}

	n.Reopen()
	n.SplitRandomShard(rand.New(rand.NewSource(1)), 2)
	n.name(alice) // This caches the row.
	n.sweepAfter(erasureDeadline - sweptLogAge - 2*sweepInterval)
	if got := n.name(alice); got != "" || n.backupContains(login) {
		t.Fatalf("after the deadline, the vertex has the name %q, or a backup has its ID", got)
	}
	if !n.user(login, false).IsPlaceholder() {
		t.Error("a read still finds the erased ID")
	}
	if n.name(bob) != "bob" || n.name(carol) != "carol" {
		t.Errorf("the vertices with data have the names %q and %q", n.name(bob), n.name(carol))
	}

	// A node that has cached the ID can still send a request for the vertex.
	startJob(n.Node, graph.VertexHide, alice)
	n.Check()

	if again := n.user(login, true); again != alice || n.name(alice) != login {
		t.Errorf("a new write got the vertex %v with the name %q, want %v", again, n.name(again), alice)
	}
}

func TestWriteKeepsRetiredStringID(t *testing.T) {
	t.Parallel()
	n := newSweptNode(t)
	early, late, unused := n.user("early", true), n.user("late", true), n.user("unused", true)
	n.sweepAfter(sweepInterval)
	if got := n.user("early", false); got != early || !n.row(early).IsRetired() {
		t.Fatalf("a read found %v with the row %q, want %v with a retired ID", got, n.row(early), early)
	}

	// The first write has looked up its ID before the retirement. The second does so before the sweep that would
	// erase the ID, and arrives after it.
	n.Add(n.EdgeType("like"), early.ID, 7, 0)
	n.user("late", true)
	n.sweepAfter(erasureDeadline)
	n.Add(n.EdgeType("like"), late.ID, 7, 0)

	if !n.row(early).IsInUse() || n.name(late) != "late" || n.name(unused) != "" {
		t.Errorf("got the rows %q, %q and %q; want only the last to be erased",
			n.row(early), n.row(late), n.row(unused))
	}
	n.Check()
}
