package migrate_test

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

// Each refusal names the hidden vertex, and each remedy that it offers works.
func TestImportBesideHiddenVertex(t *testing.T) {
	t.Parallel()
	const importFollows = "import edges --edge-type follow --from user --to user --header=false "
	likes := "import edges --edge-type like --from user --to note " + clitest.WriteTempFile(t, "ann,1\nbot,1\ncyd,1\n")
	follows := importFollows + clitest.WriteTempFile(t, "ann,cyd\ncyd,bot\n")
	run := clitest.StartModerated(t)
	run("vertex hide user:bot --wait").Expect(t, 0)

	run(likes+" --mode bulk --yes").Expect(t, clitest.ExitFailed, `user:"bot" is hidden`,
		"like edges; omit the edges of hidden vertices with --mode online --policy skip")
	run(likes).Expect(t, clitest.ExitFailed, "line 2: user:bot is hidden", "--policy skip")
	run(likes+" --mode online --policy skip").Expect(t, clitest.ExitPartial)
	clitest.WantCount(t, run("edge count note:1 like --in --linearizable"), "2")

	run("vertex unhide user:bot --wait").Expect(t, 0)
	run(follows+" --mode bulk --yes").Expect(t, 0)
	run("vertex hide user:bot --wait").Expect(t, 0)

	more := importFollows + clitest.WriteTempFile(t, "ann,bot\n")
	run(more).Expect(t, clitest.ExitFailed, "line 1: user:bot is hidden; add --policy skip")
	run("vertex unhide user:bot --wait").Expect(t, 0)
	run(more).Expect(t, 0)
	clitest.WantCount(t, run("edge count user:bot follow --in --linearizable"), "2")
}

// An import replaces edges with updates, which a type with conflicts rejects.
func TestImportSendsNoUpdatesToTypeWithConflicts(t *testing.T) {
	t.Parallel()
	run := clitest.StartModerated(t)
	file := clitest.WriteTempFile(t, "src,dst,time\nann,bot,2021-01-01T00:00:00Z\nann,bot,2020-01-01T00:00:00Z\n")
	for _, rule := range []string{"last", "newest"} {
		run("import edges --edge-type mute --from user --to user --duplicates "+rule, file).Expect(t, 0)
		if got := run("edge get user:ann mute user:bot --linearizable").Stdout; !strings.Contains(got, "2021") {
			t.Errorf("--duplicates %s: got %q, want the edge of 2021", rule, got)
		}
	}
}
