package state_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/watch"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

// forEachReported calls fn with the stored changes of a shard's forward edges and counters after a position.
func (tc *testCluster) forEachReported(id uint32, after graph.Position, fn func(*graph.Change)) {
	schema := tc.machines[id].Applied().Schema
	rows := kv.PrefixSpan(codec.AppendLocalKey(nil, id, codec.LocalChange))
	graphtest.Must(tc.t, kv.ForEach(tc.store, rows, func(_, row []byte) error {
		return codec.ForEachChange(row, after, func(c *graph.Change) {
			if new(watch.Filter).Matches(schema, c) {
				fn(c)
			}
		})
	}))
}

func isClientWrite(cmd []byte) bool {
	return len(cmd) > 0 && slices.Contains([]byte{codec.CmdMutate, codec.CmdEdit, codec.CmdGuard}, cmd[0])
}

// verifyCauses checks that only a client's write has caused changes that claim to come from one.
func (tc *testCluster) verifyCauses() {
	for _, id := range tc.ids() {
		tc.forEachReported(id, 0, func(c *graph.Change) {
			if c.Cause.IsWrite() && tc.withoutWrites[c.CommitTime] {
				tc.t.Errorf("shard %d has logged %+v for an entry without a write", id, *c)
			}
		})
	}
}

// causeLog remembers how far a test has read the change logs.
type causeLog struct {
	*jobCluster
	read map[uint32]graph.Position
}

// want finishes all work, and compares the changes since the last call, ignoring their order.
func (l causeLog) want(want ...string) {
	l.t.Helper()
	l.finishJobs()
	l.drain()

	var got []string
	for _, id := range l.ids() {
		l.forEachReported(id, l.read[id], func(c *graph.Change) {
			l.read[id] = c.Position
			if c.Kind == graph.CounterChanged {
				got = append(got, fmt.Sprintf("%v %+d=%d", c.Cause, c.Delta, c.Value))
			} else {
				got = append(got, fmt.Sprint(c.Cause, " ", []string{"added", "deleted", "updated"}[c.Kind-1]))
			}
		})
	}

	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		l.t.Errorf("got the changes %q, want %q", got, want)
	}
}

func TestChangesHaveTheirCauses(t *testing.T) {
	s := newJobCluster(t, 2)
	log := causeLog{s, map[uint32]graph.Position{}}
	userID, noteID := graphtest.CrossShardPair()
	user, note := graph.Vertex{Type: 1, ID: userID}, graph.Vertex{Type: 2, ID: noteID}
	like := func(op graph.Op, cause graph.Cause, expireAt int64) {
		mu := expiringLike(userID, noteID, expireAt)
		mu.Op, mu.Cause = op, cause
		s.wantOutcome(graph.Changed, mu)
	}

	for _, cause := range []graph.Cause{graph.CauseApplication, graph.CauseImport, graph.CauseUndo} {
		like(graph.OpAdd, cause, 0)
		like(graph.OpUpsert, cause, expiryStep)
		like(graph.OpDelete, cause, 0)
		log.want(cause.String()+" added", cause.String()+" updated", cause.String()+" deleted")
	}

	t.Log("a write that finds an overdue edge is not the cause of its deletion")
	like(graph.OpAdd, graph.CauseApplication, expiryStep)
	s.clockOffset = expiryStep
	like(graph.OpAdd, graph.CauseImport, 0)
	log.want("APPLICATION added", "EXPIRY deleted", "IMPORT added")

	for _, v := range []graph.Vertex{user, note} {
		s.markVertex(graph.VertexHide, v, true)
		log.want("JOB deleted")
		s.markVertex(graph.VertexUnhide, v, true)
		log.want("JOB added")
	}

	published, _ := graph.DefaultSchema().EdgeType("published")
	s.wantOutcome(graph.Changed, graph.Mutation{Op: graph.OpAdd, Type: published.ID, Src: userID, Dst: noteID})
	log.want("APPLICATION added", "DERIVED +1=1")

	t.Log("one Raft log entry sums up only the edits that have the same cause")
	view := graph.CounterEdit{Counter: graph.CounterRef{Vertex: note, Metric: 1}, Kind: counter.Add, Value: 1}
	imported := view
	imported.Value, imported.Cause = 100, graph.CauseImport
	s.apply(s.owner(note), true, graphtest.EditCommand("", view, view, imported), graphtest.EditCommand("", view))
	log.want("APPLICATION +2=2", "IMPORT +100=102", "APPLICATION +1=103")

	s.markVertex(graph.VertexDelete, note, true)
	log.want("JOB -103=0", "JOB deleted", "JOB deleted", "DERIVED -1=0")
}
