package scenario

import (
	"testing"

	"github.com/lianadb/liana/cmd/lianabench/internal/report"
	"github.com/lianadb/liana/server/testenv"
)

// wantCalls checks that a report has the given number of comparisons of two entries, and that all calls succeeded.
func wantCalls(t *testing.T, r *report.Report, comparisons int) {
	t.Helper()
	if len(r.Loads) != comparisons {
		t.Fatalf("got %d comparisons, want %d", len(r.Loads), comparisons)
	}

	for _, load := range r.Loads {
		if len(load.Cells) != 2 {
			t.Errorf("%s has %d entries, want 2", load.Name, len(load.Cells))
		}
		for _, cell := range load.Cells {
			if cell.Errors > 0 {
				t.Errorf("%s, %s: %d calls failed: %s", load.Name, cell.Label, cell.Errors, cell.FirstError)
			}
		}
	}
}

// The command itself compares the loaded links of both systems with the graph.
func TestLinks(t *testing.T) {
	binary := lianadBinary(t)
	testenv.Program(t, "oracle-mysqld")
	wantCalls(t, runCommand(t, "links", "--lianad", binary, "--sources", "1000", "--max-degree", "3000",
		"--callers", "4", "--pool", "4", "--rounds", "1", "--duration", "300ms", "--memory-mib", "256"), 1)
}
