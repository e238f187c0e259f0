package migrate_test

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

func TestImportAbortAsksOnTerminal(t *testing.T) {
	t.Parallel()
	n := startBulkNode(t)
	if err := loadParts(t, n.Info().GRPCAddr, 50, 1); err == nil {
		t.Fatal("the load was not interrupted")
	}
	clitest.Decline(t, "abort the bulk load", "import", "abort", "--addr", n.Info().GRPCAddr)
	n.Want("import status", "staging")
}

func TestRepairAsksOnTerminal(t *testing.T) {
	t.Parallel()
	m := startRedisMigration(t)
	m.source.Run("SREM likes:a 2 3 4")
	clitest.Decline(t, "delete or overwrite the edges", m.repairArgs()...)
	// Skipping the question does not skip the check for a misread source.
	clitest.Run(append(m.repairArgs(), "--yes")...).Expect(t, clitest.ExitNotChecked, "delete 3 of", "--trust-source")
}

func TestImportByTimeAsksOnTerminal(t *testing.T) {
	t.Parallel()
	n := startLabelNode(t)
	importRow := func(edgeType, row string) []string {
		return []string{
			"import", "edges", clitest.WriteTempFile(t, "src,dst,label,time\n"+row), "--duplicates", "first",
			"--edge-type", edgeType, "--from", "user", "--to", "note", "--addr", n.Info().GRPCAddr,
			"--time-zone", "UTC",
		}
	}
	const older, newer = "1,7,old,2020-01-01\n", "1,7,new,2021-01-01\n"
	// An empty type has nothing to lose, and "labels: one" alone keeps the stored edge.
	for _, args := range [][]string{importRow("first", older), importRow("rate", older), importRow("first", newer)} {
		if code, screen := clitest.RunOnTerminal(t, "n\n", args...); code != 0 {
			t.Fatalf("%q: exit code %d:\n%s", args, code, screen)
		}
	}
	clitest.Decline(t, "overwrite data", importRow("rate", newer)...)
	exported := clitest.WriteTempFile(t, n.Want("export edges", ""))
	clitest.Decline(t, "overwrite data", "import", "edges", exported, "--addr", n.Info().GRPCAddr)
	for _, edgeType := range []string{"first", "rate"} {
		if edge := liveEdges(n, edgeType)["user:1 note:7"]; !strings.Contains(edge, "old") {
			t.Errorf("the %s edge is %q, want the old label", edgeType, edge)
		}
	}
}
