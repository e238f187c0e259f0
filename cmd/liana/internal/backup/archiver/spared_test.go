package archiver

import (
	"slices"
	"testing"
	"time"

	"github.com/lianadb/liana/kv/backup"
)

func TestServiceSparesBackupOfOperator(t *testing.T) {
	inWorld(t, func(w *world) {
		ctx := w.t.Context()
		manual, err := w.copy(ctx, w.repo, false)
		w.must(err)
		w.must(w.repo.Commit(ctx, manual))

		// The service needs two backups of its own for the period of retention, and creates no further ones.
		w.staysHealthy(5*time.Hour + 20*time.Minute)
		w.wantBackups("a", 3)
		chains, err := w.repo.Chains(ctx)
		w.must(err)
		if oldest := chains["a"][0][0]; oldest.Time < manual.Time()+time.Hour.Microseconds() {
			w.t.Errorf("the backup has kept the segment of %v in the archive", time.UnixMicro(oldest.Time))
		}

		w.restoreAs("b", time.Now().Add(time.Microsecond))
		w.awaitProblem(time.Minute, "cannot be restored")
		w.awaitHealthy(5 * time.Minute)
		w.staysHealthy(3 * time.Hour)

		if left := w.backups("a"); len(left) != 1 || left[0].Name != manual.Name {
			w.t.Fatalf("the old cluster has the backups %v, want only %s", left, manual.Name)
		}
		w.must(w.repo.ReadEach(ctx, &manual.Shards[0], func(*backup.Block, []byte) error { return nil }))
	})
}

func TestServicePrunesItsRejectedBackup(t *testing.T) {
	inWorld(t, func(w *world) {
		rejected := w.backups("a")[0].Name
		w.must(w.repo.MarkUnverified(w.t.Context(), rejected))

		time.Sleep(5 * time.Hour)
		if slices.ContainsFunc(w.backups("a"), func(m *backup.Manifest) bool { return m.Name == rejected }) {
			w.t.Errorf("the service has kept its backup %s", rejected)
		}
	})
}
