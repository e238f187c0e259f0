package state_test

import (
	"fmt"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
)

// likeCluster has one like, from a user in shard 0 to a note in shard 1.
type likeCluster struct {
	*jobCluster
	user, note graph.Vertex
}

func newLikeCluster(t *testing.T, hidden bool) likeCluster {
	user, note := graphtest.CrossShardPair()
	s := likeCluster{newJobCluster(t, 2), graph.Vertex{Type: 1, ID: user}, graph.Vertex{Type: 2, ID: note}}
	s.mutateEdge(s.like(graph.OpAdd, user, note), true)
	s.drain()
	if hidden {
		s.runJob(graph.VertexHide)
	}
	return s
}

func (c likeCluster) runJob(op graph.VertexOp) {
	c.markVertex(op, c.note, true)
	c.finishJobs()
}

// copies returns the states of the forward and the inverse copy of the like.
func (c likeCluster) copies() (forward, inverse string) {
	find := func(v, neighbor graph.Vertex, visible, hidden graph.Direction) string {
		for name, dir := range map[string]graph.Direction{"visible": visible, "hidden": hidden} {
			key := graph.ListKey{Vertex: v, Type: 1, Dir: dir}
			list, err := c.view(key).List(key)
			graphtest.Must(c.t, err)
			_, found, err := list.Get(neighbor.ID)
			graphtest.Must(c.t, err)
			if found {
				return name
			}
		}
		return "absent"
	}
	return find(c.user, c.note, graph.Out, graph.HiddenOut), find(c.note, c.user, graph.In, graph.HiddenIn)
}

func (c likeCluster) wantLike(when, want string) {
	c.t.Helper()
	if forward, inverse := c.copies(); forward != want || inverse != want {
		c.t.Errorf("%s, the copies of the like are %s and %s, want %s", when, forward, inverse, want)
	}
}

// promote recovers both shards, loses all acknowledged records that they lack, and repairs the result.
func (c likeCluster) promote() {
	c.recoverShards(1, c.ids())
	c.repairAll(nil)
	c.finishJobs()
}

// A job that has survived on the shard of its vertex gets its full effect. One that is lost there must be repeated.
func TestVertexJobThatOneShardHasLost(t *testing.T) {
	const hide, unhide, remove = graph.VertexHide, graph.VertexUnhide, graph.VertexDelete
	goals := map[graph.VertexOp]string{hide: "hidden", unhide: "visible", remove: "absent"}

	for i, c := range []struct {
		op       graph.VertexOp
		loser    uint32 // the shard that loses the whole job
		finished bool   // if false, the note's shard has seen only the acknowledgment of its request
		want     string // the like after the repair
	}{
		{hide, 0, false, "hidden"},
		{hide, 0, true, "hidden"},
		{hide, 1, true, "visible"},
		{remove, 0, false, "absent"},
		{remove, 0, true, "absent"},
		{remove, 1, true, "absent"},
		{unhide, 0, false, "visible"},
		{unhide, 0, true, "visible"},
		{unhide, 1, true, "hidden"},
	} {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			s := newLikeCluster(t, c.op == unhide)
			if c.finished {
				s.runJob(c.op)
			} else {
				s.markVertex(c.op, s.note, true)
				s.stepJob(s.machines[1], 0, 10, true)
				s.deliver(0, s.nextDelivery(1, 0, 100), false)
			}
			s.trimAll()

			s.lose(c.loser, newLikeCluster(t, c.op == unhide).jobCluster)
			s.promote()
			s.wantLike("after the repair", c.want)

			s.runJob(c.op)
			s.wantLike("after the remedy", goals[c.op])
		})
	}
}
