package scenario

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"os"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/lianadb/liana/cmd/lianabench/internal/harness"
	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/server/testenv"
)

func TestMain(m *testing.M) {
	if os.Getenv(actAsProgram) != "" {
		os.Exit(runAsProgram())
	}
	goleak.VerifyTestMain(m)
}

// lianadBinary marks the test as an integration test and returns the path of a lianad binary.
func lianadBinary(t *testing.T) string {
	t.Helper()
	testenv.Integration(t)
	return testenv.Binary(t, "lianad")
}

// runCommand runs lianabench with args and returns the report. It checks that no files are left.
func runCommand(t *testing.T, args ...string) *report.Report {
	t.Helper()
	dir := publicTempDir(t)
	root := NewRootCommand()
	var out bytes.Buffer
	root.SetOut(&out)
	root.SetArgs(append(args, "-q", "-o", "json", "--work-dir", dir, "--hidden-users", "3"))
	if err := root.ExecuteContext(t.Context()); err != nil {
		t.Fatalf("%v\n%s", err, &out) // The error of a failed step refers to the report.
	}
	leftovers, err := os.ReadDir(dir)
	if err != nil || len(leftovers) > 0 {
		t.Errorf("work directory contains %v (error %v), want it empty", leftovers, err)
	}
	var r report.Report
	if err := json.Unmarshal(out.Bytes(), &r); err != nil {
		t.Fatal(err)
	}
	return &r
}

// publicTempDir creates a temporary directory that the PostgreSQL account can access.
func publicTempDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "lianabench-test-")
	if err == nil {
		err = os.Chmod(dir, 0o755)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

func requireRedis(t *testing.T) {
	t.Helper()
	testenv.Program(t, "redis-server")
}

func TestRunComparesSystems(t *testing.T) {
	requireRedis(t)
	r := runCommand(t, "run", "--mix", "write", "--targets", "redis-fsync,redis", "--callers", "4", "--rounds", "2",
		"--duration", "1m", "--max-calls", "100", "--warmup", "20ms", "--pool", "1",
		"--users", "1000", "--notes", "1000")
	if len(r.Loads) != 1 || len(r.Loads[0].Cells) != 2 || len(r.Systems) != 2 {
		t.Fatalf("%+v", r)
	}
	for _, c := range r.Loads[0].Cells {
		if c.Rate.Median <= 0 || len(c.PerRound) != 2 || c.Errors != 0 || c.Quantile(50) <= 0 || c.PositiveShare == 0 ||
			c.PeakResident == 0 {
			t.Errorf("%+v", c)
		}
	}
}

func TestRunReadMixes(t *testing.T) {
	requireRedis(t)
	for _, mix := range []string{"has", "feed"} {
		r := runCommand(t, "run", "--mix", mix, "--targets", "redis", "--callers", "2", "--rounds", "1",
			"--duration", "20s", "--max-calls", "60", "--warmup", "10ms", "--users", "200", "--notes", "2000",
			"--ids", "dense")
		if c := r.Loads[0].Cells[0]; c.Calls != 60 || c.Errors != 0 {
			t.Errorf("%s: %+v", mix, c)
		}
	}
}

func TestBatchesAndOpenLoop(t *testing.T) {
	requireRedis(t)
	r := runCommand(t, "run", "--mix", "hot", "--targets", "redis", "--callers", "4", "--rounds", "1", "--batch", "50",
		"--rate", "20", "--duration", "2s", "--warmup", "0s")
	c := r.Loads[0].Cells[0]
	if c.Calls+c.Missed < 39 || c.Calls+c.Missed > 41 || c.Rate.Median < 10*50 || c.PositiveShare != 1 {
		t.Errorf("%+v", c)
	}
}

func TestInvalidFlagsAreRejected(t *testing.T) {
	for _, args := range [][]string{
		{"run", "--mix", "wrong"}, {"run", "--ids", "odd"}, {"run", "-o", "xml"}, {"run", "--targets", "unknown"},
		{"run", "--targets", "liana+baseline"}, {"run", "--age", "5"}, {"run", "--mix", "write,app", "--likes", "5000"},
		{"capacity", "--likes", "5"}, {"capacity", "--keep-free-gb", "1000000"},
		{"run", "--pool", "-1"}, {"run", "--likes", "5"}, {"run", "--mix", "has", "--likes", "5000"},
		{"run", "--mix", "app", "--targets", "liana+empty"}, {"run", "--targets", "liana+hot"},
		{"run", "--callers", "0"}, {"run", "--rounds", "0"}, {"run", "--duration", "0s"}, {"run", "--rate", "-1"},
		{"run", "--batch", "0"},
		{"run", "--mix", "feed", "--batch", "10"}, {"run", "extra"},
		{"run", "--mix", "example", "--targets", "mysql"}, {"run", "--mix", "example,write", "--likes", "5000"},
		{"run", "--mix", "counters", "--targets", "postgres"},
		{"run", "--targets", "liana+java"}, {"run", "--mix", "example", "--targets", "liana+java+tls"},
		{"run", "--mix", "example", "--targets", "liana+java", "--rate", "10"},
		{"timeline", "--follows", "10001"}, {"timeline", "--authors", "100"}, {"timeline", "--nodes", "3"},
		{"timeline", "--id-types", "float"}, {"timeline", "--rounds", "0"},
		{"capacity", "--liana-addr", "127.0.0.1:1"},
	} {
		root := NewRootCommand()
		root.SetOut(&bytes.Buffer{})
		root.SetErr(&bytes.Buffer{})
		root.SetArgs(append(args, "-q", "--work-dir", t.TempDir()))
		if err := root.Execute(); err == nil {
			t.Errorf("%v was accepted", args)
		}
	}
}

func TestCleanupAfterError(t *testing.T) {
	requireRedis(t)
	work := t.TempDir()
	boom := errors.New("boom")
	var pids []int
	err := harness.Run(&harness.Config{WorkDir: work, Quiet: true, Output: "table"}, "test", &bytes.Buffer{},
		func(h *harness.Harness) error {
			s, err := h.Start(t.Context(), "redis")
			if err != nil {
				return err
			}
			pids = s.PIDs()
			return boom
		})
	if !errors.Is(err, boom) || len(pids) == 0 {
		t.Fatalf("got error %v and PIDs %v, want the scenario's error and a started server", err, pids)
	}
	if u := measure.UsageOf(pids...); u != (measure.Usage{}) {
		t.Error("the server is still running")
	}
	if leftovers, _ := os.ReadDir(work); len(leftovers) > 0 {
		t.Errorf("work directory contains %v, want it empty", leftovers)
	}
}

func TestCleanupAfterCancellation(t *testing.T) {
	requireRedis(t)
	work := t.TempDir()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	root := NewRootCommand()
	root.SetOut(&bytes.Buffer{})
	root.SetArgs([]string{"run", "--targets", "redis", "--duration", "1m", "-q", "--work-dir", work})
	start := time.Now()
	if err := root.ExecuteContext(ctx); err == nil {
		t.Error("got nil, want an error")
	}
	if elapsed := time.Since(start); elapsed > 45*time.Second {
		t.Errorf("run returned after %v, want at most 45s", elapsed)
	}
	if leftovers, _ := os.ReadDir(work); len(leftovers) > 0 {
		t.Errorf("work directory contains %v, want it empty", leftovers)
	}
}

func TestFeedMixWithUUIDs(t *testing.T) {
	binary := lianadBinary(t)
	r := runCommand(t, "run", "--mix", "feed", "--targets", "liana-uuid", "--lianad", binary,
		"--callers", "2",
		"--rounds", "1", "--duration", "1m", "--max-calls", "300", "--warmup", "0s",
		"--users", "200", "--notes", "1000")
	if cell := r.Loads[0].Cells[0]; cell.Rate.Median == 0 {
		t.Errorf("no call succeeded: %+v", cell)
	}
}

// The run fails unless each system's pages match the initial data and its acknowledged writes.
func TestAppMix(t *testing.T) {
	requireRedis(t)
	testenv.Program(t, "pg_basebackup")
	stores := t.TempDir()
	args := []string{
		"run", "--mix", "app", "--lianad", lianadBinary(t), "--likes", "2400", "--notes", "500", "--callers", "4",
		"--rounds", "1", "--duration", "1m", "--max-calls", "300", "--warmup", "0s",
		"--pool", "2", "--store-dir", stores,
	}
	r := runCommand(t, append(args, "--targets",
		"liana-replicated,liana-cached,liana+cold,postgres-replicated,redis-fsync")...)
	for _, c := range r.Loads[0].Cells {
		if c.Calls != 300 || c.Errors != 0 || c.ServerCPU.Median <= 0 || c.ClientCPU.Median <= 0 || len(c.Kinds) < 3 {
			t.Errorf("%+v", c)
		}
	}
	if len(r.Loads[0].Ratios) != 10 || metric(t, r, "users read to fill the cache") != 100 {
		t.Errorf("incomplete report: %+v", r)
	}
	// The next run reuses the store, which the writes of the first run must not have changed.
	runCommand(t, append(args, "--targets", "liana")...)
	if kept, err := os.ReadDir(stores); err != nil || len(kept) != 1 {
		t.Errorf("the store directory contains %v (error %v), want one store", kept, err)
	}
}

// The run fails unless each system's pages, totals and ranking match the model before and after the calls.
func TestExampleMix(t *testing.T) {
	requireRedis(t)
	testenv.Program(t, "pg_basebackup")
	r := runCommand(t, "run", "--mix", "example", "--lianad", lianadBinary(t), "--likes", "2400", "--callers", "4",
		"--rounds", "1", "--duration", "1m", "--max-calls", "1000", "--warmup", "0s", "--pool", "2",
		"--targets", "liana-replicated+tls,liana-cached,postgres-replicated,redis-fsync")
	for _, c := range r.Loads[0].Cells {
		if c.Calls != 1000 || c.Errors != 0 || len(c.Kinds) < 6 {
			t.Errorf("%+v", c)
		}
	}
}

// The run fails unless each system's counters match its acknowledged increments.
func TestCountersMix(t *testing.T) {
	requireRedis(t)
	for _, batch := range []string{"1", "16"} {
		r := runCommand(t, "run", "--mix", "counters", "--lianad", lianadBinary(t), "--notes", "2000", "--batch", batch,
			"--rounds", "1", "--duration", "1m", "--max-calls", "200", "--warmup", "0s",
			"--targets", "liana,redis-fsync")
		for _, c := range r.Loads[0].Cells {
			if c.Calls != 200 || c.Errors != 0 {
				t.Errorf("pipelines of %s: %+v", batch, c)
			}
		}
	}
}
