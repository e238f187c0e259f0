package commands

import (
	"maps"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// countCauses runs a watch until it has caught up, and counts its changes by cause and kind.
func countCauses(s endpoint, flags string) map[string]int {
	s.t.Helper()
	counts := map[string]int{}
	for line := range strings.Lines(s.run("watch --until-caught-up -o json " + flags)) {
		c := new(lianav1.Change)
		if err := protojson.Unmarshal([]byte(line), c); err != nil {
			s.t.Fatal(err)
		}
		counts[c.Cause.String()+" "+c.Kind.String()]++
	}
	return counts
}

func TestOnlyOrdinaryWritesHaveTheCauseApplication(t *testing.T) {
	t.Parallel()
	s := startNode(t, "")
	location := startBackups(t, s)
	dir := t.TempDir()
	edges, counters := filepath.Join(dir, "edges.csv"), filepath.Join(dir, "counters.csv")
	resume := "--start oldest --progress-file " + filepath.Join(dir, "token")
	want := func(flags string, want map[string]int) {
		t.Helper()
		if got := countCauses(s, flags); !maps.Equal(got, want) {
			t.Errorf("got the changes %v, want %v", got, want)
		}
	}

	s.run("edge add user:1 like note:7")
	s.run("counter incr note:7 views 5")
	want(resume, map[string]int{"APPLICATION EDGE_ADDED": 1, "APPLICATION COUNTER_CHANGED": 1})
	want("--start snapshot", map[string]int{"SNAPSHOT EDGE_ADDED": 1})
	s.run("export edges --file " + edges)
	s.run("export counters --file " + counters)

	s.run("vertex hide user:1 --wait")
	s.run("vertex unhide user:1 --wait")
	s.run("vertex delete note:7 --wait")
	want(resume, map[string]int{"JOB EDGE_ADDED": 1, "JOB EDGE_DELETED": 2, "JOB COUNTER_CHANGED": 1})

	runUndo(s, "vertex "+location+" note:7 --yes")
	// Two changes belong to the counter with which an undo records itself.
	want(resume, map[string]int{"UNDO EDGE_ADDED": 1, "UNDO COUNTER_CHANGED": 3})

	s.run("edge delete user:1 like note:7")
	s.run("counter incr note:7 views 1")
	countCauses(s, resume)
	s.run("import edges " + edges)
	s.run("import counters " + counters)
	s.run("import counters --add once " + counters)
	want(resume, map[string]int{"IMPORT EDGE_ADDED": 1, "IMPORT COUNTER_CHANGED": 2})

	forged := &lianav1.DeleteCounterRequest{Counter: &lianav1.CounterRef{Key: "k"}, Cause: lianav1.Cause_REPAIR}
	_, err := lianav1.NewCountersClient(s.dial()).Delete(t.Context(), forged)
	if status.Code(err) != codes.InvalidArgument {
		t.Errorf("a write with the cause REPAIR returned %v, want an invalid argument", err)
	}
}

func TestRepairFromAnotherDatabaseIsAnImport(t *testing.T) {
	t.Parallel()
	source, s := startRedis(t), startNode(t, "")
	source.run("SADD likers:7 1")
	mustRun(t, redisArgs(t, "import", source, s.addr, settings{"set": "likers:{note}=user:like:note"})...)
	source.run("SADD likers:7 2 3")
	source.run("SREM likers:7 1")
	mustRun(t, redisArgs(t, "verify", source, s.addr, settings{"set": "likers:{note}=user:like:note"},
		"--full", "--repair", "--trust-source", "--save-dir", t.TempDir())...)

	want := map[string]int{"IMPORT EDGE_ADDED": 3, "IMPORT EDGE_DELETED": 1}
	if got := countCauses(s, "--start oldest"); !maps.Equal(got, want) {
		t.Errorf("got the changes %v, want %v", got, want)
	}
}
