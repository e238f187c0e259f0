package migrate_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

const erasureSchema = `
vertices: [{name: user, ids: string}, {name: note, metrics: [{name: views}]}]
edges: [{name: like, from: user, to: note}, {name: follow, from: user, to: user}]
`

func TestImportKeepsDeletedVerticesErased(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"online", "bulk", "bulk --batch 1"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			n := clitest.StartNode(t, erasureSchema)
			n.Run("vertex delete user:ann note:2 --yes --wait")

			// The second row is from after the user has signed up again.
			file := clitest.WriteTempFile(t, fmt.Sprintf(`src,type,dst,time
user:bob,like,note:1,2024-01-01T00:00:00Z
user:ann,like,note:3,%s
user:ann,like,note:1,2024-01-01T00:00:00Z
user:bob,like,note:2,2024-01-01T00:00:00Z
`, time.Now().Add(time.Minute).UTC().Format(time.RFC3339)))
			command := "import edges " + file + " --yes --no-resume --mode "

			n.Want(command+mode, "error:(?s).*user:ann was deleted.*--keep-erased.*--restore-erased")
			n.Want(command+mode+" --keep-erased", `read 4 = .* rejected 0 \+ skipped 2\n`)
			n.Want("edge has user:ann like note:1 --linearizable", "no")
			n.Want("edge has user:bob like note:2 --linearizable", "no")
			n.Want("edge has user:bob like note:1 --linearizable", "yes")
			n.Want("edge has user:ann like note:3 --linearizable", "yes")

			n.Want(command+"online --restore-erased", "created 2 ")
			n.Want("edge has user:ann like note:1 --linearizable", "yes")
		})
	}
}

func TestImportRejectsRowsThatLoseAgainstADeletion(t *testing.T) {
	t.Parallel()
	n := clitest.StartNode(t, `
vertices: [{name: user}]
edges: [{name: follow, from: user, to: user, conflicts: {by_time: 7d}}]
`)
	n.Run("edge add user:1 follow user:2 --time -1h")
	n.Run("vertex delete user:2 --yes --wait")

	importAt := func(at time.Time) string {
		file := clitest.WriteTempFile(t, "src,type,dst,time\nuser:1,follow,user:2,"+at.UTC().Format(time.RFC3339)+"\n")
		return "import edges " + file + " --yes --no-resume --mode online --restore-erased"
	}
	n.Want(importAt(time.Now().Add(-time.Hour)), "error:(?s).*user:2 was deleted.*a later time")
	n.Want("edge has user:1 follow user:2 --linearizable", "no")

	n.Want(importAt(time.Now().Add(2*time.Second)), "created 1 ")
	n.Want("edge has user:1 follow user:2 --linearizable", "yes")
}

// The restore replays the deletion from the archive, and its cluster has none of the old change log.
func TestRestoredClusterRemembersDeletions(t *testing.T) {
	t.Parallel()
	n, location := clitest.StartNode(t, erasureSchema), t.TempDir()
	n.Run("counter set note:1 views 5")
	n.Run("counter set note:2 views 6")
	file := clitest.WriteTempFile(t, n.Run("export counters"))

	n.Run("backup run --once " + location)
	n.Run("vertex delete note:2 --yes --wait")
	n.Run("backup run --once --max-changes 1000000 " + location)

	restored := clitest.RestoreNewNode(t, location)
	restored.Want("import counters "+file, "error:(?s).*note:2 was deleted")
	restored.Want("import counters "+file+" --keep-erased", `read 2 = .* skipped 1\n`)
	restored.Want("counter get note:2 views --linearizable", `\s0\s`)
	restored.Want("check", "clean")
}
