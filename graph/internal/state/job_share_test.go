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
	start := func(caller string, op graph.VertexOp, id uint64) error {
		v := graph.Vertex{Type: userType, ID: id}
		cmd := codec.MarkCommand{Op: op, Vertex: v, Caller: caller}
		return s.apply(s.owner(v), true, cmd.Encode())[0].(codec.MarkResult).Rejected
	}

	exhausted := func() string { return s.machines[0].Views().Peek().ExhaustedJobShare() }

	next := uint64(1)
	for _, c := range []struct {
		caller string
		want   int
	}{{"first", 889}, {"second", 99}, {"third", 11}} {
		for i := range c.want {
			if got := exhausted(); c.caller == "first" && got != "" {
				t.Fatalf("after %d jobs, the share counts as exhausted: %s", i, got)
			}
			if err := start(c.caller, graph.VertexHide, next); err != nil {
				t.Fatalf("job %d of %s: %v", i, c.caller, err)
			}
			next++
		}

		err := start(c.caller, graph.VertexHide, next)
		if !errors.Is(err, graph.ErrTooManyJobs) || !strings.Contains(err.Error(), "889 by first") {
			t.Fatalf("one more job of %s: got %v, want ErrTooManyJobs with the largest holder", c.caller, err)
		}
		if got := exhausted(); !strings.Contains(got, "889 by first") {
			t.Fatalf("ExhaustedJobShare returns %q, want the largest holder", got)
		}
	}

	if err := start("first", graph.VertexDelete, 1); err != nil {
		t.Errorf("replacing a running job: %v", err)
	}
}
