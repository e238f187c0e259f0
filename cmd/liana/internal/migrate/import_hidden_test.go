package commands

import (
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/server/lianatest"
)

// startModerated starts a server whose users have string IDs, and returns a function that runs a command on it.
func startModerated(t *testing.T) func(line string, args ...string) result {
	srv := lianatest.Start(t, lianatest.WithSchema(`
vertices: [{name: user, ids: string}, {name: note}]
edges:
  - {name: like, from: user, to: note}
  - {name: follow, from: user, to: user}
  - {name: mute, from: user, to: user, conflicts: {by_time: 1h}}
`))
	return func(line string, args ...string) result {
		return liana(slices.Concat(strings.Fields(line), args, []string{"--addr", srv.Addr})...)
	}
}

func wantCount(t *testing.T, r result, want string) {
	t.Helper()
	if strings.TrimSpace(r.stdout) != want {
		t.Errorf("got %+v, want the count %s", r, want)
	}
}

func TestHandwrittenListsAreRejectedOrReported(t *testing.T) {
	t.Parallel()
	run := startModerated(t)
	run("edge add user:bot1 like note:1").expect(t, 0)

	for _, command := range []string{"vertex hide", "vertex unhide", "vertex delete", "undo vertex backups"} {
		for _, line := range []string{
			"user:bot2,spam", "user:bot2;spam", "user:bot2\tspam", "user:bot2 # spam", "user:bot2\u200b",
			`user:"bot2",spam`,
		} {
			run(command, "--vertices-file", writeTempFile(t, "user:bot1\n"+line)).expect(t, exitUsage, "line 2")
		}

		file := writeTempFile(t, "user:bot1")
		run(command, "user:bot1,user:bot2").expect(t, exitUsage, "looks like a list")
		run(command, "user:bot1", "user:bot2\nuser:bot3").expect(t, exitUsage, "looks like a list")
		run(command, "user:bot1", "--vertices-file", "").expect(t, exitUsage, "must not be empty")
		run(command, "--vertices-file", file, "--vertices-file", file).expect(t, exitUsage, "only once")
	}
	if got := run("vertex hidden").stdout; got != "" {
		t.Errorf("an invalid command has hidden %q", got)
	}
	wantCount(t, run("edge count user:bot1 like --linearizable"), "1")

	for _, change := range []string{"hide", "unhide", "delete"} {
		run("vertex "+change+" --wait user:bot1 user:bott").
			expect(t, 0, "1 of the 2 vertices had no edges to "+change, "user:bott")
	}
	run("vertex hide user:bot2,spam").expect(t, 0, "has no edges to hide")
}

func TestUndoRejectsAmbiguousTimes(t *testing.T) {
	t.Parallel()
	for _, flag := range []string{"--after", "--through"} {
		liana("undo", "vertex", "backups", "user:1", flag, "2024-06-07").expect(t, exitUsage, flag, "no time zone")
		liana("undo", "vertex", "backups", "user:1", flag, "").expect(t, exitUsage, flag, "must not be empty")
	}
}

// Each refusal names the hidden vertex, and each remedy that it offers works.
func TestImportBesideHiddenVertex(t *testing.T) {
	t.Parallel()
	const importFollows = "import edges --edge-type follow --from user --to user --header=false "
	likes := "import edges --edge-type like --from user --to note " + writeTempFile(t, "ann,1\nbot,1\ncyd,1\n")
	follows := importFollows + writeTempFile(t, "ann,cyd\ncyd,bot\n")
	run := startModerated(t)
	run("vertex hide user:bot --wait").expect(t, 0)

	run(likes+" --mode bulk --yes").expect(t, exitFailed, `user:"bot" is hidden`,
		"like edges; omit the edges of hidden vertices with --mode online --policy skip")
	run(likes).expect(t, exitFailed, "line 2: user:bot is hidden", "--policy skip")
	run(likes+" --mode online --policy skip").expect(t, exitPartial)
	wantCount(t, run("edge count note:1 like --in --linearizable"), "2")

	run("vertex unhide user:bot --wait").expect(t, 0)
	run(follows+" --mode bulk --yes").expect(t, 0)
	run("vertex hide user:bot --wait").expect(t, 0)

	more := importFollows + writeTempFile(t, "ann,bot\n")
	run(more).expect(t, exitFailed, "line 1: user:bot is hidden; add --policy skip")
	run("vertex unhide user:bot --wait").expect(t, 0)
	run(more).expect(t, 0)
	wantCount(t, run("edge count user:bot follow --in --linearizable"), "2")
}

// An import replaces edges with updates, which a type with conflicts rejects.
func TestImportSendsNoUpdatesToTypeWithConflicts(t *testing.T) {
	t.Parallel()
	run := startModerated(t)
	file := writeTempFile(t, "src,dst,time\nann,bot,2021-01-01T00:00:00Z\nann,bot,2020-01-01T00:00:00Z\n")
	for _, rule := range []string{"last", "newest"} {
		run("import edges --edge-type mute --from user --to user --duplicates "+rule, file).expect(t, 0)
		if got := run("edge get user:ann mute user:bot --linearizable").stdout; !strings.Contains(got, "2021") {
			t.Errorf("--duplicates %s: got %q, want the edge of 2021", rule, got)
		}
	}
}
