package state_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// onlyFollows returns the default schema after everything but users and follows has been dropped.
func onlyFollows(t *testing.T) *graph.Schema {
	file, err := graph.ParseSchema([]byte("vertices: [{name: user}]\nedges: [{name: follow, from: user, to: user}]"))
	graphtest.Must(t, err)
	s, err := graph.DefaultSchema().Successor(file)
	graphtest.Must(t, err)
	return s
}

// keysAfterPurge returns the keys of the data rows, tree markers and purge cursors in store.
func keysAfterPurge(t *testing.T, store kv.Store) (keys []string) {
	it, err := store.NewIter(kv.Span{})
	graphtest.Must(t, err)
	defer it.Close()
	for ok := it.First(); ok; ok = it.Next() {
		if k := it.Key(); k[0] != 0xff || k[6] == codec.LocalPurge {
			keys = append(keys, fmt.Sprintf("%x", k))
		}
	}
	return keys
}

func nextPurgeStep(t *testing.T, m *state.Machine) []byte {
	v, err := m.Views().Acquire()
	graphtest.Must(t, err)
	defer v.Release()
	if v.Purge == nil {
		return nil
	}
	step, err := v.NextPurge(500, 700)
	graphtest.Must(t, err)
	return step.Encode()
}

// The model is a shard that never had the dropped data.
func TestPurgeLeavesOnlyRemainingTypes(t *testing.T) {
	testscale.SkipRace(t, "one goroutine applies thousands of writes")
	var kept, dropped []graph.Mutation
	for i := range uint64(3000) {
		dropped = append(dropped, graph.Mutation{
			Op: graph.OpAdd, Type: 1, Src: i, Dst: 7, Time: int64(graph.Mix64(i) >> 20),
		})
		if i < 50 {
			kept = append(kept, graph.Mutation{Op: graph.OpAdd, Type: 3, Src: i, Dst: i + 1})
			dropped = append(dropped, graph.Mutation{Op: graph.OpAdd, Type: 4, Src: i, Dst: i})
		}
	}
	replay := func(log ...[]byte) []string { // applies all entries in one batch
		store := kvtest.NewMem(graph.Merger())
		m := graphtest.OpenInitialized(t, store, 0, 1)
		defer m.Close()
		for _, cmd := range log {
			_, err := graphtest.ApplyCommands(m, 1, cmd)
			graphtest.Must(t, err)
		}
		graphtest.Commit(t, m)
		return keysAfterPurge(t, store)
	}
	want := replay(graphtest.MutateCommand(kept...))
	note := graph.Vertex{Type: 2, ID: 8}
	views := graphtest.EditCommand("", graph.CounterEdit{
		Counter: graph.CounterRef{Vertex: note, Metric: 1}, Kind: counter.Add, Value: 1, ExpireAt: 1e9,
	})
	for _, split := range []bool{false, true} {
		store := kvtest.NewMem(graph.Merger())
		m := graphtest.OpenInitialized(t, store, 0, 1)
		var log [][]byte
		apply := func(cmds ...[]byte) {
			for _, cmd := range cmds {
				graphtest.MustApply(t, m, 1, cmd)
			}
			log = append(log, cmds...)
		}
		finish := func(shard uint32) {
			for {
				m.Close()
				if report, err := check.Offline(t.Context(), store, nil); err != nil || report.Faults > 0 {
					t.Fatalf("check during the purge: %v, %v", report.Findings, err)
				}
				m = graphtest.OpenInitialized(t, store, shard, 1)
				step := nextPurgeStep(t, m)
				// The deletion of a vertex must not end while its edges of a dropped type may remain.
				res, err := m.ApplyCommand(codec.Barrier{}.Encode())
				graphtest.Must(t, err)
				if (res.(codec.DeliverResult).Rejected != "") != (step != nil) {
					t.Fatalf("a drain returned %+v, but the purge is running: %t", res, step != nil)
				}
				if step == nil {
					return
				}
				apply(step, step)
			}
		}
		apply(graphtest.MutateCommand(kept...), graphtest.MutateCommand(dropped...), views,
			codec.EncodeMarks(codec.MarkCommand{Op: graph.VertexHide, Vertex: note}))
		list, err := edgelist.Open(&codec.UncachedSource{Key: graphtest.LikesOfNote(7), Rows: store})
		if err != nil || !list.IsTree() {
			t.Fatalf("the test needs a list in tree form (error %v)", err)
		}
		apply(codec.EncodeInit(onlyFollows(t), 1), graphtest.MutateCommand(dropped[0]))
		if split {
			apply(codec.Split{Child: 1, At: 100}.Encode(), nextPurgeStep(t, m))
			finish(1)
		}
		finish(0)
		m.Close()
		if got := keysAfterPurge(t, store); !slices.Equal(got, want) {
			t.Errorf("split %t: %d rows remain, want %d", split, len(got), len(want))
		}
		if !split && !slices.Equal(replay(log...), want) {
			t.Error("a replica that applies the log in one batch has other rows")
		}
	}
}

func TestDeliveryOfDroppedTypeIsAcknowledgedAndIgnored(t *testing.T) {
	store := kvtest.NewMem(graph.Merger())
	sender, receiver := graphtest.NewMachine(t, 0, 2), graphtest.OpenInitialized(t, store, 1, 2)
	defer sender.Close()
	defer receiver.Close()
	user, note := graphtest.CrossShardPair()
	graphtest.MustApply(t, sender, 1,
		graphtest.MutateCommand(graph.Mutation{Op: graph.OpAdd, Type: 1, Src: user, Dst: note}))
	graphtest.MustApply(t, receiver, 1, codec.EncodeInit(onlyFollows(t), 2))
	graphtest.MustApply(t, receiver, 1, nextPurgeStep(t, receiver))
	d := codec.Delivery{SchemaVersion: 1, UpTo: sender.Views().Peek().Position, Rows: graphtest.OutboxTo(t, sender, 1)}
	res := graphtest.MustApply(t, receiver, 1, d.Encode())[0].([]codec.DeliverResult)[0]
	if keys := keysAfterPurge(t, store); res.Cursor != d.UpTo || len(keys) > 0 {
		t.Errorf("got %+v and rows %v, want an acknowledgment and no rows", res, keys)
	}
}
