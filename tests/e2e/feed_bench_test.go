package e2e

import (
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"testing"
	"text/tabwriter"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

const feedBenchSchema = `
vertices:
  - {name: user}
  - {name: note, metrics: [{name: views}, {name: claps}]}
edges:
  - {name: like, from: user, to: note}
  - {name: favorite, from: user, to: note}
  - {name: mentions, from: note, to: user, inverse: mentioned_in}
  - {name: reaction, from: user, to: note, labels: many, allowed_labels: [heart, fire, laugh, wow, sad]}
  - {name: tag, from: user, to: note, labels: many}`

const (
	feedBenchUsers   = 100_000
	feedBenchNotes   = 100_000
	feedBenchRows    = 20
	feedBenchCallers = 32
	// The kernel reports CPU time in units of 10 ms, so a round must take many of those.
	feedBenchCalls = 500 // of each caller in a round
)

// A feedBenchPage is a kind of feed page, with its costs in each round.
type feedBenchPage struct {
	name  string
	query client.VertexQuery

	micros, ratios, allocations []float64
}

// feedBenchPages returns the plain page, followed by pages that add columns to it.
func feedBenchPages() []*feedBenchPage {
	type kinds = []client.ListKind
	type tops = []client.ListTop
	likes := client.In("like")
	reactions := client.In("reaction")
	hearts := client.ListKind{Type: "reaction", Incoming: true, Label: "heart"}
	fires := client.ListKind{Type: "reaction", Incoming: true, Label: "fire"}

	pages := []*feedBenchPage{
		{name: "plain"},
		{name: "count", query: client.VertexQuery{Counts: kinds{reactions}}},
		{name: "metric", query: client.VertexQuery{Metrics: []string{"claps"}}},
		{name: "edge from the viewer", query: client.VertexQuery{ViewerEdges: []string{"reaction"}}},
		{name: "with its details", query: client.VertexQuery{ViewerEdges: []string{"reaction"}, IncludeDetails: true}},
		{name: "edge to the viewer", query: client.VertexQuery{ViewerEdges: []string{"mentioned_in"}}},
		{name: "count of a label", query: client.VertexQuery{Counts: kinds{hearts}}},
		{name: "counts of two labels", query: client.VertexQuery{Counts: kinds{hearts, fires}}},
		{name: "top 5 of 5 labels", query: client.VertexQuery{TopLabels: tops{reactions.Top(5)}}},
		{name: "top 5 of 1,000 labels", query: client.VertexQuery{TopLabels: tops{client.In("tag").Top(5)}}},
		{name: "newest 3", query: client.VertexQuery{NewestNeighbors: tops{likes.Top(3)}}},
		{name: "newest 3 with a label", query: client.VertexQuery{NewestNeighbors: tops{hearts.Top(3)}}},
		{name: "Spring example", query: client.VertexQuery{
			Metrics:        []string{"claps"},
			ViewerEdges:    []string{"favorite", "reaction"},
			IncludeDetails: true,
			TopLabels:      tops{reactions.Top(5)},
		}},
	}

	for _, p := range pages {
		q := &p.query
		q.Counts = slices.Insert(q.Counts, 0, likes, client.In("favorite"))
		q.Metrics = slices.Insert(q.Metrics, 0, "views")
		q.ViewerEdges = slices.Insert(q.ViewerEdges, 0, "like")
	}
	return pages
}

// BenchmarkFeedColumns measures the server's CPU time for each kind of column of a feed page. The pages take turns
// for LIANA_ROUNDS rounds, and each is compared with the plain page of the same round.
func BenchmarkFeedColumns(b *testing.B) {
	schema := testenv.WriteFile(b, "schema.yaml", feedBenchSchema)
	node := clustertest.StartNode(b, "--memory", "1GiB", "--schema", schema)
	node.WaitReady(b)
	c, err := client.New(client.Config{Addrs: []string{node.Addr}})
	if err != nil {
		b.Fatal(err)
	}
	defer c.Close()

	f := feedBench{b: b, node: node, client: c}
	f.load()

	pages := feedBenchPages()
	for _, p := range slices.Repeat(pages, 3) {
		f.read(p.query) // This fills the caches.
	}
	for round := range benchSetting(b, "LIANA_ROUNDS", 15, 1) {
		for _, p := range pages {
			f.measure(p)
			p.ratios = append(p.ratios, p.micros[round]/pages[0].micros[round])
		}
	}

	median := func(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }
	table := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "PAGE\tSERVER CPU\tTO PLAIN\tALLOCATIONS")
	for _, p := range pages {
		fmt.Fprintf(table, "%s\t%.0f µs\t%.1f\t%.0f\n",
			p.name, median(p.micros), median(p.ratios), median(p.allocations))
	}
	if err := table.Flush(); err != nil {
		b.Fatal(err)
	}
}

// feedBench is one run of BenchmarkFeedColumns.
type feedBench struct {
	b      *testing.B
	node   *clustertest.Node
	client *client.Client
}

// zipfRank returns a number below n whose probability is about inversely proportional to its value.
func zipfRank(n float64) uint64 { return uint64(math.Pow(n, rand.Float64())) }

func sparseVertex(vertexType string, n uint64) client.Vertex {
	return client.V(vertexType, pb.FormatID(graph.Mix64(n)>>2))
}

func (feedBench) user() client.Vertex { return sparseVertex("user", rand.Uint64N(feedBenchUsers)) }
func (feedBench) note() client.Vertex { return sparseVertex("note", zipfRank(feedBenchNotes)) }

func (f feedBench) load() {
	const batches, batchSize = 500, 1000
	reactions := []string{"heart", "fire", "laugh", "wow", "sad"}
	for range batches {
		var mutations []client.Mutation
		var increments []client.Increment
		add := func(e client.Edge, labels ...string) {
			e.Labels = labels
			mutations = append(mutations, client.Mutation{Op: client.Add, Edge: e})
		}

		for i := range batchSize {
			add(client.E(f.user(), "like", f.note()))
			add(client.E(f.user(), "like", f.note()))
			add(client.E(f.user(), "reaction", f.note()), reactions[rand.IntN(len(reactions))])
			if i%5 == 0 {
				add(client.E(f.user(), "favorite", f.note()))
				add(client.E(f.note(), "mentions", f.user()))
				add(client.E(f.user(), "tag", f.note()), fmt.Sprint("tag", zipfRank(1000)))
				increments = append(increments,
					client.Increment{Counter: f.note().Metric("views"), Delta: 100},
					client.Increment{Counter: f.note().Metric("claps"), Delta: 1})
			}
		}

		if _, err := f.client.MutateEdges(f.b.Context(), mutations); err != nil {
			f.b.Fatal(err)
		}
		if _, err := f.client.BatchIncrBy(f.b.Context(), increments); err != nil {
			f.b.Fatal(err)
		}
	}
}

// measure runs one round of a page.
func (f feedBench) measure(p *feedBenchPage) {
	const calls = feedBenchCallers * feedBenchCalls
	const cpuMetric, allocationMetric = "process_cpu_seconds_total", "go_memstats_mallocs_total"

	allocations := f.metric(allocationMetric)
	seconds := f.metric(cpuMetric)
	f.read(p.query)
	p.micros = append(p.micros, (f.metric(cpuMetric)-seconds)*1e6/calls)
	p.allocations = append(p.allocations, (f.metric(allocationMetric)-allocations)/calls)
}

func (f feedBench) metric(name string) float64 {
	value, err := f.node.Metric(name)
	if err != nil {
		f.b.Fatal(err)
	}
	return value
}

func (f feedBench) read(query client.VertexQuery) {
	var callers sync.WaitGroup
	for range feedBenchCallers {
		callers.Go(func() {
			q := query
			notes := make([]client.Vertex, feedBenchRows)
			for range feedBenchCalls {
				q.Viewer = f.user()
				for i := range notes {
					notes[i] = f.note()
				}

				if _, err := f.client.GetVertices(f.b.Context(), notes, q); err != nil {
					f.b.Error(err)
					return
				}
			}
		})
	}
	callers.Wait()
}
