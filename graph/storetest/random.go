package storetest

import (
	"context"
	"math/rand"
	"sync"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/store"
)

// RandomGraph is a test cluster that holds random likes and follows, together with a reference model of the
// same edges. Its edge lists use small pages, and remote ReadLists calls return partial results.
type RandomGraph struct {
	*Pair
	Model        graphtest.Model
	Like, Follow graph.EdgeType
	Rand         *rand.Rand
}

// NewRandomGraph returns a cluster to which the given number of random mutations were applied.
func NewRandomGraph(t *testing.T, mutations int, seed int64) *RandomGraph {
	t.Helper()

	small := edgelist.DefaultOptions()
	small.SplitEntries = 8
	small.MaxChildren = 5
	small.MaxDeltas = 4
	g := &RandomGraph{
		Pair:  NewPair(t, func(_ int, c *store.Config) { c.Lists = small }),
		Model: graphtest.Model{},
		Rand:  rand.New(rand.NewSource(seed)),
	}

	for i, cfg := range g.Configs {
		connect := cfg.Service
		mu := new(sync.Mutex)
		rng := rand.New(rand.NewSource(int64(i)))
		cfg.Service = func(node string) (router.Service, error) {
			s, err := connect(node)
			return partialReader{s, mu, rng}, err
		}
		g.Routers[i] = router.New(cfg)
	}

	g.Like, g.Follow = g.Nodes[0].EdgeType("like"), g.Nodes[0].EdgeType("follow")
	for mutations > 0 {
		ms := make([]graph.Mutation, min(mutations, 500))
		for i := range ms {
			m := graphtest.RandomMutation(g.Rand, []graph.EdgeType{g.Like, g.Follow})
			m.Src, m.Dst = uint64(g.Rand.Intn(40)), uint64(g.Rand.Intn(60))
			if g.Rand.Intn(3) == 0 {
				m.Dst = uint64(g.Rand.Intn(3)) // A few vertices are popular.
			}
			g.Model.Apply(m)
			ms[i] = m
		}
		mutations -= len(ms)

		_, _, err := g.Routers[0].Mutate(context.Background(), ms, graph.WaitBoth)
		graphtest.Must(t, err)
	}

	return g
}

// Vertex returns a vertex of the named type.
func (g *RandomGraph) Vertex(name string, id uint64) graph.Vertex {
	t, _ := g.Nodes[0].Store.Meta().Schema().VertexType(name)
	return graph.Vertex{Type: t, ID: id}
}

// partialReader returns only part of each ReadLists result, like a node that reaches its size
// limit.
type partialReader struct {
	router.Service
	mu  *sync.Mutex
	rng *rand.Rand
}

func (r partialReader) ReadLists(
	ctx context.Context, ro graph.ReadOptions, reads []graph.ListRead, runs []graph.ListRun,
) (*graph.Token, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := 1 + r.rng.Intn(len(reads))
	token, err := r.Service.ReadLists(ctx, ro, reads[:n], runs[:n])
	if last := &runs[n-1]; len(last.Neighbors) > 1 {
		k := 1 + r.rng.Intn(len(last.Neighbors)-1)
		last.Neighbors = last.Neighbors[:k]
		last.Times = last.Times[:k]
		last.More = true
	}
	return token, err
}
