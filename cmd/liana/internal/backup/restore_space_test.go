package commands

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv"
)

func TestRestoreIsRejectedIfAnotherNodeLacksSpace(t *testing.T) {
	testenv.Integration(t)
	source, dir := startSchemaNode(t, func(*node.Config) {}), t.TempDir()
	source.want("edge add user:1 like note:1", "")
	source.want("backup create "+dir, "")

	nodes := startThreeEmptyNodes(t, 2)
	first, small := nodes[0], nodes[2]
	first.createForRestore()
	poll.Until(t, "the cluster lacks only the data", func() bool {
		return strings.Contains(liana("status", "--addr", first.Addr).stdout, "until `liana restore` has finished")
	})

	small.Kill()
	first.want("restore "+dir, "error:.*free disk space is unknown.*serves nothing")

	small.Flags = append(small.Flags, "--config", writeTempFile(t, "disk: {reserve_bytes: 4611686018427387904}"))
	small.Launch(t)
	poll.Until(t, "the restarted node reports its free space", func() bool {
		r := liana("--addr", first.Addr, "restore", dir)
		r.expect(t, exitFailed, "serves nothing")
		return strings.Contains(r.stderr, "of free disk space and needs")
	})

	first.restore(dir + " --skip-space-check")
	first.await("edge has user:1 like note:1 --linearizable", "yes")
}
