package commands

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/kv/backup"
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
	r := liana("restore", dir, "--yes", "--scratch", t.TempDir())
	r.expect(t, exitFailed, "backups of 2 clusters")
	if want := "1970-01-01T00-00-01.000Z (cluster lost"; !strings.Contains(r.stderr, want) {
		t.Errorf("got %q, want it to contain %q", r.stderr, want)
	}
}
