package state_test

import (
	"fmt"
	"math/rand"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// Each command starts or continues the jobs of many vertices that are connected to each other. Splits, restarts and
// delayed deliveries come in between.
func TestSetsOfVerticesMatchModel(t *testing.T) {
	t.Parallel()
	for seed := range testscale.LowerForShort[int64](10, 1) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewSource(seed))
			s := newJobCluster(t, 1+rng.Intn(3))
			types := []graph.EdgeType{1, 3, 4, graphtest.FriendType}
			for range 150 {
				src := uint64(rng.Intn(6))
				dst := uint64(6 + rng.Intn(6))
				add := graph.Mutation{Op: graph.OpAdd, Type: types[rng.Intn(len(types))], Src: src, Dst: dst, Time: 1}
				s.mutateEdge(add, false)
			}

			ops := []graph.VertexOp{graph.VertexHide, graph.VertexUnhide, graph.VertexHide, graph.VertexDelete}
			for _, op := range ops {
				s.markRandomSet(rng, op)
				for range rng.Intn(8) {
					s.stepAllJobs(uint64(1 + rng.Intn(3)))
					s.randomBackgroundStep(rng)
				}
				if rng.Intn(2) == 0 {
					s.finishAndVerify()
				}
			}
			s.finishAndVerify()
		})
	}
}

// markRandomSet starts jobs with one command for each shard. A vertex can appear twice.
func (jc *jobCluster) markRandomSet(rng *rand.Rand, op graph.VertexOp) {
	byShard := map[uint32][]codec.MarkCommand{}
	for range 12 {
		v := graph.Vertex{Type: graph.VertexType(1 + rng.Intn(2)), ID: uint64(rng.Intn(12))}
		id := jc.owner(v).Config().ID
		byShard[id] = append(byShard[id], codec.MarkCommand{Op: op, Vertex: v})
	}

	for _, id := range jc.ids() {
		cmds := byShard[id]
		for i, res := range jc.apply(jc.machines[id], true, codec.EncodeMarks(cmds...))[0].([]codec.MarkResult) {
			graphtest.Must(jc.t, res.Rejected)
			jc.recordMark(cmds[i].Vertex, res)
		}
	}
}

func (jc *jobCluster) stepAllJobs(edges uint64) {
	for _, id := range jc.ids() {
		var steps []codec.JobStep
		for _, j := range jc.machines[id].Applied().Jobs {
			steps = append(steps, graphtest.JobStep(jc.t, jc.machines[id], j, int(edges)))
		}
		jc.apply(jc.machines[id], true, codec.EncodeJobSteps(steps...))
	}
}
