package commands

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/server/node"
)

// The newest backup may be that of the empty cluster that replaced a lost one.
func TestRestoreRequiresNameIfClustersShareLocation(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "backups")
	repo, err := backup.OpenDir(dir, backup.Create)
	if err != nil {
		t.Fatal(err)
	}
	for i, cluster := range []string{"lost", "lost", "empty"} {
		if err := repo.Commit(t.Context(),
			&backup.Manifest{Name: backup.NameAt(time.Unix(int64(i), 0)), ClusterID: cluster}); err != nil {
			t.Fatal(err)
		}
		if err := checkSingleCluster(t.Context(), repo, dir); (err != nil) != (cluster == "empty") {
			t.Errorf("after backup %d: got error %v", i, err)
		}
	}
	if err := repo.Close(); err != nil {
		t.Fatal(err)
	}
	r := liana("restore", dir, "--yes", "--temp-dir", t.TempDir())
	r.expect(t, exitFailed, "backups of 2 clusters")
	if want := "1970-01-01T00-00-01.000Z (cluster lost"; !strings.Contains(r.stderr, want) {
		t.Errorf("got %q, want it to contain %q", r.stderr, want)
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
	restore := "restore --yes " + location + " "
	const count = "edge count note:7 like --in --linearizable"

	other := startSchemaNode(t, func(*node.Config) {})
	const refused = "error:.*has data.*--overwrite-other-cluster"
	other.want("counter set note:1 views 1", "")
	other.want(restore, refused)
	other.want("counter delete note:1 views", "yes")
	other.want(restore, `time\s+`+info.RecoverableTo.Format(time.RFC3339Nano))
	other.want(restore+info.Name, refused)
	other.want(count, `^3\n`)
	other.want(restore+info.Name+" --overwrite-other-cluster", "")
	other.want(count, `^0\n`)

	segments, _ := filepath.Glob(filepath.Join(location, "changes", "*", "*"))
	if err := os.Remove(segments[len(segments)-2]); err != nil {
		t.Fatal(err)
	}
	liana("--addr", n.Info().GRPCAddr, "restore", "--yes", location, info.Name, "--to-time", "latest").
		expect(t, exitFailed, "nothing was changed: the archive has a gap")
	n.want(count, `^3\n`)
	n.want(restore+"--to-time "+listBackups(t, location)[0].RecoverableTo.Format(time.RFC3339Nano), "")
	n.want(count, `^1\n`)
}
