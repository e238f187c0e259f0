package commands_test

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

// runAsScript runs a command line without a terminal.
func runAsScript(n clitest.Endpoint, line string) clitest.Result {
	return clitest.RunVerbatim(commands.Config{}, strings.Fields(line+" --addr "+n.Addr)...)
}

func TestScriptDestroysNothingWithoutYes(t *testing.T) {
	t.Parallel()
	n := clitest.StartNode(t, "")
	n.Run("edge add user:1 like note:7 --time 2020-01-01")
	n.Run("counter set note:7 views 5000")
	n.Run("counter set --key visits 5000")
	before := n.Run("export edges") + n.Run("export counters")

	likes := "import edges --edge-type like --from user --to note " +
		clitest.WriteTempFile(t, "src,dst,time\n1,7,2021-01-01\n")
	migration := clitest.WriteTempFile(t, "urls: [redis://"+n.Addr+"]\n"+
		"sources: {likes: {set: 'likes:{user}=user:like:note'}}\n")
	for _, line := range []string{
		"vertex delete note:7",
		"edge clear user:1 like",
		"cluster reset-clock",
		"backup prune --keep 1 " + t.TempDir(),
		"migrate verify --repair " + migration,
		"migrate finish --revert " + migration,
		likes + " --duplicates last",
		likes + " --duplicates newest",
		"import counters " + clitest.WriteTempFile(t, "vertex,metric,value\nnote:7,views,10\n"),
		"import counters " + clitest.WriteTempFile(t, "key,value,expire_at\nvisits,5000,2200-01-01T00:00:00Z\n"),
	} {
		runAsScript(n, line).Expect(t, clitest.ExitUsage, "add --yes")
	}

	if after := n.Run("export edges") + n.Run("export counters"); after != before {
		t.Errorf("the data changed from\n%s\nto\n%s", before, after)
	}
}

func TestScriptImportsWithoutYesUntilItOverwrites(t *testing.T) {
	t.Parallel()
	n := clitest.StartNode(t, "")
	importLikes := func(rows, flags string) clitest.Result {
		file := clitest.WriteTempFile(t, "src,dst,time\n"+rows)
		return runAsScript(n, "import edges --edge-type like --from user --to note "+file+flags)
	}
	importViews := func(rows, flags string) clitest.Result {
		return runAsScript(n, "import counters "+clitest.WriteTempFile(t, "vertex,metric,value\n"+rows)+flags)
	}

	// In an empty type, a row can replace only another row.
	importLikes("1,7,2020-01-01\n1,7,2021-01-01\n", " --duplicates last").Prints(t, 0, "created 1 + existing 1")
	importLikes("1,7,2019-01-01\n2,7,2021-01-01\n", " --duplicates newest").Prints(t, 0, "created 1 + existing 1")

	importViews("note:1,views,5000\n", "").Prints(t, 0, "created 1 + existing 0")
	importViews("note:1,views,5000\nnote:2,views,7\n", "").Prints(t, 0, "created 1 + existing 1")
	importViews("note:2,views,1\n", " --add old").Prints(t, 0, "created 1 + existing 0")

	const older = "note:1,views,10\nnote:3,views,1\n"
	importViews(older, "").Expect(t, clitest.ExitUsage, "note:1 views would change from 5000 to 10")
	importViews(older, " --yes").Prints(t, 0, "read 2 = created 1 + overwritten 1 + existing 0 + rejected 0")
	n.Want("counter get note:1 views", `views +10 `)
}
