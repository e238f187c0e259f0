package migrate_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

func TestRepairKeepsDeletedVerticesErased(t *testing.T) {
	t.Parallel()
	source, n := clitest.StartRedis(t), clitest.StartNode(t, mixedIDSchema)
	past := time.Now().Add(-time.Hour).Unix()
	source.Run(fmt.Sprintf("ZADD likers:1 %d ann %[1]d bob", past), fmt.Sprintf("ZADD likers:2 %d bob", past))
	keys := settings{"zset": "likers:{note}=user:like:note"}
	run := redisCommand(t, source, n.Addr)
	run("import", keys, "").Expect(t, 0)

	n.Run("vertex delete user:ann --yes --wait")
	n.Run("vertex delete note:2 --yes --wait")
	n.Run("edge delete user:bob like note:1")

	// The user has signed up again, and Liana has missed the new like.
	source.Run(fmt.Sprintf("ZADD likers:3 %d ann", time.Now().Unix()+1))

	repair := "--full --repair --yes --trust-source --save-dir " + t.TempDir()
	run("verify", keys, repair+" --dry-run").Prints(t, clitest.ExitFaults, "would add 2,")
	run("verify", keys, repair).Prints(t, clitest.ExitFaults,
		"user:ann was deleted", "note:2 was deleted", "4 differences, 2 repaired, 2 left")
	n.Want("edge has user:ann like note:1 --linearizable", "no")
	n.Want("edge has user:bob like note:2 --linearizable", "no")

	run("verify", keys, repair+" --restore-erased").Prints(t, 0, "2 repaired, 0 left")
	n.Want("edge has user:ann like note:1 --linearizable", "yes")
}
