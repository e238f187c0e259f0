package restore

import (
	"errors"
	"strings"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
)

// A change is a record and its commit time.
type change struct {
	time int64
	codec.Record
}

const (
	until  = 100
	onTime = until
	late   = until + 1
)

// replay is like replayArchive, but returns the store.
func replay(t *testing.T, changes ...change) kv.Store {
	t.Helper()
	return replayArchive(t, changes...).store
}

// replayArchive applies the changes to an empty backup with two shards, and checks the result.
func replayArchive(t *testing.T, changes ...change) *Archive {
	t.Helper()
	a := New(kvtest.NewMem(graph.Merger()))
	for _, d := range graph.InitialOwners(2) {
		graphtest.OpenInitialized(t, a.store, d.Shard, 2).Close()
		a.shards[d.Shard] = &Shard{ID: d.Shard, First: d.First, Last: d.Last}
	}
	graphtest.Must(t, a.Replay(t.Context(), until, 0, func(add func([]byte) error) (err error) {
		for i, c := range changes {
			w := codec.RowWriter{ChangeLog: true, CommitTime: c.time}
			c.Position = graph.Position(i + 1)
			w.Add(&c.Record)
			err = errors.Join(err, add(w.Buf))
		}
		return err
	}))
	if r, err := a.Check(t.Context(), nil); err != nil || r.Faults+r.Skipped > 0 {
		t.Fatalf("check = %+v, %v; want a clean result", r, err)
	}
	return a
}

func stateChange(time int64, key, value []byte) change {
	return change{time, codec.Record{Kind: codec.RecState, Key: string(key), Props: value}}
}

// The shards' clocks differ, so the end of a replay can separate a job from its changes of edges.
func TestReplayRestartsInterruptedJobs(t *testing.T) {
	user, id := graphtest.CrossShardPair()
	like := graphtest.EdgeDef(1)
	note := like.InverseList(id).Vertex
	edge := func(time int64, kind codec.RecordKind) change {
		return change{time, codec.Record{
			Kind: kind, List: like.ForwardList(user), Neighbor: id, Time: 1, Bits: byte(codec.HiddenByDestination),
		}}
	}
	mark := func(time int64, state graph.VertexState) change {
		if state == graph.VertexActive {
			return stateChange(time, codec.MarkKey(nil, note), nil)
		}
		m := codec.Mark{State: state, Scanned: true, LastRequest: 1 << 50}
		return stateChange(time, codec.MarkKey(nil, note), m.Encode())
	}
	added, hidden := edge(onTime, codec.RecAdd), edge(onTime, codec.RecHide)
	for name, test := range map[string]struct {
		changes []change
		want    graph.VertexState
	}{
		"hidden":          {[]change{added, hidden, mark(onTime, graph.VertexHidden)}, graph.VertexHidden},
		"deleting":        {[]change{mark(onTime, graph.VertexDeleting), added}, graph.VertexDeleting},
		"before a delete": {[]change{added, mark(late, graph.VertexDeleting)}, graph.VertexActive},
		"edge hidden late": {
			[]change{added, mark(onTime, graph.VertexHidden), edge(late, codec.RecHide)}, graph.VertexHiding,
		},
		"job starts late": {[]change{mark(late, graph.VertexHiding), hidden}, graph.VertexUnhiding},
		"edge shown late": {
			[]change{hidden, mark(onTime, graph.VertexActive), edge(late, codec.RecAdd)}, graph.VertexUnhiding,
		},
	} {
		t.Run(name, func(t *testing.T) {
			store := replay(t, test.changes...)
			var got codec.Mark
			if row, err := store.Get(nil, codec.MarkKey(nil, note)); !errors.Is(err, kv.ErrNotFound) {
				got, err = codec.DecodeMark(row)
				graphtest.Must(t, err)
			}
			keptProgress := got.Running() && got.Scanned
			if got.State != test.want || keptProgress || got.LastRequest != 0 {
				t.Errorf("got the mark %+v, want the state %v and no progress", got, test.want)
			}
			if lists, _ := graphtest.ForwardLists(t, store); len(lists) != 1 {
				t.Errorf("got the forward lists %v, want one with the edge", lists)
			}
		})
	}
}

// A request that joins a running clear is logged with its own bound, which must not replace that of the job.
func TestReplayKeepsBoundOfRunningClear(t *testing.T) {
	user := graphtest.EdgeDef(1).ForwardList(1).Vertex
	clearing := func(job uint64, before int64) change {
		m := codec.Mark{Job: job, StartTime: onTime, Clear: graph.Clear{Type: 1, Until: before}}
		return stateChange(onTime, codec.MarkKey(nil, user), m.Encode())
	}

	store := replay(t, clearing(1, 20), clearing(2, 30), clearing(3, 10))
	row, err := store.Get(nil, codec.MarkKey(nil, user))
	graphtest.Must(t, err)
	if got, err := codec.DecodeMark(row); err != nil || got.Clear.Until != 30 {
		t.Errorf("got the mark %+v and the error %v, want the bound 30", got, err)
	}
}

func TestReplayIncludesLateStringIDs(t *testing.T) {
	text := strings.Replace(graph.DefaultSchema().YAML(), "edges:", "    - {name: tag, id: 9, ids: string}\nedges:", 1)
	schema, err := graph.ParseSchema([]byte(text + "    - {name: tagged, id: 9, from: user, to: tag}\n"))
	graphtest.Must(t, err)
	schema.Version = 5
	tagged, _ := schema.EdgeType("tagged")
	tag, unknown := graph.Vertex{Type: 9, ID: 7}, graph.Vertex{Type: 10, ID: 7}
	schemaKey := codec.AppendLocalKey(nil, 0, codec.LocalSchema)
	store := replay(t,
		stateChange(late, schemaKey, schema.Encode()), // This shard's clock is ahead.
		stateChange(late, codec.StringIDKey(tag), []byte("go")),
		stateChange(late, codec.StringIDKey(unknown), []byte("of a later type")),
		stateChange(onTime, schemaKey, schema.Encode()),
		change{onTime, codec.Record{Kind: codec.RecAdd, List: tagged.ForwardList(1), Neighbor: tag.ID, Time: 1}},
	)
	for v, want := range map[graph.Vertex]string{tag: "go", unknown: ""} {
		if got, err := codec.ReadStringID(store, v); err != nil || got != want {
			t.Errorf("string ID of %v = %q, %v; want %q", v, got, err, want)
		}
	}
}

func TestHasReplayedChanges(t *testing.T) {
	like := codec.Record{Kind: codec.RecAdd, List: graphtest.EdgeDef(1).ForwardList(1), Neighbor: 7, Time: 1}
	schemaOf := func(version uint64) change {
		schema := graph.DefaultSchema()
		schema.Version = version
		return stateChange(onTime, codec.AppendLocalKey(nil, 0, codec.LocalSchema), schema.Encode())
	}

	for name, test := range map[string]struct {
		change change
		want   bool
	}{
		"edge":         {change{onTime, like}, true},
		"late edge":    {change{late, like}, false},
		"new schema":   {schemaOf(5), true},
		"known schema": {schemaOf(1), false},
	} {
		if got := replayArchive(t, test.change).HasReplayedChanges(); got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}
