package state_test

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/bulk"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

// expiryStep is one second. Expiry times and changes of clockOffset are multiples of it. Each entry
// advances the log time by only a microsecond, so no edge becomes due while a test compares with its model.
const expiryStep = 1_000_000

func expiring(at int64) []byte { return edgelist.Attributes{ExpireAt: at}.Encode() }

// withRandomExpiry gives some mutations an expiry time, which may already have passed.
func (tc *testCluster) withRandomExpiry(rng *rand.Rand, mu graph.Mutation) graph.Mutation {
	if mu.Op != graph.OpDelete && rng.Intn(3) == 0 {
		at := max(tc.clockOffset+rng.Int63n(6)*expiryStep, expiryStep)
		mu.Props = edgelist.Attributes{ExpireAt: at, Data: mu.Props}.Encode()
	}
	return mu
}

func (tc *testCluster) expireInModel() {
	maps.DeleteFunc(tc.model, func(_ graphtest.EdgeKey, e edgelist.Edge) bool {
		return e.ExpireAt() != 0 && e.ExpireAt() <= tc.clockOffset
	})
}

// sweep does what the leaders do: it proposes CmdExpire to each shard whose view has a due entry.
func (tc *testCluster) sweep() {
	tc.t.Helper()
	for _, id := range tc.ids() {
		for m := tc.machines[id]; m.Applied().NextExpiry <= tc.clockOffset; {
			tc.apply(m, true, []byte{codec.CmdExpire})
		}
	}
}

// queuedEdges returns the edges' entries in the stored expiry queues.
func (tc *testCluster) queuedEdges() (entries []codec.EdgeExpiry) {
	graphtest.Must(tc.t, kv.ForEach(tc.store, kv.Span{}, func(key, _ []byte) error {
		if x, ok := codec.ParseEdgeExpiryKey(key); ok {
			entries = append(entries, x)
		}
		return nil
	}))
	return entries
}

// setLikeOptions adds JSON fields to the edge type "like" of the default schema.
func (tc *testCluster) setLikeOptions(fields string) *graph.EdgeTypeDef {
	text := strings.Replace(string(graphtest.WithFriends().Encode()), `"name":"like",`, `"name":"like",`+fields+",", 1)
	schema, err := graph.DecodeSchema([]byte(text))
	graphtest.Must(tc.t, err)
	schema.Version = 1 + tc.machines[0].Applied().Schema.Version
	for _, id := range tc.ids() {
		tc.apply(tc.machines[id], true, codec.EncodeInit(schema, 1))
	}
	def, _ := schema.EdgeTypeByID(1)
	return def
}

// wantOutcome applies a mutation to shard 0.
func (tc *testCluster) wantOutcome(want graph.Outcome, mu graph.Mutation) {
	tc.t.Helper()
	got := tc.apply(tc.machines[0], true, graphtest.MutateCommand(mu))[0].([]codec.MutationEffect)[0].Outcome
	if got != want {
		tc.t.Fatalf("%+v: outcome = %v, want %v", mu, got, want)
	}
}

func (tc *testCluster) wantEdgesAndEntries(edges uint64, entries int) {
	tc.t.Helper()
	r, err := check.Offline(tc.t.Context(), tc.store, nil)
	graphtest.Must(tc.t, err)
	if got := len(tc.queuedEdges()); r.Faults > 0 || r.Edges != 2*edges || got != entries {
		tc.t.Fatalf("got %d queue entries and the report %+v, want %d entries and %d edges", got, r, entries, edges)
	}
}

func expiringLike(user, note uint64, expireAt int64) graph.Mutation {
	return graph.Mutation{Op: graph.OpAdd, Type: 1, Src: user, Dst: note, Time: 1, Props: expiring(expireAt)}
}

func TestOverdueEdgesDoNotCountTowardMaxOutDegree(t *testing.T) {
	s := newJobCluster(t, 1)
	def := s.setLikeOptions(`"max_out_degree":3`)
	ofComment := expiringLike(1, 1, expiryStep)
	ofComment.Type = def.Variants()[1].ID
	for _, mu := range []graph.Mutation{expiringLike(1, 1, 0), ofComment, expiringLike(1, 2, expiryStep)} {
		s.wantOutcome(graph.Changed, mu)
	}
	s.markVertex(graph.VertexHide, graph.Vertex{Type: 2, ID: 2}, true)
	s.finishJobs()
	s.wantOutcome(graph.Changed, expiringLike(1, 6, expiryStep)) // It takes the place of the hidden edge.
	s.wantOutcome(graph.RejectedDegree, expiringLike(1, 3, 0))
	s.clockOffset = expiryStep
	s.wantOutcome(graph.Changed, expiringLike(1, 3, 0))
	s.wantOutcome(graph.Changed, expiringLike(1, 4, 0))
	s.wantOutcome(graph.RejectedDegree, expiringLike(1, 5, 0))
	s.wantEdgesAndEntries(3, 0)
}

func TestHiddenEdgesDoNotCountTowardMaxOutDegree(t *testing.T) {
	s := newJobCluster(t, 1)
	s.setLikeOptions(`"max_out_degree":1`)
	first := graph.Vertex{Type: 2, ID: 1}
	s.wantOutcome(graph.Changed, expiringLike(1, 1, 0))

	s.markVertex(graph.VertexHide, first, true)
	s.finishJobs()
	s.wantOutcome(graph.Changed, expiringLike(1, 2, 0))

	// Unhiding loses no edge, so the user must then delete both to make room.
	s.markVertex(graph.VertexUnhide, first, true)
	s.finishJobs()
	s.wantEdgesAndEntries(2, 0)
	for _, note := range []uint64{1, 2} {
		s.wantOutcome(graph.RejectedDegree, expiringLike(1, 3, 0))
		s.wantOutcome(graph.Changed, graph.Mutation{Op: graph.OpDelete, Type: 1, Src: 1, Dst: note})
	}
	s.wantOutcome(graph.Changed, expiringLike(1, 3, 0))
}

// A tombstone is a counter, and a counter edit removes expired counters. It must leave overdue edges alone.
func TestCounterEditsLeaveOverdueEdgesInQueue(t *testing.T) {
	s := newTestCluster(t, 1)
	s.setLikeOptions(`"ttl":"1s","conflicts":{"by_time":"1h"}`)
	const likes = 300 // more than one command deletes
	var ms []graph.Mutation
	for note := range uint64(likes) {
		ms = append(ms, expiringLike(1, note, 0))
	}
	s.apply(s.machines[0], true, graphtest.MutateCommand(ms...))
	s.clockOffset = 60 * expiryStep
	s.wantOutcome(graph.Unchanged, graph.Mutation{Op: graph.OpDelete, Type: 1, Src: 1, Dst: likes, Time: 1})
	s.apply(s.machines[0], true, []byte{codec.CmdExpire, codec.ExpireSkipEdges})
	s.wantEdgesAndEntries(likes, likes)
	s.wantOutcome(graph.Unchanged, ms[7]) // The write expires the edge and then loses to its tombstone.
	s.wantEdgesAndEntries(likes-1, likes-1)
	res := s.apply(s.machines[0], true, []byte{codec.CmdExpire})[0]
	if want := (codec.ExpireResult{More: true, Edges: true}); res != want {
		t.Errorf("the first sweep returned %+v, want %+v", res, want)
	}
	s.sweep()
	s.wantOutcome(graph.Unchanged, ms[8])
	s.wantEdgesAndEntries(0, 0)
}

// lastingRows returns the stored rows, without the logs and the few rows in which a shard keeps its progress.
func (tc *testCluster) lastingRows() map[string]string {
	ignored := []byte{codec.LocalChange, codec.LocalOutbox, codec.LocalMeta, codec.LocalStreams, codec.LocalTotals}
	rows := map[string]string{}
	graphtest.Must(tc.t, kv.ForEach(tc.store, kv.Span{}, func(key, value []byte) error {
		for _, id := range tc.ids() {
			for _, family := range ignored {
				if bytes.HasPrefix(key, codec.AppendLocalKey(nil, id, family)) {
					return nil
				}
			}
		}
		rows[fmt.Sprintf("%x", key)] = fmt.Sprintf("%x", value)
		return nil
	}))
	return rows
}

// writeExpiringData gives each of many users a like and counters that expire, with all options that store rows.
func (tc *testCluster) writeExpiringData(labels graph.LabelMode) {
	quota := &graph.Quota{Name: "daily", Limit: 1000, PeriodSeconds: 86400}
	for user := uint64(100); user < 160; user++ {
		like := graph.Mutation{Op: graph.OpAdd, Type: 1, Src: user, Dst: 1 + user%3, Quota: quota}
		like.ID = graph.WriterCall(1, user, 1, 0)
		if labels != graph.NoLabels {
			like.Props = edgelist.Attributes{Labels: []string{fmt.Sprint("label", user%7)}}.Encode()
		}
		friend := graph.Mutation{Op: graph.OpAdd, Type: graphtest.FriendType, Src: 1, Dst: user}
		friend.Props = expiring(tc.clockOffset + hour)

		byKey := graph.CounterEdit{Kind: counter.Add, Value: 1, Quota: quota, Receipt: "r", ExpireAt: hour}
		byKey.ReceiptTTLSeconds = 3600
		metric := byKey
		byKey.Counter = graph.CounterRef{Key: fmt.Sprint("visits:", user)}
		metric.Counter = graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: user}, Metric: 1}

		edits := graphtest.EditCommand(fmt.Sprint("request", user), byKey, metric)
		for _, id := range tc.ids() { // The other shard rejects the writes.
			tc.apply(tc.machines[id], user%5 == 0, graphtest.MutateCommand(like, friend), edits)
		}
	}
	tc.drain()
}

func TestExpiredDataLeavesNoRows(t *testing.T) {
	for _, options := range []string{`"labels":"many"`, `"labels":"one","conflicts":{"by_time":"1h"}`, `"max_out_degree":9`} {
		s := newJobCluster(t, 2)
		s.smallPages = true
		def := s.setLikeOptions(`"ttl":"1h",` + options)
		published, _ := graph.DefaultSchema().EdgeType("published")
		for _, id := range s.ids() {
			s.restart(id)
			mu := graph.Mutation{Op: graph.OpAdd, Type: published.ID, Src: 1, Dst: 1}
			s.apply(s.machines[id], true, graphtest.MutateCommand(mu))
		}
		s.drain()
		before := s.lastingRows()

		s.writeExpiringData(def.Labels)
		hidden := graph.Vertex{Type: 2, ID: 2}
		s.markVertex(graph.VertexHide, hidden, true)
		s.finishJobs()
		if n := len(s.lastingRows()); n < len(before)+600 {
			t.Fatalf("%s: the writes have left only %d rows", options, n)
		}

		for range 2 { // The expiry of an edge can leave a tombstone, which expires later.
			s.clockOffset += 48 * hour
			for _, id := range s.ids() {
				for s.apply(s.machines[id], true, []byte{codec.CmdExpire})[0].(codec.ExpireResult).More {
				}
			}
			s.drain()
		}
		s.markVertex(graph.VertexUnhide, hidden, true)
		s.finishJobs()
		s.drain()

		s.wantEdgesAndEntries(1, 0)
		for key, value := range s.lastingRows() {
			if before[key] != value || value == "" {
				t.Errorf("%s: the row %s = %s remains", options, key, value)
			}
		}
	}
}

// loadLikes stages likes with a ttl of 2 tc. Half of them have no time, and a few have their own expiry.
func (tc *testCluster) loadLikes(n uint64) {
	def := tc.setLikeOptions(`"ttl":"2s"`)
	tc.loadStep(codec.UploadOpBegin, graph.UploadPart{})
	tc.loadStep(codec.UploadOpStart, graph.UploadPart{})
	lists := edgelist.DefaultOptions()
	lists.SplitEntries = 16
	b := bulk.NewBuilder(bulk.Config{PartBytes: 300, RunBytes: 1 << 10, TempDir: tc.t.TempDir(), Lists: lists})
	defer b.Close()
	for i := range n {
		mu := graph.Mutation{Op: graph.OpAdd, Type: 1, Src: i % 3, Dst: i, Time: int64(i % 2)}
		if i%10 == 0 {
			mu.Props = expiring(9 * expiryStep)
		}
		graphtest.Must(tc.t, b.Add(def, &mu))
	}
	_, err := b.Build(tc.owners(), 1000, func(p graph.UploadPart, _ float64) error {
		if rejected := tc.loadStep(codec.UploadOpStage, p); rejected != "" {
			return errors.New(rejected)
		}
		return nil
	})
	graphtest.Must(tc.t, err)
}

func TestLoadedEdgesExpireAfterRelease(t *testing.T) {
	for _, restart := range []bool{false, true} {
		s := newTestCluster(t, 1)
		s.wantOutcome(graph.Changed, graph.Mutation{Op: graph.OpAdd, Type: 2, Time: 1, Props: expiring(3 * expiryStep)})
		s.loadLikes(100)
		for _, x := range s.queuedEdges() {
			if got := codec.HiddenByLoad(s.machines[0].Applied().Load, x.Key()); got != (x.List.Type == 1) {
				t.Fatalf("HiddenByLoad(%+v) = %v", x, got)
			}
		}
		s.clockOffset = 3 * expiryStep
		for _, op := range []codec.UploadOp{codec.UploadOpCommit, codec.UploadOpRelease} {
			if restart {
				s.restart(0)
			}
			s.sweep()
			if len(s.queuedEdges()) != 100 {
				t.Fatalf("got %d queue entries during the load, want only the loaded 100", len(s.queuedEdges()))
			}
			s.loadStep(op, graph.UploadPart{})
		}
		s.wantEdgesAndEntries(100, 100)
		s.sweep()
		s.wantEdgesAndEntries(10, 10)
	}
}

func TestAbortDeletesQueueEntriesOfLoad(t *testing.T) {
	s := newTestCluster(t, 1)
	s.loadLikes(10)
	s.abortLoad()
	s.loadStep(codec.UploadOpRelease, graph.UploadPart{})
	s.wantEdgesAndEntries(0, 0)
}

// The entries of a dropped type hold vertex IDs, so they must not stay until they are due.
func TestPurgeDeletesQueueEntries(t *testing.T) {
	s := newTestCluster(t, 1)
	m, follow := s.machines[0], expiringLike(1, 2, 100*expiryStep)
	follow.Type = s.edgeType("follow")
	for _, mu := range []graph.Mutation{expiringLike(1, 1, expiryStep), expiringLike(1, 2, 100*expiryStep), follow} {
		s.wantOutcome(graph.Changed, mu)
	}
	s.apply(m, true, graphtest.EditCommand("", graph.CounterEdit{
		Counter: graph.CounterRef{Key: "k"}, Kind: counter.Put, ExpireAt: 100 * expiryStep,
	}))
	schema, err := m.Applied().Schema.Successor(onlyFollows(t))
	graphtest.Must(t, err)
	s.apply(m, true, codec.EncodeInit(schema, 1))
	s.clockOffset = expiryStep
	s.sweep()
	s.wantEdgesAndEntries(1, 2)
	for m.Applied().Purge != nil {
		s.apply(m, true, nextPurgeStep(t, m))
	}
	s.wantEdgesAndEntries(1, 1)
}

func TestCheckComparesQueueWithEdges(t *testing.T) {
	s := newTestCluster(t, 1)
	s.wantOutcome(graph.Changed, expiringLike(1, 2, expiryStep))
	entry := s.queuedEdges()[0]
	moved := entry
	moved.Time++
	b := s.store.NewBatch()
	graphtest.Must(t, errors.Join(b.Delete(entry.Key()), b.Set(moved.Key(), nil), b.Commit(kv.NoSync), b.Close()))
	r, err := check.Offline(t.Context(), s.store, nil)
	if text := fmt.Sprint(r.Findings); err != nil || r.Faults != 2 ||
		!strings.Contains(text, "is not in the expiry queue") || !strings.Contains(text, "no such edge expires") {
		t.Fatalf("got findings %s and error %v, want a missing and a stale entry", text, err)
	}
}

func TestBurstOfTombstonesDoesNotDelayEdges(t *testing.T) {
	s := newTestCluster(t, 1)
	s.setLikeOptions(`"conflicts":{"by_time":"1h"}`)
	var ms []graph.Mutation
	for note := range uint64(600) { // more than two commands delete
		ms = append(ms, likeAt(graph.OpDelete, 1, note, 1))
	}
	s.apply(s.machines[0], true, graphtest.MutateCommand(ms...))
	s.wantOutcome(graph.Changed, expiringLike(1, 600, 4000*expiryStep))
	s.clockOffset = 4000 * expiryStep
	res := s.apply(s.machines[0], true, []byte{codec.CmdExpire})[0]
	if want := (codec.ExpireResult{More: true}); res != want {
		t.Errorf("the sweep returned %+v, want %+v", res, want)
	}
	s.wantEdgesAndEntries(0, 0)
}

func TestRepairRestoresQueueEntries(t *testing.T) {
	s := newJobCluster(t, 1)
	s.setLikeOptions(`"ttl":"1h"`)
	friend := expiringLike(3, 4, expiryStep)
	def, _ := graphtest.WithFriends().EdgeType("friend")
	friend.Type = def.ID
	for _, mu := range []graph.Mutation{expiringLike(1, 1, expiryStep), expiringLike(1, 2, expiryStep), friend} {
		s.wantOutcome(graph.Changed, mu)
	}
	s.markVertex(graph.VertexHide, graph.Vertex{Type: 2, ID: 2}, true)
	s.finishJobs()
	want, b := s.queuedEdges(), s.store.NewBatch()
	for _, x := range want {
		graphtest.Must(t, b.Delete(x.Key()))
	}
	graphtest.Must(t, errors.Join(b.Commit(kv.NoSync), b.Close()))
	s.restart(0)
	r, err := check.Offline(t.Context(), s.store, nil)
	graphtest.Must(t, err)
	for range 2 { // A repair may be repeated.
		s.apply(s.machines[0], true, codec.EncodeRepairInverse(r.Repairs.Edges))
	}
	if got := s.queuedEdges(); r.Faults != 3 || !slices.Equal(got, want) {
		t.Fatalf("repairing %q left the entries %v, want %v", r.Findings, got, want)
	}
	s.clockOffset = expiryStep
	s.sweep()
	s.wantEdgesAndEntries(0, 0)
}
