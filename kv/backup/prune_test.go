package backup

import (
	"crypto/sha256"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/lianadb/liana/kv"
)

// saveTwoClusters stores backups 1 to 3 of the cluster "lost" and backups 4 to 6 of the cluster "new".
// Backup i has i rows.
func saveTwoClusters(t *testing.T) *Repository {
	t.Helper()
	d, err := OpenDir(t.TempDir(), Create)
	must(t, err)
	t.Cleanup(func() { must(t, d.Close()) })
	for i, cluster := range []string{"lost", "lost", "lost", "new", "new", "new"} {
		saveCluster(t, d, cluster, backupName(i+1), makeRows(i+1))
	}
	return d
}

func wantBackups(t *testing.T, d *Repository, want ...int) {
	t.Helper()
	names, err := d.Names(t.Context())
	must(t, err)
	var got []int
	for _, name := range names {
		rows, err := load(t.Context(), d, name)
		must(t, err)
		got = append(got, len(rows))
	}
	if !slices.Equal(got, want) {
		t.Fatalf("got backups %v, want %v", got, want)
	}
}

func TestPruneKeepsBackupsOfEachCluster(t *testing.T) {
	d := saveTwoClusters(t)
	p, err := d.Prune(t.Context(), 2)
	must(t, err)
	wantBackups(t, d, 2, 3, 5, 6)
	if !slices.Equal(p.OtherClusters, []string{"lost"}) {
		t.Errorf("OtherClusters = %v, want [lost]", p.OtherClusters)
	}
	for _, clusters := range [][]string{{"misspelled"}, {"lost", "new"}} {
		if _, err := d.Prune(t.Context(), 1, clusters...); err == nil {
			t.Errorf("Prune removed the clusters %v", clusters)
		}
		wantBackups(t, d, 2, 3, 5, 6)
	}
	_, err = d.Prune(t.Context(), 2, "lost")
	must(t, err)
	wantBackups(t, d, 5, 6)
}

func TestPruneChecksNewestBackupOfEachCluster(t *testing.T) {
	d := saveTwoClusters(t)
	m, err := d.Load(t.Context(), backupName(3))
	must(t, err)
	b, err := d.NewCursor(&m.Shards[0]).BlockAfter(t.Context(), nil)
	must(t, err)
	must(t, os.Remove(blockPath(d, b.Digest)))
	if p, err := d.Prune(t.Context(), 1); !errors.Is(err, kv.ErrCorruption) || len(p.Backups) > 0 {
		t.Errorf("Prune = %+v, %v; want ErrCorruption and nothing removed", p, err)
	}
}

// The cluster of an unreadable manifest is unknown. Only a corrupt one is certainly useless.
func TestPruneWithUnreadableOldManifest(t *testing.T) {
	d := saveTwoClusters(t)
	path := filepath.Join(d.location, backupName(0))
	must(t, os.WriteFile(path, golden(t, "manifest.v5"), 0o600))
	if p, err := d.Prune(t.Context(), 1); !errors.Is(err, ErrFormat) || len(p.Backups) > 0 {
		t.Errorf("Prune = %+v, %v; want ErrFormat and nothing removed", p, err)
	}
	must(t, os.WriteFile(path, []byte("corrupt"), 0o600))
	_, err := d.Prune(t.Context(), 1)
	must(t, err)
	wantBackups(t, d, 3, 6)
}

// A manifest with a valid checksum and an unknown field belongs to a backup that a newer version can restore.
func TestPruneKeepsManifestWithUnknownField(t *testing.T) {
	d := saveTwoClusters(t)
	file := append(append([]byte(manifestMagic), manifestFormat), `{"future": 1}`...)
	sum := sha256.Sum256(file)
	must(t, os.WriteFile(filepath.Join(d.location, backupName(0)), append(file, sum[:]...), 0o600))
	if p, err := d.Prune(t.Context(), 1); !errors.Is(err, ErrFormat) || len(p.Backups) > 0 {
		t.Errorf("Prune = %+v, %v; want ErrFormat and nothing removed", p, err)
	}
}

// A damaged backup can be retained for days, or forever if it is of another cluster.
func TestPruneToleratesDamageToBackupsThatAreNotRequired(t *testing.T) {
	d := saveTwoClusters(t)
	saveCluster(t, d, "lost", backupName(7), makeRows(7))
	saveCluster(t, d, "new", backupName(8), makeRows(8))
	saveCluster(t, d, "lost", backupName(9), makeRows(9))
	for _, i := range []int{6, 9} {
		m, err := d.Load(t.Context(), backupName(i))
		must(t, err)
		must(t, os.Remove(blockPath(d, m.Shards[0].Index[0].Digest)))
	}
	writeFiles(t, d.location, backupName(7))

	p, err := d.PruneCluster(t.Context(), "new", 3)
	if err != nil || !slices.Equal(p.Backups, []string{backupName(4)}) {
		t.Fatalf("PruneCluster = %+v, %v; want only backup 4 removed", p, err)
	}
	for _, i := range []int{1, 2, 3, 5, 8} {
		_, err := load(t.Context(), d, backupName(i))
		must(t, err)
	}

	writeFiles(t, d.location, backupName(9))
	if p, err := d.Prune(t.Context(), 1); !errors.Is(err, kv.ErrCorruption) || len(p.Backups) > 0 {
		t.Errorf("Prune with a corrupt newest manifest = %+v, %v; want ErrCorruption and nothing removed", p, err)
	}
}
