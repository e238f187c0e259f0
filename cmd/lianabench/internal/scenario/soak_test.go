package scenario

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/kv/kvtest/testscale"
	"github.com/lianadb/liana/server/testenv"
)

func TestSoakSurvivesKills(t *testing.T) {
	testscale.RequireLong(t, "the benchmark takes more than a minute")
	for _, program := range []string{"redis-server", "java", "mvn"} {
		testenv.Program(t, program)
	}
	logs := t.TempDir()

	// A whole scrub must fit in the run, after one that has begun during the setup. On a busy machine, each takes
	// over ten seconds.
	r := runCommand(t, "soak", "--lianad", lianadBinary(t), "--log-dir", logs, "--likes", "20000", "--rate", "200",
		"--duration", "90s", "--interval", "15s", "--kill-every", "30s", "--downtime", "1s")
	s := r.Soak
	if len(s.Samples) != 6 || len(s.Kills) != 3 || len(s.Checks) != 14 {
		t.Fatalf("got %+v, want 6 samples, 3 kills and 14 checks", s)
	}
	first := s.Samples[0]
	if len(first.Processes) != 9 || first.Process(s.Survivor).Goroutines == 0 {
		t.Errorf("got the processes %+v, want 9, and the goroutines of %s", first.Processes, s.Survivor)
	}
	if first.SinkLag == nil || first.ArchiveLag == nil || first.CacheHitRate == nil {
		t.Errorf("the sample %+v lacks a lag or the hit rate", first)
	}
	for _, trend := range s.Trends {
		if trend.Verdict != report.Unknown {
			t.Errorf("got %+v, want no verdict from a short run", trend)
		}
	}
	for _, name := range []string{"node-1.log", "standby.log", "restored-1.log", "backup.log", "report.json"} {
		if files, _ := filepath.Glob(filepath.Join(logs, "*", name)); len(files) != 1 {
			t.Errorf("%s was not kept", name)
		}
	}
	var table strings.Builder
	if err := r.WriteTable(&table); err != nil || !strings.Contains(table.String(), "edges: clean") {
		t.Errorf("WriteTable = %q, %v; want the result of liana check", table.String(), err)
	}
}
