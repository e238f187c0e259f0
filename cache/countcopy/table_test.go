package countcopy

import (
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/proto/clocktest"
)

// savedIn returns a column that counts the saves with a label. Their edge type declares no labels.
func savedIn(label int, ids []uint64) graph.Lookup {
	savers := graph.ListKey{Vertex: note(0), Type: save, Dir: graph.In}
	return graph.Lookup{Kind: graph.LookupCount, List: savers, Key: fmt.Sprint("folder", label), IDs: ids}
}

func (c *cluster) saveIn(label int, user, note uint64) {
	m := graph.Mutation{Op: graph.OpUpsert, Type: save, Src: user, Dst: note}
	m.Props = edgelist.Attributes{Labels: []string{savedIn(label, nil).Key}}.Encode()
	_, _, err := c.Mutate(c.t.Context(), []graph.Mutation{m}, graph.WaitBoth)
	must(c.t, err)
}

// columnSets returns 55 pages. Of those, 15 combine the counts of a feed page, and the others count one label each.
func columnSets(ids []uint64) (pages [][]graph.Lookup) {
	counts := page(ids...)[1:]
	for set := 1; set < 1<<len(counts); set++ {
		var qs []graph.Lookup
		for i, q := range counts {
			if set&(1<<i) != 0 {
				qs = append(qs, q)
			}
		}
		pages = append(pages, qs)
	}

	for label := range 40 {
		pages = append(pages, []graph.Lookup{counts[0], savedIn(label, ids)})
	}
	return pages
}

// checkColumnSets checks that the table serves every set of columns, before and after changes.
func checkColumnSets(c *cluster, g *gateway) {
	ids := firstNotes(20)
	for step := range 3 {
		for _, id := range ids {
			c.react(uint64(step), id, []string{"up", "down"}[id%2])
			c.saveIn(int(id)+10*step, uint64(step), id)
			c.addViews(id, 5-int64(id))
		}

		// A copy needs no further read after a change. A local replica computes the labels again at the next one.
		if step == 0 || g.cfg.Table.Replicates(0) {
			for range 3 {
				time.Sleep(round)
				for _, qs := range columnSets(ids) {
					g.read(graph.ReadOptions{}, qs)
				}
			}
		}

		time.Sleep(2 * round)
		for _, qs := range columnSets(ids) {
			g.expectMisses(0, nil, qs)
		}
	}
}

func TestCopiesServeAnySetOfColumns(t *testing.T) {
	run(t, func(c *cluster) { checkColumnSets(c, c.newGateway()) })
}

func TestReplicasAndCopiesShareOneTable(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		schema, err := graph.ParseSchema([]byte(testSchema))
		must(t, err)
		pair := storetest.NewPair(t, func(_ int, c *store.Config) { c.Schema = schema })

		c := &cluster{Router: pair.Routers[0], t: t}
		g := c.newGateway(func(cfg *Config) { cfg.Table = tableOf(pair.Nodes[0]) })
		checkColumnSets(c, g)

		replicated := 0
		for _, id := range firstNotes(20) {
			isReplicated := g.cfg.Table.Replicates(graph.SlotOf(note(id)))
			if isReplicated == g.cfg.Table.HasCopy(note(id)) {
				t.Errorf("note %d: both its replica and its copy exist: %v", id, isReplicated)
			}
			if isReplicated {
				replicated++
			}
		}
		if replicated == 0 || replicated == 20 {
			t.Errorf("the node replicates %d of 20 notes", replicated)
		}
	})
}

func tableOf(n *storetest.Node) *store.CountTable {
	return store.NewCountTable(n.Store.Meta(), n.Store.Replicas.PageCache(), n.Store.Replicas.Get)
}

// A replica's counts can be newer than the round, so a node that is still at that round must not serve the session.
func TestTokenCoversCountsOfLocalReplica(t *testing.T) {
	run(t, func(c *cluster) {
		local, qs := c.newGateway(func(cfg *Config) { cfg.Table = tableOf(c.node) }), viewsPage(1)
		remote := c.newGateway()
		local.warm(qs)
		remote.warm(qs)
		c.addViews(1, 1)

		results, token, misses := local.read(graph.ReadOptions{}, qs)
		if results[0].Value != 1 || misses != 0 {
			c.t.Fatalf("got %d views with %d misses, want 1 and 0", results[0].Value, misses)
		}
		remote.expectMisses(1, token, qs)
	})
}

func TestExtremeMetricsAreExact(t *testing.T) {
	run(t, func(c *cluster) {
		values := []int64{0, -1, 1, math.MaxInt64, math.MinInt64 + 2, math.MinInt64 + 1, math.MinInt64}
		qs := viewsPage(firstNotes(len(values))...)
		g := c.newGateway()
		g.warm(qs)
		for id, value := range values {
			c.addViews(uint64(id), value)
		}
		time.Sleep(2 * round)

		for _, g := range []*gateway{g, c.newGateway(func(cfg *Config) { cfg.Table = tableOf(c.node) })} {
			g.warm(qs)
			results, _, misses := g.read(graph.ReadOptions{}, qs)
			for id, want := range values {
				if got := results[id]; !got.Found || got.Value != want {
					c.t.Errorf("got %+v, want %d", got, want)
				}
			}
			if misses != 2 {
				c.t.Errorf("got %d misses, want one for each of the two lowest values", misses)
			}
		}
	})
}

func TestRareLabelsCannotKeepOtherCountsOut(t *testing.T) {
	run(t, func(c *cluster) {
		g := c.newGateway()
		c.react(1, 1, "up")
		c.saveIn(199, 1, 1)
		for label := range 200 {
			g.check(nil, []graph.Lookup{savedIn(label, []uint64{1})})
		}

		g.warm(page(1))
		g.expectMisses(0, nil, page(1))
		g.expectMisses(1, nil, []graph.Lookup{savedIn(199, []uint64{1})})
	})
}

// A load that began before a column was added must not leave that column behind a change.
func TestOlderPlanLeavesNoStaleCount(t *testing.T) {
	run(t, func(c *cluster) {
		g := c.newGateway()
		g.warm(page(1))
		c.hung.Store(c.shardOf(1), true)
		c.react(1, 1, "up")

		must(c.t, g.load(c.t.Context(), g.cfg.Table.PlanCopies(viewsPage()), []uint64{1}))
		g.expectMisses(countsPerNote-1, nil, page(1))
	})
}

func TestFullMemoryRefusesCopies(t *testing.T) {
	run(t, func(c *cluster) {
		const bytes = 4 << 20
		table := c.newTable(bytes)
		plan := table.PlanCopies(page()[1:2])
		stored := int64(0)
		for id := range uint64(400_000) {
			if table.StoreCopy(plan, note(id), []graph.LookupResult{{Value: 1}}, math.MaxInt) {
				stored++
			}
		}

		if copies, size := table.CopySize(); copies != stored || stored == 400_000 || size < bytes/2 {
			c.t.Errorf("%d of %d accepted copies remain, in %d bytes", copies, stored, size)
		}
	})
}

func TestReadersSeeWholeCopiesWhileTableChanges(t *testing.T) {
	c := newCluster(t)
	table := c.newTable(1 << 30)

	// These counts need two records.
	columns := []graph.Lookup{savedIn(0, []uint64{0})}
	columns[0].Key = ""
	for label := range 20 {
		columns = append(columns, savedIn(label, columns[0].IDs))
	}
	plan := table.PlanCopies(columns)
	put := func(id uint64, n int64) {
		results := make([]graph.LookupResult, len(plan.Columns))
		for i := range results {
			results[i].Value = n
		}
		table.StoreCopy(plan, note(id), results, math.MaxInt)
	}
	put(0, 1)

	var isDone atomic.Bool
	var writer sync.WaitGroup
	writer.Go(func() {
		defer isDone.Store(true)
		for n := range int64(10_000) {
			put(0, n+1)
			put(graph.VertexWithHash(noteType, note(0).Hash()^uint64(n%500+1)).ID, 1) // It is in the same slot.
		}
	})
	defer writer.Wait()

	var reader store.CountReader
	for isLast := false; !isLast; {
		isLast = isDone.Load()
		results, done := make([]graph.LookupResult, len(columns)), make([]bool, len(columns))
		rows := []store.CountRow{{Hash: note(0).Hash(), IsFresh: true}}
		reader.Plan(table, columns)
		reader.Read(table, columns[0].IDs, rows, results, done)

		for i := range results {
			if done[i] && results[i].Value != results[0].Value {
				t.Fatalf("the copy is mixed: %v", results)
			}
		}
		if isLast && rows[0].Served != len(columns) {
			t.Fatalf("the table has %d of %d counts", rows[0].Served, len(columns))
		}
	}
}

// The guide gives this size for a note with three counts.
func TestSizeOfCopy(t *testing.T) {
	c := newCluster(t)
	table := c.newTable(1 << 30)
	columns := page()
	plan := table.PlanCopies([]graph.Lookup{columns[1], columns[2], columns[4]})

	results := []graph.LookupResult{{Value: 7}, {Value: 5}, {Found: true, Value: 900}}
	for n := range uint64(50_000) {
		id := graph.VertexWithHash(noteType, graph.Mix64(n)>>6).ID // A few slots get as many notes as in a large store.
		table.StoreCopy(plan, note(id), results, math.MaxInt)
	}
	if copies, bytes := table.CopySize(); bytes/copies > 23 {
		t.Errorf("a copy of three counts takes %d bytes", bytes/copies)
	}
}
