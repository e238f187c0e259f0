package backup_test

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv"
)

func TestRestoreIsRejectedIfAnotherNodeLacksSpace(t *testing.T) {
	testenv.Integration(t)
	source, dir := clitest.StartNodeWith(t, func(*node.Config) {}), t.TempDir()
	source.Want("edge add user:1 like note:1", "")
	source.Want("backup create "+dir, "")

	nodes := clitest.StartThreeEmptyNodes(t, 2)
	first, small := nodes[0], nodes[2]
	first.CreateForRestore()
	clitest.Poll.Until(t, "the cluster lacks only the data", func() bool {
		return strings.Contains(clitest.Run("status", "--addr", first.Addr).Stdout,
			"until `liana restore` has finished")
	})

	small.Kill()
	first.Want("restore "+dir, "error:.*free disk space is unknown.*serves nothing")

	small.Flags = append(small.Flags,
		"--config", clitest.WriteTempFile(t, "disk: {reserve_bytes: 4611686018427387904}"))
	small.Launch(t)
	clitest.Poll.Until(t, "the restarted node reports its free space", func() bool {
		r := clitest.Run("--addr", first.Addr, "restore", dir)
		r.Expect(t, clitest.ExitFailed, "serves nothing")
		return strings.Contains(r.Stderr, "of free disk space and needs")
	})

	first.Restore(dir + " --skip-space-check")
	first.Await("edge has user:1 like note:1 --linearizable", "yes")
}
