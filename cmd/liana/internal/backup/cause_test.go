package backup_test

import (
	"maps"
	"path/filepath"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func TestOnlyOrdinaryWritesHaveTheCauseApplication(t *testing.T) {
	t.Parallel()
	s := clitest.StartNode(t, "")
	location := startBackups(t, s)
	dir := t.TempDir()
	edges, counters := filepath.Join(dir, "edges.csv"), filepath.Join(dir, "counters.csv")
	resume := "--start oldest --progress-file " + filepath.Join(dir, "token")
	want := func(flags string, want map[string]int) {
		t.Helper()
		if got := clitest.CountCauses(s, flags); !maps.Equal(got, want) {
			t.Errorf("got the changes %v, want %v", got, want)
		}
	}

	s.Run("edge add user:1 like note:7")
	s.Run("counter incr note:7 views 5")
	want(resume, map[string]int{"APPLICATION EDGE_ADDED": 1, "APPLICATION COUNTER_CHANGED": 1})
	want("--start snapshot", map[string]int{"SNAPSHOT EDGE_ADDED": 1})
	s.Run("export edges --file " + edges)
	s.Run("export counters --file " + counters)

	s.Run("vertex hide user:1 --wait")
	s.Run("vertex unhide user:1 --wait")
	s.Run("vertex delete note:7 --wait")
	want(resume, map[string]int{"JOB EDGE_ADDED": 1, "JOB EDGE_DELETED": 2, "JOB COUNTER_CHANGED": 1})

	runUndo(s, "vertex "+location+" note:7 --yes")
	// Two changes belong to the counter with which an undo records itself.
	want(resume, map[string]int{"UNDO EDGE_ADDED": 1, "UNDO COUNTER_CHANGED": 3})

	s.Run("edge delete user:1 like note:7")
	s.Run("counter incr note:7 views 1")
	clitest.CountCauses(s, resume)
	s.Run("import edges --restore-erased " + edges)
	s.Run("import counters --restore-erased " + counters)
	s.Run("import counters --restore-erased --add once " + counters)
	want(resume, map[string]int{"IMPORT EDGE_ADDED": 1, "IMPORT COUNTER_CHANGED": 2})

	forged := &lianav1.DeleteCounterRequest{Counter: &lianav1.CounterRef{Key: "k"}, Cause: lianav1.Cause_REPAIR}
	_, err := lianav1.NewCountersClient(s.Dial()).Delete(t.Context(), forged)
	if status.Code(err) != codes.InvalidArgument {
		t.Errorf("a write with the cause REPAIR returned %v, want an invalid argument", err)
	}
}
