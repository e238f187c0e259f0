package migrate_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/importer"
)

func TestImportSurvivesServerCrashes(t *testing.T) {
	t.Parallel()
	s := clitest.StartProcess(t)
	const n = 30_000
	name := clitest.WriteTempFile(t, bigFile(n, 1, n/2, n))
	args := clitest.ImportArgs(s.Addr, name, "--policy", "skip", "--batch", "200")
	done := make(chan clitest.Result, 1)
	go func() { done <- clitest.Run(args...) }()
	// The import does not retry its setup calls, so let it reach its first checkpoint.
	clitest.Poll.Until(t, "the import has started", func() bool {
		_, err := os.Stat(name + ".liana-progress")
		return err == nil || len(done) > 0
	})
	for range 3 {
		time.Sleep(200 * time.Millisecond)
		s.Kill()
		s.Restart(t)
	}
	first := <-done
	first.Expect(t, clitest.ExitPartial)
	if !strings.HasPrefix(first.Stdout, fmt.Sprintf("read %d = ", n)) ||
		!strings.HasSuffix(first.Stdout, " + rejected 3\n") {
		t.Errorf("got %q", first.Stdout)
	}
	again := importJSON(t, clitest.ExitPartial, args...)
	if again != (importer.Counts{Read: n, Created: 0, Existing: n - 3, Rejected: 3}) {
		t.Errorf("second import: got %+v", again)
	}
	if out := s.Run("check"); !strings.Contains(out, fmt.Sprintf("%d edges: clean", 2*(n-3))) {
		t.Errorf("check printed %s, want a clean result", out)
	}
}

func TestExportImportRoundTripOnRealServer(t *testing.T) {
	s := clitest.StartNode(t, "")
	s.Run("demo --likes 3000")
	s.Run("edge add user:1 like note:1000000 --time 2013-01-01 --prop device=phone")
	s.Run("edge add user:1 follow user:1")
	name := filepath.Join(t.TempDir(), "likes.csv")
	s.Run("export edges --edge-type like --file " + name)
	to := clitest.StartNode(t, "")
	importLine := "import edges " + name +
		" --edge-type like --from user --to note --columns src,type,dst,time,properties --header"
	if out := to.Run(importLine); out != "read 3001 = created 3001 + existing 0 + rejected 0\n" {
		t.Errorf("got %s", out)
	}
	if a, b := s.Run("export edges --edge-type like"), to.Run("export edges"); a != b {
		t.Errorf("the exports differ: %d and %d bytes", len(a), len(b))
	}
	for _, line := range []string{"edge list user:1 like --all -o json", "edge get user:1 like note:1000000"} {
		a, b := s.Run(line), to.Run(line)
		if cut, _, found := strings.Cut(a, `"next_page_token"`); found {
			a, b = cut, strings.SplitN(b, `"next_page_token"`, 2)[0] // Tokens differ between clusters.
		}
		if a != b {
			t.Errorf("liana %s:\n%s\nand\n%s", line, a, b)
		}
	}
}

func TestImportIsolatesRowsRejectedByRealServer(t *testing.T) {
	s := clitest.StartNode(t, "")
	name := clitest.WriteTempFile(t, futureRows(500, 1, 77, 78, 300, 500))
	r := clitest.Run(clitest.ImportArgs(s.Addr, name, "--columns", "src,dst,time_s", "--batch", "64",
		"--policy", "skip")...)
	r.Expect(t, clitest.ExitPartial, "line 1: time: ", "line 77: ", "line 78: ", "line 300: ", "line 500: ")
	if !strings.Contains(r.Stdout, "rejected 5") || s.Run("check") != "990 lists, 990 edges: clean\n" {
		t.Errorf("got %s\n%s", r.Stdout, s.Run("check"))
	}
}
