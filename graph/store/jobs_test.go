package store

import (
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

func TestStepsSpanVerticesAndCallers(t *testing.T) {
	var jobs []*codec.RunningJob
	add := func(n int, mark codec.Mark) {
		for range n {
			jobs = append(jobs, &codec.RunningJob{Vertex: graph.Vertex{ID: uint64(len(jobs))}, Mark: mark})
		}
	}
	add(1, codec.Mark{Caller: "moderator", Total: 1e6})
	add(1, codec.Mark{Caller: "moderator", Scanned: true})
	add(1000, codec.Mark{Caller: "moderator", Total: 10})

	steps := chooseScans(jobs, smallJobStep)
	if len(steps) != 84 || steps[0].Vertex.ID != 0 || steps[1].Vertex.ID != 2 {
		t.Errorf("got %d steps that start with %+v, want the long list and 83 short ones", len(steps), steps[:2])
	}

	add(1, codec.Mark{Caller: "erasure", Total: 10})
	steps = chooseScans(jobs, smallJobStep)
	if last := steps[len(steps)-1]; last.Vertex != jobs[len(jobs)-1].Vertex {
		t.Errorf("the last step is %+v, want that of the second caller", last)
	}
}
