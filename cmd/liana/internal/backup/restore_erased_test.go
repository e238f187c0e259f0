package backup_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/server/node"
)

const loginSchema = `
vertices:
  - {name: user, ids: string, metrics: [{name: likes_received, derived: {sum: like, over: published}}]}
  - {name: note, metrics: [{name: views}]}
edges:
  - {name: like, from: user, to: note}
  - {name: published, from: user, to: note}
`

func TestRestoreBringsBackErasedVerticesOnlyOnRequest(t *testing.T) {
	t.Parallel()
	n, location := clitest.StartNode(t, loginSchema), t.TempDir()
	n.Run("edge add user:bob published note:7")
	n.Run("edge add user:ann like note:7")
	n.Run("edge add user:bob like note:7")
	n.Run("counter set note:8 views 5")

	// The deletion of this note takes several steps.
	const fans = 1500
	var rows strings.Builder
	for i := range fans {
		fmt.Fprintf(&rows, "user:fan%d,like,note:8,2024-01-01T00:00:00Z\n", i)
	}
	n.Run("import edges " + clitest.WriteTempFile(t, "src,type,dst,time\n"+rows.String()))

	archiveOnce(t, n.Addr, location)
	first := listBackups(t, location)[0].Name
	n.Run("edge add user:cat like note:7")
	earlier := location + " --to-time " + cli.FormatTime(commitTime(t, n.Dial()))

	n.Run("vertex delete user:ann --yes --wait")
	n.Run("vertex delete note:8 --yes --wait")
	archiveOnce(t, n.Addr, location)

	target := clitest.StartEmptyNode(t, func(*node.Config) {})
	const refusal = `error:(?s).*nothing was changed.*--keep-erased.*2 such deletions:\s+user:ann at .*note:8 at`
	target.Want("restore "+earlier, refusal)
	target.Want("restore "+location+" "+first, refusal)

	want := func(restored clitest.Endpoint, likesOf7, likesOf8, views int) {
		t.Helper()
		restored.Want("edge count note:7 like --in", fmt.Sprintf(`^%d\n`, likesOf7))
		restored.Want("counter get user:bob likes_received", fmt.Sprintf(`\s%d\s`, likesOf7))
		restored.Want("edge count note:8 like --in", fmt.Sprintf(`^%d\n`, likesOf8))
		restored.Want("counter get note:8 views", fmt.Sprintf(`\s%d\s`, views))
		restored.Want("check", "clean")
	}
	target.Restore(earlier + " --keep-erased")
	want(target, 2, 0, 0)
	want(clitest.RestoreNewNode(t, earlier+" --restore-erased"), 3, fans, 5)

	// The latest state needs no flag. The deletions of its cluster also count for the backups of the first one.
	successor := clitest.RestoreNewNode(t, location)
	want(successor, 2, 0, 0)
	archiveOnce(t, successor.Addr, location)
	successor.Run("vertex delete user:bob --yes --wait")
	archiveOnce(t, successor.Addr, location)
	clitest.StartEmptyNode(t, func(*node.Config) {}).
		Want("restore "+location+" "+first+" --to-time latest", `error:(?s).*1 such deletion:\s+user:bob at`)
}

// The service has pruned the cluster between that of an operator's backup and the current one.
func TestRestoreIgnoresSparedBackupOfEarlierCluster(t *testing.T) {
	t.Parallel()
	first, location := clitest.StartNode(t, loginSchema), t.TempDir()
	first.Run("backup create " + location)
	spared := listBackups(t, location)[0].Name
	second := clitest.RestoreNewNode(t, location)
	archiveOnce(t, second.Addr, location)

	third := clitest.RestoreNewNode(t, location)
	third.Run("edge add user:ann like note:7")
	archiveOnce(t, third.Addr, location)
	third.Run("backup run --once --retain 1ms " + location)
	if backups := listBackups(t, location); len(backups) != 2 || backups[0].Name != spared {
		t.Fatalf("got the backups %+v, want the operator's and that of the third cluster", backups)
	}

	clitest.RestoreNewNode(t, location).Want("edge count note:7 like --in", `^1\n`)

	// Only the operator removes that backup, which costs the current cluster none.
	third.Run("backup create " + location)
	cluster := listBackups(t, location)[0].ClusterID
	third.Want("backup prune --yes --remove-cluster "+cluster+" "+location, `removed\s+1\n`)
}
