package scenario

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/lianabench/internal/report"
)

// metric returns the median of the metric whose name ends with suffix.
func metric(t *testing.T, r *report.Report, suffix string) float64 {
	t.Helper()
	for _, m := range r.Metrics {
		if strings.HasSuffix(m.Name, suffix) {
			return m.Value.Median
		}
	}
	t.Fatalf("no metric %q in %+v", suffix, r.Metrics)
	return 0
}

func TestBulkLoadChecksFreeDisk(t *testing.T) {
	err := checkFreeDisk(t.TempDir(), 1<<60)
	if err == nil || !strings.Contains(err.Error(), "free disk space") {
		t.Errorf("got %v, want an error about free disk space", err)
	}
}

// These runs check their own results.
func TestLargeDataScenarios(t *testing.T) {
	lianad := lianadBinary(t)
	run := func(args ...string) *report.Report {
		r := runCommand(t, append(args, "--lianad", lianad, "--rounds", "1")...)
		for _, load := range r.Loads {
			if c := load.Cells[0]; c.Errors > 0 {
				t.Errorf("%s: %s", load.Name, c.FirstError)
			}
		}
		return r
	}
	r := run("capacity", "--likes", "2400", "--duration", "100ms", "--keep-free-gb", "0")
	if len(r.Loads) != 2 || metric(t, r, "verified") < 100 {
		t.Errorf("incomplete capacity report: %+v", r)
	}
	r = run("run", "--mix", "churn,likers", "--targets", "liana", "--likes", "2400", "--notes", "500",
		"--age", "500", "--callers", "2", "--max-calls", "60", "--warmup", "0s", "--duration", "1m")
	for _, load := range r.Loads {
		if c := load.Cells[0]; len(c.Kinds) != 2 {
			t.Errorf("%s made these calls: %+v, want two kinds", load.Name, c.Kinds)
		}
	}
}
