package state_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

func TestOneCallerCannotStartAllJobs(t *testing.T) {
	testscale.SkipRace(t, "the test has one goroutine")
	s := newJobCluster(t, 1)
	userType := graphtest.EdgeDef(graphtest.FriendType).From
	next := uint64(1)
	// start requests n jobs. It returns the number that have started, and the last rejection.
	start := func(caller string, op graph.VertexOp, n int) (started int, rejected error) {
		var cmds []codec.MarkCommand
		for range n {
			v := graph.Vertex{Type: userType, ID: next}
			cmds = append(cmds, codec.MarkCommand{Op: op, Vertex: v, Caller: caller})
			next++
		}

		for len(cmds) > 0 { // The work budget postpones the others.
			results := s.apply(s.machines[0], true, codec.EncodeMarks(cmds...))[0].([]codec.MarkResult)
			cmds = cmds[len(results):]
			for _, r := range results {
				if r.Rejected == nil {
					started++
				}
				rejected = r.Rejected
			}
		}
		return started, rejected
	}
	exhausted := func() string { return s.machines[0].Views().Peek().ExhaustedJobShare() }

	if n, err := start("first", graph.VertexHide, 2*graph.MaxBatch); n != 2*graph.MaxBatch || exhausted() != "" {
		t.Fatalf("started %d jobs of two batches with the error %v, and the condition %q", n, err, exhausted())
	}

	for _, c := range []struct {
		caller string
		want   int
	}{{"first", 2223}, {"second", 2469}, {"third", 274}} {
		n, err := start(c.caller, graph.VertexHide, c.want+1)
		if n != c.want || !errors.Is(err, graph.ErrTooManyJobs) || !strings.Contains(err.Error(), "22223 by first") {
			t.Fatalf("%s: got %d jobs and %v, want %d and ErrTooManyJobs with the largest holder",
				c.caller, n, err, c.want)
		}
		if got := exhausted(); !strings.Contains(got, "22223 by first") {
			t.Fatalf("ExhaustedJobShare returns %q, want the largest holder", got)
		}
	}

	next = 1
	if _, err := start("first", graph.VertexDelete, 1); err != nil {
		t.Errorf("replacing a running job: %v", err)
	}
}
