package router_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/kv/wait"
	"github.com/lianadb/liana/proto/clocktest"
)

const (
	dividedShards = 4
	// A follower of a dividedCluster is one change behind its leader.
	followerPosition, leaderPosition = 10, 11

	declaredLabelsType, freeLabelsType = 1, 2
	panickingNote                      = invalidNote + 1
)

const dividedSchema = `
vertices: [{name: user, id: 1}, {name: note, id: 2}]
edges:
  - {name: reaction, id: 1, from: user, to: note, labels: many, allowed_labels: [heart, fire]}
  - {name: tag, id: 2, from: user, to: note, labels: many}
`

// dividedCluster is a router whose shards have separate nodes. The router's own node follows shard 0.
type dividedCluster struct {
	*router.Router
	// These describe all replicas of each shard. They must be set before the first read.
	delay [dividedShards]time.Duration
	dead  [dividedShards]bool

	requests, columns, rows atomic.Int64
}

// dividedNode answers a row with its description, the node's position and the time at which it got the request.
type dividedNode struct {
	gateway
	cluster  *dividedCluster
	shard    uint32
	position graph.Position
}

func (n *dividedNode) CanServeStale(shard uint32) bool { return shard == n.shard }
func (n *dividedNode) LeaderOf(shard uint32) string    { return fmt.Sprint(shard, "leader") }

func describeRow(q graph.Lookup) string { return fmt.Sprint(q) }

func lastChangeOf(slot graph.Slot) graph.Position { return graph.Position(1 + slot%followerPosition) }

func (n *dividedNode) Lookup(
	ctx context.Context, ro graph.ReadOptions, qs []graph.Lookup, _ graph.Window, results []graph.LookupResult,
) (*graph.Token, error) {
	c := n.cluster
	c.requests.Add(1)
	c.columns.Add(int64(len(qs)))
	c.rows.Add(int64(len(results)))

	arrival := time.Now().UnixNano()
	if c.dead[n.shard] {
		return nil, graph.ErrUnreachable
	}
	if err := wait.Sleep(ctx, c.delay[n.shard]); err != nil {
		return nil, err
	}

	token := new(graph.Token)
	for i, q := range graph.SplitRows(qs) {
		slot := q.Slot()
		switch {
		case n.meta.ShardOf(slot) != n.shard:
			return nil, errors.New("the row belongs to another shard")
		case q.List.Vertex.ID == invalidNote:
			return nil, graph.ErrInvalid
		case q.List.Vertex.ID == panickingNote && ro.Token == nil:
			panic("injected")
		case ro.Token != nil && ro.Token.Position(slot) > n.position:
			return nil, graph.ErrNotFresh
		}

		results[i] = graph.LookupResult{Value: int64(n.position), Time: arrival, Props: []byte(describeRow(q))}
		token.Observe(slot, lastChangeOf(slot))
	}
	return token, nil
}

func (n *dividedNode) LookupVersioned(
	ctx context.Context, qs []graph.Lookup, slots []graph.Slot,
	results []graph.LookupResult, versions []graph.ReadVersion,
) error {
	for i, slot := range slots {
		versions[i] = graph.ReadVersion{Applied: n.position, Changed: lastChangeOf(slot)}
	}
	_, err := n.Lookup(ctx, graph.ReadOptions{}, qs, graph.AllTime(), results)
	return err
}

func withDividedCluster(t *testing.T, test func(*testing.T, *dividedCluster)) {
	schema, err := graph.ParseSchema([]byte(dividedSchema))
	if err != nil {
		t.Fatal(err)
	}

	clocktest.Run(t, func(t *testing.T) {
		c := new(dividedCluster)
		g := gateway{meta: graph.NewMetadata(graph.InitialOwners(dividedShards), nil, time.Now)}
		g.meta.ObserveSchema(schema)
		replicas := func(shard uint32) []string {
			return []string{fmt.Sprint(shard, "leader"), fmt.Sprint(shard, "a"), fmt.Sprint(shard, "b")}
		}

		nodes := map[string]*dividedNode{}
		for shard := range uint32(dividedShards) {
			c.delay[shard] = time.Millisecond
			for _, id := range replicas(shard) {
				nodes[id] = &dividedNode{gateway: g, cluster: c, shard: shard, position: followerPosition}
			}
			nodes[replicas(shard)[0]].position = leaderPosition
		}

		c.Router = router.New(router.Config{
			Local:    nodes["0a"],
			Self:     "0a",
			Replicas: replicas,
			Service:  func(node string) (router.Service, error) { return nodes[node], nil },
		})
		defer time.Sleep(time.Minute) // Let the abandoned requests end.
		test(t, c)
	})
}

// modelPage is one call of Lookup.
type modelPage struct {
	lookups []graph.Lookup
	opts    graph.ReadOptions
	window  graph.Window
	timeout time.Duration
}

func newModelPage(lookups ...graph.Lookup) modelPage {
	return modelPage{lookups: lookups, window: graph.AllTime(), timeout: 2 * time.Second}
}

// randomColumn draws from few values, so that pages have equal and nearly equal columns.
func randomColumn(rng *rand.Rand, ids []uint64) graph.Lookup {
	q := graph.Lookup{Kind: graph.LookupKind(1 + rng.IntN(6)), IDs: ids}
	q.List = graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: rng.Uint64N(8)}, Type: declaredLabelsType}

	switch rng.IntN(16) {
	case 0:
		q.List.Vertex.Type = 1
	case 1:
		q.List.Type = freeLabelsType
	case 2:
		q.List.Dir = graph.In
	case 3:
		q.Limit = 3
	case 4:
		q.Metric = 1
	case 5:
		q.AllVariants = true
	case 6, 7:
		q.Key = fmt.Sprint("key", rng.IntN(3))
	}
	return q
}

func randomPage(rng *rand.Rand) modelPage {
	p := newModelPage()
	for range 1 + rng.IntN(2) {
		ids := make([]uint64, 1+rng.IntN(4))
		for i := range ids {
			ids[i] = rng.Uint64N(12)
		}
		if rng.IntN(100) == 0 {
			ids[0] = invalidNote
		}
		for range 1 + rng.IntN(3) {
			p.lookups = append(p.lookups, randomColumn(rng, ids))
		}
	}

	rows := graph.SplitRows(p.lookups)
	if rng.IntN(3) == 0 {
		p.opts.Token = new(graph.Token)
		p.opts.Token.Observe(rows[rng.IntN(len(rows))].Slot(), followerPosition+graph.Position(rng.IntN(2)))
	}

	switch rng.IntN(12) {
	case 0:
		p.lookups = rows
	case 1:
		p.window = graph.Window{Since: 1, Until: 2}
	case 2:
		p.opts.PreferLeader = true
	case 3:
		p.timeout = time.Duration(1+rng.IntN(3000)) * time.Microsecond
	case 4:
		p.timeout = time.Duration(1+rng.IntN(100)) * time.Millisecond
	}
	return p
}

// check reads a page, and compares the outcome with what its own rows, token and deadline allow.
func (c *dividedCluster) check(t *testing.T, p modelPage) {
	rows := slices.Clone(graph.SplitRows(p.lookups))
	var slowest time.Duration
	var dead, invalid bool
	for _, q := range rows {
		shard := c.Meta().ShardOf(q.Slot())
		slowest = max(slowest, c.delay[shard])
		dead = dead || c.dead[shard]
		invalid = invalid || q.List.Vertex.ID == invalidNote
	}

	ctx, cancel := context.WithTimeout(t.Context(), p.timeout)
	defer cancel()
	start := time.Now()
	results := make([]graph.LookupResult, len(rows))
	token, err := c.Lookup(ctx, p.opts, p.lookups, p.window, results)
	took := time.Since(start)

	// Each of two attempts may wait for the previous batch, for its own batch and for a repetition.
	isDelayed := !dead && took > 6*slowest
	if took > p.timeout || isDelayed {
		t.Errorf("%+v took %v, but its slowest shard takes %v", p, took, slowest)
	}

	switch {
	case err == nil && !dead && !invalid:
		checkRows(t, p, start, results, token)
	case err != nil && took == p.timeout:
	case invalid && errors.Is(err, graph.ErrInvalid):
	case dead && errors.Is(err, graph.ErrUnreachable):
	default:
		t.Errorf("%+v: got the error %v", p, err)
	}

	// The caller owns its memory again, even if the batch is still running.
	for _, q := range p.lookups {
		clear(q.IDs)
	}
	clear(p.lookups)
	clear(results)
	time.Sleep(10 * time.Second)
	if slices.ContainsFunc(results, func(r graph.LookupResult) bool { return r.Props != nil }) {
		t.Error("a result was stored after its call had returned")
	}
}

func checkRows(t *testing.T, p modelPage, start time.Time, results []graph.LookupResult, token *graph.Token) {
	slots := map[graph.Slot]bool{}
	for i, q := range graph.SplitRows(p.lookups) {
		slot := q.Slot()
		slots[slot] = true

		switch r := results[i]; {
		case string(r.Props) != describeRow(q):
			t.Errorf("row %v got the result of %s", q, r.Props)
		case r.Time < start.UnixNano():
			t.Errorf("row %v was read before its call began", q)
		case p.opts.Token != nil && graph.Position(r.Value) < p.opts.Token.Position(slot):
			t.Errorf("row %v is older than its token", q)
		case token.Position(slot) != lastChangeOf(slot):
			t.Errorf("the token %+v lacks the last change of row %v", token, q)
		}
	}

	if len(token.Seen) != len(slots) {
		t.Errorf("got the token %+v, want only the slots %v", token, slots)
	}
}

func TestRandomPagesMatchModel(t *testing.T) {
	for seed := range uint64(32) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			withDividedCluster(t, func(t *testing.T, c *dividedCluster) {
				shard := seed % dividedShards
				switch seed / dividedShards % 4 {
				case 1:
					c.dead[shard] = true
				case 2:
					c.delay[shard] = 80 * time.Millisecond
				case 3:
					c.delay[shard] = time.Hour
				}

				rng := rand.New(rand.NewPCG(seed, 0))
				var pages sync.WaitGroup
				for range 200 {
					page := randomPage(rng)
					pages.Go(func() { c.check(t, page) })
					if rng.IntN(8) == 0 {
						time.Sleep(time.Duration(rng.IntN(2000)) * time.Microsecond)
					}
				}
				pages.Wait()
			})
		})
	}
}

// reactionsPage returns a page of 20 notes with three columns of their own and one of a viewer.
func reactionsPage(edgeType graph.EdgeType, viewer uint64) modelPage {
	notes := make([]uint64, 20)
	for i := range notes {
		notes[i] = uint64(i)
	}

	ofNote := graph.ListKey{Vertex: graph.Vertex{Type: 2}, Type: edgeType, Dir: graph.In}
	ofViewer := graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: viewer}, Type: edgeType}
	return newModelPage(
		graph.Lookup{Kind: graph.LookupEdge, List: ofViewer, IDs: notes},
		graph.Lookup{Kind: graph.LookupCount, List: ofNote, Key: "heart", IDs: notes},
		graph.Lookup{Kind: graph.LookupTopLabels, List: ofNote, Limit: 3, IDs: notes},
		graph.Lookup{Kind: graph.LookupNewest, List: ofNote, Limit: 3, IDs: notes},
	)
}

func TestPagesShareRequestsColumnsAndRows(t *testing.T) {
	const pages = 30

	// The first page leaves at once, and the others wait for it. Ranking undeclared labels is never shared.
	for edgeType, batches := range map[graph.EdgeType]int64{declaredLabelsType: 2, freeLabelsType: pages} {
		withDividedCluster(t, func(t *testing.T, c *dividedCluster) {
			inOrder(pages, func(i uint64) { c.check(t, reactionsPage(edgeType, i)) })

			got := []int64{c.requests.Load(), c.columns.Load(), c.rows.Load()}
			want := []int64{batches * dividedShards, batches*dividedShards*3 + pages, (batches*3 + pages) * 20}
			if !slices.Equal(got, want) {
				t.Errorf("edge type %d: got %v requests, columns and rows, want %v", edgeType, got, want)
			}
		})
	}
}

func TestPanicInBatchFailsNoOtherPage(t *testing.T) {
	withDividedCluster(t, func(t *testing.T, c *dividedCluster) {
		inOrder(3, func(i uint64) {
			page := reactionsPage(declaredLabelsType, i)
			if i == 1 { // The node panics only without a token, so the repetition succeeds.
				page.opts.Token = new(graph.Token)
				page.lookups[0] = graph.Lookup{Kind: graph.LookupCount, List: graphtest.LikesOfNote(panickingNote)}
			}
			c.check(t, page)
		})
	})
}

func TestCanceledCallLeavesItsBatch(t *testing.T) {
	withFakeShard(t, func(t *testing.T, s *fakeShard) {
		s.setDelay(time.Hour)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Millisecond, cancel)

		r := s.tryRead(ctx, nil, graph.AllTime(), 1)
		if !errors.Is(r.err, context.Canceled) || r.took > 50*time.Millisecond {
			t.Errorf("got %v after %v, want Canceled within 50 ms", r.err, r.took)
		}
	})
}
