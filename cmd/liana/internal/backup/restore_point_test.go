package backup

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/kv/backup"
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
