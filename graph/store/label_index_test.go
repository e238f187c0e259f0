package store_test

import (
	"errors"
	"fmt"
	"math/rand"
	"slices"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/bulk"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
)

// The pages of a label index pass through every mechanism that copies or validates pages.
func TestLabelIndexSurvivesLoadRestartAndRestore(t *testing.T) {
	t.Parallel()
	schema, err := graph.ParseSchema(
		[]byte("{vertices: [{name: user}, {name: note}], edges: [{name: react, from: user, to: note, labels: many}]}"))
	graphtest.Must(t, err)
	def, _ := schema.EdgeType("react")
	lists := edgelist.DefaultOptions()
	lists.SplitEntries, lists.MaxChildren = 8, 4
	node := storetest.NewNode(t, false, func(c *store.Config) {
		c.Schema, c.Lists, c.Shards, c.MaxStaleness = schema, lists, 2, time.Millisecond
	})

	// The list of note 0 spans several parts, and that of note 1 fits in one.
	rng, model := rand.New(rand.NewSource(1)), [2]map[uint64][]string{{}, {}}
	upsert := func(user, note uint64) graph.Mutation {
		model[note][user] = []string{fmt.Sprint("common", rng.Intn(2)), fmt.Sprint("rare", rng.Intn(40))}
		return graph.Mutation{
			Op: graph.OpUpsert, Type: def.ID, Src: user, Dst: note, Time: 1 + rng.Int63n(99),
			Props: edgelist.Attributes{Labels: model[note][user]}.Encode(),
		}
	}
	verify := func(after string) {
		t.Helper()
		node.Check()
		for note, edges := range model {
			want := map[string]int{}
			for _, labels := range edges {
				want[labels[0]]++
				want[labels[1]]++
			}
			for label, n := range want {
				q := graph.ListQuery{List: def.InverseList(uint64(note)), Window: graph.AllTime(), Label: label}
				if got := node.List(q); len(got) != n {
					t.Fatalf("after %s: note %d has %d edges with label %s, want %d", after, note, len(got), label, n)
				}
			}
		}
	}

	shards, err := node.Store.Uploader.BeginLoad(t.Context(), def, 1)
	graphtest.Must(t, err)
	l := &testLoad{Node: node, id: shards[0].UploadID}
	b := bulk.NewBuilder(bulk.Config{PartBytes: 2000, RunBytes: 4000, TempDir: t.TempDir(), Lists: lists})
	defer b.Close()
	for i := range uint64(170) {
		m := upsert(i, i/150)
		graphtest.Must(t, b.Add(def, &m))
	}
	_, err = b.Build(node.Store.Meta().Owners(), shards[0].Time, func(p graph.UploadPart, _ float64) error {
		l.parts = append(l.parts, p)
		return nil
	})
	graphtest.Must(t, err)
	l.ingest(l.parts)
	graphtest.Must(t, l.commit())
	l.wait()
	verify("the load")

	var ms []graph.Mutation
	for user := uint64(100); user < 200; user++ {
		note := user / 150
		if user%3 == 0 {
			ms = append(ms, upsert(user, note))
		} else {
			ms = append(ms, graph.Mutation{Op: graph.OpDelete, Type: def.ID, Src: user, Dst: note})
			delete(model[note], user)
		}
	}
	node.Mutate(ms...)
	verify("the writes")
	node.Reopen()
	verify("a restart")
	node = restoreLike(node, verifiedArchive(t, takeBackup(node, 1)), 20<<10)
	verify("a restore")

	for _, op := range []graph.VertexOp{graph.VertexHide, graph.VertexUnhide} {
		_, err = storetest.VertexJob(t.Context(), node.Store,
			graph.JobRequest{Op: op, Vertex: graph.Vertex{Type: def.To}})
		graphtest.Must(t, err)
		waitForJobs(node)
		node.Check()
	}
	verify("hiding and unhiding a note")
}

func TestLabelsThatOneReadRanksAreLimited(t *testing.T) {
	schema, err := graph.ParseSchema(
		[]byte("{vertices: [{name: user}], edges: [{name: tag, from: user, to: user, labels: many}]}"))
	graphtest.Must(t, err)
	def, _ := schema.EdgeType("tag")
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Schema, c.Shards = schema, 1 })
	ms := make([]graph.Mutation, 2000)
	for i := range ms {
		props := edgelist.Attributes{Labels: []string{fmt.Sprint(i)}}.Encode()
		ms[i] = graph.Mutation{Op: graph.OpAdd, Type: def.ID, Src: 1, Dst: uint64(i), Props: props}
	}
	node.Mutate(ms...)
	rank := func(lists int) error {
		qs := slices.Repeat([]graph.Lookup{{Kind: graph.LookupTopLabels, List: def.ForwardList(1), Limit: 1}}, lists)
		results := make([]graph.LookupResult, lists)
		_, err := node.Store.Lookup(t.Context(), graph.ReadOptions{}, qs, graph.AllTime(), results)
		return err
	}
	graphtest.Must(t, rank(500))
	err = rank(501)
	if invalid, ok := errors.AsType[*graph.InvalidError](err); !ok || invalid.Field != "top_labels" {
		t.Errorf("ranking more than a million labels returned %v", err)
	}
}
