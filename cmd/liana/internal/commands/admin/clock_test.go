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

func TestResetClockExcludesExpiredPeriods(t *testing.T) {
	t.Parallel()
	const text = `
vertices:
  - {name: note, metrics: [{name: views, periods: {step: 1d, keep: 30d}}]}
  - {name: user, metrics: [{name: likes, derived: {sum: like, over: wrote}, periods: {step: 1d, keep: 30d}}]}
edges: [{name: like, from: user, to: note}, {name: wrote, from: user, to: note}]`
	schema := clitest.WriteTempFile(t, text)

	var offset atomic.Int64
	offset.Store(int64(20 * 24 * time.Hour))
	system := clock.System()
	n := clitest.StartNodeWith(t, func(c *node.Config) {
		c.Schema = schema
		c.Host.Clock = func() (time.Time, time.Duration) {
			wall, monotonic := system()
			return wall.Add(time.Duration(offset.Load())), monotonic
		}
	})
	n.Want("counter incr note:1 views 3 --time -15d", `\b3\b`)
	n.Want("counter incr note:1 views 4 --time -5d", `\b7\b`)
	n.Want("counter incr note:1 views 100", `\b107\b`)

	offset.Store(0)
	n.Want("cluster reset-clock", "set back the logs")
	wantWindows := func() {
		t.Helper()
		n.Want("counter get note:1 views --since -9d", "error:.*no complete periods")
		n.Want("counter get user:1 likes --since -9d", `\b0\b`)
		n.Want("counter get note:1 views --since -16d", "error:.*no complete periods")
		n.Want("counter get user:1 likes --since -16d", "error:.*no complete periods")
	}
	wantWindows()

	// The original file has no since, and must not bring the periods back.
	n.Want("schema put "+schema, "")
	wantWindows()

	// An operator can accept that the windows lack the views of the future.
	since := time.Now().AddDate(0, 0, -10).UTC().Format(time.DateOnly)
	vouched := strings.Replace(text, "keep: 30d", "keep: 30d, since: "+since, 1)
	n.Want("schema put --yes "+clitest.WriteTempFile(t, vouched), "")
	n.Want("counter get note:1 views --since -9d", `\b4\b`)
}
