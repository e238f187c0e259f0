package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/server/testenv"
)

// plantedBugEnv selects the active bug of a binary that was built with plantBugs.
const plantedBugEnv = "LIANA_PLANTED_BUG"

// sourceEdit replaces the only occurrence of old in a file. In new, $OLD stands for old, and $BUG for a
// condition that is true if the bug is active.
type sourceEdit struct{ file, old, new string }

type plantedBug struct {
	name  string
	edits []sourceEdit
	// procedure names the procedure of the simulation that must catch the bug. If it is empty, ordinary seeds must.
	procedure string
	// needsRegions is true if TestRegionSimulation must catch the bug instead.
	needsRegions bool
	// needsDividedData is true if TestDividedSimulation must catch the bug instead.
	needsDividedData bool
	// firstSeed is the seed with which the search starts. The default is 1.
	firstSeed int
}

func plantedBugs() []plantedBug {
	bug := func(name, file, old, new string) plantedBug {
		return plantedBug{name: name, edits: []sourceEdit{{file, old, new}}}
	}
	return append(regionBugs(), []plantedBug{
		{name: "copy ignores its token", needsDividedData: true, edits: []sourceEdit{{
			"cache/countcopy/read.go",
			"r.session.Requirement(slot, slot).MetAt(round.Through)",
			"($OLD || $BUG)",
		}}},
		{name: "copy ignores the staleness bound", needsDividedData: true, edits: []sourceEdit{
			{"cache/countcopy/follow.go", "if !f.IsFresh(round, now)", "$OLD && (round == nil || !$BUG)"},
		}},
		{name: "copy is not refreshed", needsDividedData: true, edits: []sourceEdit{
			{"cache/countcopy/follow.go", "s := &c.slots[change.Slot]", "if $BUG { return }; $OLD"},
		}},
		bug("unsynced log", "kv/shard/internal/raftlog/committer.go",
			"return b.Commit(kv.Sync)", "if $BUG { return b.Commit(kv.NoSync) }; $OLD"),
		{
			name:      "log is not kept for absent members",
			procedure: "rolling-restart",
			edits: []sourceEdit{{
				"kv/shard/truncate.go",
				"needed := s.raft().OldestNeeded(",
				"if $BUG { limits.replayBytes = 0 }; $OLD",
			}},
		},
		bug("stalled disk stops a replica", "kv/shard/disk_health.go",
			"slowApply := s.checkApply()", "if $BUG && s.Stalled() { s.Fail(context.DeadlineExceeded) }; $OLD"),
		bug("no deduplication", "kv/dedupe/dedupe.go",
			"Save(req Request, clk Clock, result []byte) {", "$OLD if $BUG { return }"),
		bug("repeated outbox delivery", "graph/internal/state/delivery.go",
			"if r.Rec.Position <= s.Cursor", "$OLD && !$BUG"),
		bug("read ignores its token", "graph/store/read_requirements.go",
			"q.tokens = append(q.tokens, t)", "if $BUG { continue }; $OLD"),
		{name: "edge times from the local clock", edits: localEdgeTimes()},
		staleCatalogBug(),
		missingFenceBug(),
		bug("linearizable read skips ReadIndex", "graph/store/read.go",
			"case level == graph.Linearizable:", "$OLD if $BUG { return nil }"),
		bug("write does not wait for its inverse", "graph/store/write_edges.go",
			"if wait == graph.WaitBoth", "$OLD && !$BUG"),
		{name: "read replica limits unread changes", procedure: laggingSinkName, edits: []sourceEdit{
			{"server/cluster/spare_space.go", "case shard.HasVoter(node)", "$OLD || $BUG"},
		}},
		{name: "log ignores the archive", procedure: laggingArchiveName, edits: []sourceEdit{
			{"graph/store/retention.go", "hasReaders := l.HasSink || l.ArchiveTime != 0", "$OLD && !$BUG"},
		}},
		{name: "full node keeps its read replicas", procedure: laggingArchiveName, edits: []sourceEdit{
			{
				"server/cluster/read_replica_policy.go", "GetDiskFreeBytes() < headroom(c.report, c.totalBytes)",
				"$OLD && !$BUG",
			},
		}},
		{name: "node without voters claims to reject writes", procedure: laggingArchiveName, edits: []sourceEdit{
			{"server/health/node.go", "return !r.NonVoter })", "$OLD || $BUG"},
		}},
		{name: "read of older data skips read replicas", procedure: lostVotersName, edits: []sourceEdit{
			{"graph/router/read_policy.go", "case p.triesReadReplicas(shard)", "$OLD && !$BUG"},
		}},
		bug("restart forgets writers", "kv/dedupe/writers.go",
			"w, err := parseWriter(row)", "if $BUG { return nil }; $OLD"),
		{name: "split forgets writers", procedure: "retry-after-split", edits: []sourceEdit{
			{"kv/dedupe/writers.go", "CopyWriters(b kv.Batch, prefix []byte) error {", "$OLD if $BUG { return nil }"},
		}},
		bug("retry of an expired writer is applied", "kv/dedupe/dedupe.go", "if id.Late", "$OLD && !$BUG"),
		{name: "vertex jobs ignore writers", procedure: "delayed-jobs", edits: []sourceEdit{
			{"graph/internal/state/jobs.go", "if !cmd.ID.IsSet()", "$OLD || $BUG"},
		}},
		{name: "forwarded job loses its writer", procedure: "delayed-jobs", edits: []sourceEdit{
			{"server/peer/writes.go", "return &peerv1.JobRequest{",
				"if $BUG { req.ID = graph.WriteID{} }; $OLD"},
		}},
		{name: "clear of a new string ID skips the shard", procedure: "delayed-jobs", edits: []sourceEdit{
			{"server/internal/api/vertex.go", "creating(remembered || writer != nil", "$OLD && !$BUG"},
		}},
		{name: "slow change of path", procedure: "broken-link", edits: []sourceEdit{
			{"server/peer/link.go", "cancel(errSilentPath)", "if !$BUG { $OLD }"},
		}},
		{name: "duplicate stops a tail merge", procedure: "orphan", edits: []sourceEdit{{
			"edgelist/tail.go", "mergeDuplicate(r row) error {", `$OLD if $BUG { return corruptf("duplicate") }`,
		}}},
		{name: "scrub starts over", procedure: "scrub", edits: []sourceEdit{{
			"server/cluster/internal/clustercheck/steps.go", "if c.progress == nil", "$OLD || $BUG",
		}}},
		bug("window count ignores the tail", "edgelist/list.go",
			"upto := l.head.tree.count", "if $BUG { inHead = 0 }; $OLD"),
		bug("delete keeps the periods", "graph/internal/state/periods.go",
			"return effect, cs.removePeriods(", "if $BUG { return effect, nil }; $OLD"),
		bug("edge stays in its old period", "graph/internal/state/derived.go",
			"oldTime = rec.OldTime", "if !$BUG { $OLD }"),
		{name: "replay skips periods", procedure: restoreToTimeName, edits: []sourceEdit{
			{"graph/internal/state/replay.go", "return m.counters.setPeriod(", "if $BUG { return nil }; $OLD"},
		}},
		bug("increment misreads a packed count", "graph/internal/view/counters.go",
			"_, values[metricField(m)] = unpackMetric(n)", "if $BUG { n++ }; $OLD"),
		bug("packed count misses a blind add", "graph/internal/state/lists.go",
			"ls.cache.AddEdge(head, version)", "if $BUG { continue }; $OLD"),
		bug("RESP drops the delta of a metric", "server/internal/resp/cmd_hash.go",
			"delta, ok := parseInt64(args[3])", "$OLD; if $BUG { delta = 1 }"),
		bug("outbox drops its stored records", "graph/internal/outbox/resume.go",
			"err := read.run(s.views)", "$OLD; if $BUG { read.queue.rows = nil }"),
		{name: "resumed watch skips a change", edits: []sourceEdit{
			{"graph/watch/reader.go", "var f *feed", `$OLD; skip := $BUG && w.query.Token != ""`},
			{"graph/watch/reader.go", "at = update.cursors[0]",
				"$OLD; if skip && len(update.Converted) > 0 { update.Converted, skip = update.Converted[1:], false }"},
		}},
		bug("resumed watch repeats a change", "graph/watch/token.go",
			"pos := d.Uvarint()", "$OLD; if $BUG && pos > 0 { pos-- }"),
		{name: "resumed sink skips changes", procedure: laggingSinkName, edits: []sourceEdit{{
			"server/sink/plan.go", "err := checkContinues(*own, head)",
			"$OLD; if $BUG { own.Position, own.Timeline = head.Through, head.Through.Timeline(head.History) }",
		}}},
	}...)
}

// localEdgeTimes makes the leader give its wall clock's time to writes that have none. A retry keeps the time of
// the first attempt, because the server would otherwise reject it even if all clocks were right.
func localEdgeTimes() []sourceEdit {
	return []sourceEdit{
		{"graph/store/write.go", "package store", `$OLD; import plantedsync "sync"`},
		{"graph/store/write.go", "type Writer struct {", "var plantedTimes plantedsync.Map; $OLD Wall func() int64"},
		{"server/node/open.go", "n.router = router.New(",
			"n.graph.Wall = func() int64 { wall, _ := n.cfg.Host.Clock(); return wall.UnixMicro() }; $OLD"},
		{"graph/store/write_edges.go", "c := w.newMutateCall(schema, mutations, wait)", `$OLD
			for i, m := range c.mutations {
				def, _ := schema.EdgeTypeByID(m.Type)
				needsTime := m.Op != graph.OpDelete || def.ConflictWindow > 0
				if $BUG && m.Time == 0 && needsTime {
					first, _ := plantedTimes.LoadOrStore(string(m.ID.AppendName(nil)), w.Wall())
					c.mutations[i].Time = first.(int64)
				}
			}`},
	}
}

// plantBugs returns the contents of the source files that the bugs change or add, by absolute path.
func plantBugs(t *testing.T) map[string]string {
	sources := map[string]string{}
	for _, bug := range plantedBugs() {
		for _, edit := range bug.edits {
			path, err := filepath.Abs(filepath.Join("../..", edit.file))
			if err != nil {
				t.Fatal(err)
			}
			if sources[path] == "" {
				original, err := os.ReadFile(path)
				if err != nil {
					t.Fatal(err)
				}
				sources[path] = string(original)
			}
			if n := strings.Count(sources[path], edit.old); n != 1 {
				t.Errorf("%s contains %q %d times, want once; update the bug %q", edit.file, edit.old, n, bug.name)
			}
			placeholders := strings.NewReplacer("$OLD", edit.old, "$BUG", fmt.Sprintf("(plantedBug == %q)", bug.name))
			sources[path] = strings.Replace(sources[path], edit.old, placeholders.Replace(edit.new), 1)
			dir := filepath.Dir(path)
			sources[filepath.Join(dir, "planted_bug.go")] = fmt.Sprintf(
				`package %s; import "os"; var plantedBug = os.Getenv(%q)`, filepath.Base(dir), plantedBugEnv)
		}
	}
	return sources
}

func TestPlantedBugsMatchTheSources(t *testing.T) { plantBugs(t) }

// buildWithBugs builds the tests of this package with all bugs. It does not change the source tree.
func buildWithBugs(t *testing.T) (binary string) {
	replacements := map[string]string{}
	for path, source := range plantBugs(t) {
		replacements[path] = testenv.WriteFile(t, filepath.Base(path), source)
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replacements})
	if err != nil {
		t.Fatal(err)
	}
	binary = filepath.Join(t.TempDir(), "e2e.test")
	build := exec.Command("go", "test", "-c", "-vet=off", "-o", binary,
		"-overlay", testenv.WriteFile(t, "overlay.json", string(overlay)))
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build with the planted bugs: %v\n%s", err, out)
	}
	return binary
}

// TestPlantedBugsAreCaught measures whether TestSimulation is worth trusting. The model or one of its checks must
// report each bug within maxFaults. A crash of the test binary or a failure of the harness does not count.
func TestPlantedBugsAreCaught(t *testing.T) {
	if os.Getenv("LIANA_PLANT_BUGS") == "" {
		t.Skip("run make test-planted-bugs")
	}

	const (
		// maxFaults limits the search by its work, so that the result does not depend on the speed of the machine.
		maxFaults = 500
		// hangTimeout limits the whole search for one bug, in case a simulation makes no progress.
		hangTimeout = 30 * time.Minute
	)

	binary := buildWithBugs(t)
	run := func(test string, env ...string) ([]byte, error) {
		ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
		defer cancel()
		cmd := exec.CommandContext(ctx, binary, "-test.run=^"+test+"$", "-test.v", "-test.failfast")
		cmd.Env = append(append(os.Environ(), "TMPDIR="+t.TempDir()), env...)
		return cmd.CombinedOutput()
	}
	t.Run("no bug", func(t *testing.T) {
		if out, err := run("TestSimulation", "LIANA_SEED=0", "LIANA_FAULTS=0"); err != nil {
			t.Fatalf("the simulation fails without a bug: %v\n%s", err, out)
		}
	})
	for _, bug := range plantedBugs() {
		t.Run(bug.name, func(t *testing.T) {
			test := "TestSimulation"
			if bug.needsRegions {
				test = "TestRegionSimulation"
			}
			if bug.needsDividedData {
				test = "TestDividedSimulation"
			}

			start := time.Now()
			out, err := run(test, plantedBugEnv+"="+bug.name, procedureEnv+"="+bug.procedure,
				fmt.Sprint("LIANA_SEED=", max(bug.firstSeed, 1)), fmt.Sprint("LIANA_FAULTS=", maxFaults))
			violation := regexp.MustCompile(violationPrefix + ".*").Find(out)
			if violation == nil {
				t.Fatalf("no violation within %d faults: %v\n%s", maxFaults, err, out)
			}
			t.Logf("caught after %v: %.500s", time.Since(start).Round(time.Second), violation)
		})
	}
}
