package migrate_test

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/server/testenv"
)

func TestPromotionRepeatsTheDeletionsInTheArchive(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	nodes, location := clitest.StartThreeNodes(t), t.TempDir()
	survivor, other := nodes[0], nodes[1]
	survivor.Retry("vertex delete user:2 --yes --wait")
	survivor.Retry("edge add user:1 like note:7")
	survivor.Retry("edge add user:2 like note:7")
	survivor.Await("edge count note:7 like --in", `^2\n`)
	survivor.Retry("backup run --once " + location)

	survivor.Kill()
	other.Retry("vertex delete user:1 --yes")
	other.Retry("backup run --once --max-changes 1000000 " + location)
	promoteStopped(t, nodes)

	promote := func(flags string) clitest.Result {
		return clitest.Run(strings.Fields("cluster promote --yes --addr " + survivor.Addr + flags)...)
	}
	promote("").Expect(t, clitest.ExitPartial, "again with --backup LOCATION")
	promote(" --backup "+t.TempDir()).Expect(t, clitest.ExitPartial, "deleted vertices may be back")
	promote(" --backup "+location).Expect(t, 0, "repeated 1 lost deletion ")
	promote(" --backup "+location).Expect(t, 0, "repeated 0 lost deletions")

	// The second user has signed up again after a deletion that was not lost.
	survivor.Await("edge has user:1 like note:7 --linearizable", "no")
	survivor.Want("edge has user:2 like note:7 --linearizable", "yes")
}
