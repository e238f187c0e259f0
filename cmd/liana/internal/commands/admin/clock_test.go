package admin_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
	"github.com/lianadb/liana/kv/clock"
	"github.com/lianadb/liana/server/node"
)

func TestResetClock(t *testing.T) {
	t.Parallel()
	var offset atomic.Int64
	offset.Store(int64(48 * time.Hour))
	system := clock.System()
	n := clitest.StartNodeWith(t, func(c *node.Config) {
		c.Host.Clock = func() (time.Time, time.Duration) {
			wall, monotonic := system()
			return wall.Add(time.Duration(offset.Load())), monotonic
		}
	})
	tomorrow := time.Now().Add(24 * time.Hour).UTC().Format(time.RFC3339)
	importCounter := "import counters " + clitest.WriteTempFile(t, "key,value,expire_at\nk,57,"+tomorrow+"\n")
	n.Want(importCounter, "error:.*clock is 4[78]h.* behind the cluster time")
	n.Want("cluster reset-clock", "error:.*ahead of yours")
	if r := clitest.Run("--addr", n.Info().GRPCAddr, "cluster", "status"); !strings.Contains(r.Stderr,
		"a clock is wrong") {
		t.Errorf("cluster status: got %q, want a warning", r.Stderr)
	}
	n.Want("backup create "+t.TempDir(), "")
	futureBackup := n.LastBackupMetric()

	offset.Store(0)
	n.Want("cluster reset-clock", `(?s)set back the logs of shards \[0 1\].*cannot repair`)
	n.Want("cluster reset-clock", `^the cluster time is \S+\n$`)
	n.Want("cluster status", `CLOCK\n.* 0s\n`)
	if n.LastBackupMetric() == futureBackup {
		t.Error("the time of the last backup is still in the future")
	}
	n.Want(importCounter, "")
	n.Want("counter get --key k", `\b57\b`)
}
