package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/lianadb/liana/server/testenv/clustertest"
)

// The released nodes cannot export hidden edges. While one of them remains, an export must either have every edge or
// fail, whichever node it asks.
func TestUpgradeDoesNotDropHiddenEdgesFromAnExport(t *testing.T) {
	const likes = 40
	older, newer := buildReleases(t)
	tc := newEmptyCluster(t)
	tc.binary = older.lianad
	tc.create("--replication", "3", "--shards", "4")
	tc.join()
	tc.join()
	tc.waitForStable()

	tc.node(0).addLikes(7, 1, likes)
	older.mustRun(tc.node(0), "vertex", "hide", "note:7", "--wait")

	export := func(d *daemon) error {
		file := filepath.Join(t.TempDir(), "edges.csv")
		if err := newer.run(d, "export", "edges", "--hidden", "include", "--file", file); err != nil {
			return err
		}

		rows, err := os.ReadFile(file)
		if got := strings.Count(string(rows), ",like,note:7,"); err == nil && got != likes {
			t.Fatalf("an export succeeded with %d of %d hidden edges", got, likes)
		}
		return err
	}

	tc.binary = newer.lianad
	for _, n := range tc.nodes {
		for i := range tc.nodes {
			poll.UntilSuccess(t, fmt.Sprint("a complete export or a refusal from node ", i), func() error {
				err := export(tc.node(i))
				if err != nil && strings.Contains(err.Error(), "upgrade") {
					return nil
				}
				return err
			})
		}

		d := n.markDown()
		d.signal(syscall.SIGTERM)
		d.wantExit(exitOK)
		n.restart()
		tc.await("a stable cluster", clustertest.IsStable)
	}

	poll.UntilSuccess(t, "an export from the upgraded cluster", func() error { return export(tc.node(0)) })
}
