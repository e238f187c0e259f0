package store_test

import (
	"cmp"
	"fmt"
	"math/rand"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
)

const (
	votingSchema = `
vertices: [{name: user, metrics: [{name: karma, derived: {sum: vote, over: wrote, weights: %[1]s}}]}, {name: note}]
edges: [{name: vote, from: user, to: note, inverse: voted_by, labels: %[2]s}, {name: wrote, from: user, to: note}]
rankings:
  - {name: best, count: voted_by, weights: %[1]s}
  - {name: hot, count: voted_by, weights: %[1]s%[3]s}
  - {name: voters, count: vote, weights: %[1]s%[3]s}
  - {name: authors, metric: karma}
`
	voteType, wroteType graph.EdgeType = 1, 2
	numVoters                          = 40
)

type modelVote struct {
	time, expireAt int64
	labels         []string
}

// votingTest compares a node that has votingSchema with a model.
type votingTest struct {
	*storetest.Node
	t      *testing.T
	rng    *rand.Rand
	offset atomic.Int64 // of the clock
	notes  []uint64
	labels graph.LabelMode

	weights map[string]int64
	votes   map[[2]uint64]modelVote // by user and note
	authors map[uint64]uint64       // by note
	hidden  map[uint64]bool         // by user
}

func (v *votingTest) now() time.Time { return time.Now().Add(time.Duration(v.offset.Load())) }

func (v *votingTest) schema() *graph.Schema {
	var window string
	if v.labels == graph.OneLabel {
		window = ", window: 24h"
	}

	s, err := graph.ParseSchema(fmt.Appendf(nil, votingSchema, graph.Weights(v.weights), v.labels, window))
	graphtest.Must(v.t, err)
	return s
}

// write casts, changes and withdraws votes, and gives notes to other authors.
func (v *votingTest) write(count int) {
	var ms []graph.Mutation
	for range count {
		user := uint64(1 + v.rng.Intn(numVoters))
		note := v.notes[v.rng.Intn(1+v.rng.Intn(len(v.notes)))]
		m := graph.Mutation{Op: graph.OpDelete, Type: voteType, Src: user, Dst: note}

		switch n := v.rng.Intn(10); {
		case v.hidden[user]:
			continue
		case n == 0:
			ms = append(ms, graph.Mutation{Op: graph.OpDelete, Type: wroteType, Src: v.authors[note], Dst: note})
			m.Op, m.Type = graph.OpAdd, wroteType
			v.authors[note] = user
		case n == 1:
			delete(v.votes, [2]uint64{user, note})
		default:
			vote := modelVote{time: v.now().UnixMicro() - v.rng.Int63n((30 * time.Hour).Microseconds())}
			for _, label := range []string{"down", "other", "up"} {
				if v.rng.Intn(2) == 0 && (v.labels == graph.ManyLabels || len(vote.labels) == 0) {
					vote.labels = append(vote.labels, label)
				}
			}
			if n == 2 {
				vote.expireAt = v.now().Add(time.Hour).UnixMicro()
			}
			m.Op, m.Time = graph.OpUpsert, vote.time
			m.Props = edgelist.Attributes{Labels: vote.labels, ExpireAt: vote.expireAt}.Encode()
			v.votes[[2]uint64{user, note}] = vote
		}
		ms = append(ms, m)
	}
	v.MutateAll(ms)
}

func (v *votingTest) scores(ranking string, since int64) map[uint64]int64 {
	scores := map[uint64]int64{}
	for key, vote := range v.votes {
		user, note := key[0], key[1]
		author := v.authors[note]
		expired := vote.expireAt != 0 && vote.expireAt < v.now().UnixMicro()
		if v.hidden[user] || expired || vote.time < since {
			continue
		}

		for _, label := range vote.labels {
			switch {
			case ranking == "voters":
				scores[user] += v.weights[label]
			case ranking != "authors":
				scores[note] += v.weights[label]
			case author != 0 && !v.hidden[author]:
				scores[author] += v.weights[label]
			}
		}
	}
	return scores
}

func (v *votingTest) verify(step string) {
	v.t.Helper()
	schema := v.Store.Meta().Schema()
	karma, _ := schema.Metric(1, "karma")
	poll.UntilSuccess(v.t, "karma matches the model after "+step, func() error {
		want := v.scores("authors", 0)
		for user := uint64(1); user <= numVoters; user++ {
			got := v.Counter(graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: user}, Metric: karma.ID})
			if got != want[user] {
				return fmt.Errorf("user %d has %d, want %d", user, got, want[user])
			}
		}
		return nil
	})

	for _, def := range schema.Rankings() {
		poll.UntilSuccess(v.t, def.Name+" matches the model after "+step, func() error {
			got, err := v.Router().Ranking(v.t.Context(), def, graph.MaxRankingSize)
			graphtest.Must(v.t, err)

			var want []graph.RankedVertex
			for id, score := range v.scores(def.Name, got.Since) {
				if score > 0 {
					want = append(want, graph.RankedVertex{ID: id, Count: score})
				}
			}
			slices.SortFunc(want, func(a, b graph.RankedVertex) int {
				return cmp.Or(int(b.Count-a.Count), int(a.ID-b.ID))
			})
			if !slices.Equal(got.Entries, want) {
				time.Sleep(100 * time.Millisecond)
				return fmt.Errorf("got %v, want %v", got.Entries, want)
			}
			return nil
		})
	}
}

func (v *votingTest) runJob(op graph.VertexOp, id uint64, end graph.VertexState) {
	user := graph.Vertex{Type: 1, ID: id}
	startJob(v.Node, op, user)
	waitForVertexState(v.t, v.Node, user, end)
	v.hidden[id] = end == graph.VertexHidden
}

func TestWeightsMatchModel(t *testing.T) {
	t.Parallel()
	for _, labels := range []graph.LabelMode{graph.OneLabel, graph.ManyLabels} {
		t.Run(string(labels), func(t *testing.T) { testWeights(t, labels) })
	}
}

func testWeights(t *testing.T, labels graph.LabelMode) {
	t.Parallel()
	seed := time.Now().UnixNano()
	t.Log("seed", seed)
	v := &votingTest{
		t:       t,
		labels:  labels,
		rng:     rand.New(rand.NewSource(seed)),
		weights: map[string]int64{"up": 2, "down": -3},
		votes:   map[[2]uint64]modelVote{},
		authors: map[uint64]uint64{},
		hidden:  map[uint64]bool{},
	}
	v.Node = storetest.NewNode(t, true, func(c *store.Config) {
		c.Schema, c.Shards, c.Now = v.schema(), 2, v.now
		c.Lists = edgelist.DefaultOptions()
		c.Lists.SplitEntries = 8
	})
	for id := uint64(1); len(v.notes) < 200; id++ { // The notes are in two slots, which must evict some.
		if graph.SlotOf(graph.Vertex{Type: 2, ID: id})%graphtest.HalfSlot == 7 {
			v.notes = append(v.notes, id)
		}
	}

	v.write(1200)
	v.verify("the first votes")

	v.runJob(graph.VertexHide, 3, graph.VertexHidden)
	v.runJob(graph.VertexHide, 4, graph.VertexHidden)
	v.write(200)
	v.verify("hiding and changing votes")

	v.offset.Add(int64(6 * time.Hour))
	v.verify("expiry and a move of the window")

	v.weights = map[string]int64{"up": -1, "other": 1}
	next, err := v.Store.Meta().Schema().Successor(v.schema())
	graphtest.Must(t, err)
	v.Store.Meta().ObserveSchema(next)
	v.write(200)
	v.SplitRandomShard(v.rng, 2)
	v.runJob(graph.VertexUnhide, 3, graph.VertexActive)
	v.verify("a change of the weights")

	v.Config.Owners, v.Config.Replicas = v.Store.Meta().Owners(), []uint32{0, 1, 2}
	v.Close()
	v.offset.Add(int64(6 * time.Hour))
	v.Open()
	v.verify("a restart in a later window")

	// Repairs of faults that do not exist empty an inverse list and make a counter wrong.
	karma, _ := next.Metric(1, "karma")
	for _, repairs := range []check.Repairs{
		{Lists: []graph.ListKey{{Vertex: graph.Vertex{Type: 2, ID: v.notes[0]}, Type: voteType, Dir: graph.In}}},
		{Derived: []check.DerivedPart{{Owner: graph.Vertex{Type: 1, ID: 5}, Metric: karma.ID, Sum: 7}}},
	} {
		_, err := v.Store.Checker.Repair(t.Context(), &check.Report{Repairs: repairs})
		graphtest.Must(t, err)
	}
	poll.UntilSuccess(t, "the faults are repaired", func() error {
		waitForDeliveries(t, v.Node)
		report, err := v.Store.Checker.Check(t.Context(), nil)
		graphtest.Must(t, err)
		if report.Faults+report.Skipped == 0 {
			return nil
		}
		_, err = v.Store.Checker.Repair(t.Context(), &report)
		graphtest.Must(t, err)
		return fmt.Errorf("got %q", report.Findings)
	})
	v.verify("a repair")
}
