package data_test

import (
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

func TestHandwrittenListsAreRejectedOrReported(t *testing.T) {
	t.Parallel()
	run := clitest.StartModerated(t)
	run("edge add user:bot1 like note:1").Expect(t, 0)

	for _, command := range []string{"vertex hide", "vertex unhide", "vertex delete", "undo vertex backups"} {
		for _, line := range []string{
			"user:bot2,spam", "user:bot2;spam", "user:bot2\tspam", "user:bot2 # spam", "user:bot2\u200b",
			`user:"bot2",spam`,
		} {
			run(command, "--vertices-file", clitest.WriteTempFile(t, "user:bot1\n"+line)).
				Expect(t, clitest.ExitUsage, "line 2")
		}

		file := clitest.WriteTempFile(t, "user:bot1")
		run(command, "user:bot1,user:bot2").Expect(t, clitest.ExitUsage, "looks like a list")
		run(command, "user:bot1", "user:bot2\nuser:bot3").Expect(t, clitest.ExitUsage, "looks like a list")
		run(command, "user:bot1", "--vertices-file", "").Expect(t, clitest.ExitUsage, "must not be empty")
		run(command, "--vertices-file", file, "--vertices-file", file).Expect(t, clitest.ExitUsage, "only once")
	}
	if got := run("vertex hidden").Stdout; got != "" {
		t.Errorf("an invalid command has hidden %q", got)
	}
	clitest.WantCount(t, run("edge count user:bot1 like --linearizable"), "1")

	for _, change := range []string{"hide", "unhide", "delete"} {
		run("vertex "+change+" --wait user:bot1 user:bott").
			Expect(t, 0, "1 of the 2 vertices had no edges to "+change, "user:bott")
	}
	run("vertex hide user:bot2,spam").Expect(t, 0, "has no edges to hide")
}
