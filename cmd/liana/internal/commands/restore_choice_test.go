package commands

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/server/node"
)

// The newest backup may be that of a rehearsal, or of the empty cluster that replaced a lost one.
func TestRestoreRequiresNameIfClustersShareLocation(t *testing.T) {
	for backups, wantClusters := range map[string]int{
		// The backups are in the order of their times. "b<a" is one of cluster b, which was restored from a.
		// A cluster is restored just before its first backup. "-b<a" is a backup that was pruned later.
		"a -b<a a b<a":  2,
		"a a":           0,
		"a a b<a b<a":   0,
		"a b<a c<b":     0,
		"a a b":         2,
		"a b<a a":       2,
		"a b<a a b<a":   2,
		"a b<a c<a":     2,
		"a c<b":         2,
		"a b<a c d<b e": 3,
	} {
		dir := t.TempDir()
		repo, err := backup.OpenDir(dir, backup.Create)
		if err != nil {
			t.Fatal(err)
		}
		restoredAt := map[string]int64{}
		for i, clusters := range strings.Fields(backups) {
			clusters, isPruned := strings.CutPrefix(clusters, "-")
			at := time.Unix(int64(i), 0)
			m := &backup.Manifest{Name: backup.NameAt(at), Shards: []backup.Shard{{Time: at.UnixMicro()}}}
			m.ClusterID, m.RestoredFrom, _ = strings.Cut(clusters, "<")
			m.RestoredAt = cmp.Or(restoredAt[m.ClusterID], at.UnixMicro())
			restoredAt[m.ClusterID] = m.RestoredAt
			if isPruned {
				continue
			}
			if err := repo.Commit(t.Context(), m); err != nil {
				t.Fatal(err)
			}
		}

		err = checkSingleHistory(t.Context(), repo, dir)
		if got := strings.Count(fmt.Sprint(err), "Z (cluster "); got != wantClusters || (err == nil) != (got == 0) {
			t.Errorf("%s: got the error %v, want one that names %d clusters", backups, err, wantClusters)
		}
		if err := repo.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// archiveOnce archives the changes that the cluster has acknowledged, without an early backup.
func archiveOnce(t testing.TB, addr, location string) {
	t.Helper()
	mustRun(t, "--addr", addr, "backup", "run", location, "--once", "--max-changes", "1000000000000")
}

func TestRestoreDefaultsToLatestMoment(t *testing.T) {
	t.Parallel()
	n, location := startSchemaNode(t, func(*node.Config) {}), t.TempDir()
	n.want("backup create "+location, "")
	for user := range 3 {
		n.want(fmt.Sprintf("edge add user:%d like note:7", user), "")
		archiveOnce(t, n.Info().GRPCAddr, location)
	}
	info := listBackups(t, location)[0]
	const count = "edge count note:7 like --in --linearizable"

	target := startEmptyNode(t, func(*node.Config) {})
	target.want("restore "+location, `time\s+`+info.RecoverableTo.Format(time.RFC3339Nano))
	target.want(count, `^3\n`)
	restoreNewNode(t, location+" "+info.Name).want(count, `^0\n`)

	segments, _ := filepath.Glob(filepath.Join(location, "changes", "*", "*"))
	if err := os.Remove(segments[len(segments)-2]); err != nil {
		t.Fatal(err)
	}
	target = startEmptyNode(t, func(*node.Config) {})
	target.want("restore "+location+" "+info.Name+" --to-time latest",
		"error:.*nothing was changed: the archive has a gap")
	target.restore(location + " --to-time " + listBackups(t, location)[0].RecoverableTo.Format(time.RFC3339Nano))
	target.want(count, `^1\n`)
}

// The older cluster's backup is then the newest, but it lacks all writes since the restore.
func TestRestoreRequiresNameIfNewestClusterHasNoBackup(t *testing.T) {
	t.Parallel()
	n, location := startSchemaNode(t, func(*node.Config) {}), t.TempDir()
	n.want("backup create "+location, "")

	restored := restoreNewNode(t, location)
	restored.want("edge add user:1 like note:7", "")
	archiveOnce(t, restored.addr, location)
	for _, b := range listBackups(t, location)[1:] {
		if err := os.RemoveAll(filepath.Join(location, b.Name)); err != nil {
			t.Fatal(err)
		}
	}

	target := startEmptyNode(t, func(*node.Config) {})
	target.want("restore "+location, "error:(?s).*has data of 2 clusters, so nothing was changed.*cannot be restored")
	target.restore(location + " " + listBackups(t, location)[0].Name + " --to-time latest")
}
