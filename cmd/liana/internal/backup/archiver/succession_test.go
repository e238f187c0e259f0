package archiver

import (
	"testing"
	"time"

	"github.com/lianadb/liana/kv/backup"
)

// restoreAs replaces the cluster with one that was restored from it at the given time.
func (w *world) restoreAs(cluster string, at time.Time) {
	w.locked(func() {
		w.origin = backup.Manifest{RestoredFrom: w.cluster, RestoredAt: at.UnixMicro()}
		w.cluster = cluster
	})
}

func (w *world) wantNoData(cluster string) {
	w.t.Helper()
	w.wantBackups(cluster, 0)

	chains, err := w.repo.Chains(w.t.Context())
	w.must(err)
	if len(chains[cluster]) > 0 {
		w.t.Errorf("cluster %s has archived changes", cluster)
	}
}

func TestPredecessorsExpire(t *testing.T) {
	inWorld(t, func(w *world) {
		for _, cluster := range []string{"b", "c"} {
			w.restoreAs(cluster, time.Now().Add(time.Microsecond))
			w.awaitProblem(time.Minute, "cannot be restored")
			w.awaitHealthy(5 * time.Minute)
		}

		w.staysHealthy(110 * time.Minute)
		w.wantBackups("b", 1)

		w.staysHealthy(10 * time.Minute)
		w.wantNoData("a")
		w.wantNoData("b")
	})
}

func TestServiceRefusesUnrelatedCluster(t *testing.T) {
	inWorld(t, func(w *world) {
		w.locked(func() { w.cluster = "b" })
		if r := w.awaitProblem(2*time.Minute, "belongs to another cluster, a"); r.ArchiveTime != 0 {
			w.t.Errorf("the report %v has the range of the old cluster", r)
		}
		w.wantNoData("b")

		w.locked(func() { w.cluster = "a" })
		w.awaitHealthy(2 * time.Minute)
		w.wantBackups("a", 1)
	})
}

func TestServiceStopsAtRevertedPredecessor(t *testing.T) {
	inWorld(t, func(w *world) {
		w.restoreAs("b", time.Now())
		w.awaitProblem(2*time.Minute, "until a backup is complete")
		w.awaitHealthy(10 * time.Minute)

		w.locked(func() { w.cluster, w.origin, w.diverged = "a", backup.Manifest{}, true })
		if r := w.awaitProblem(time.Minute, backup.ErrDiverged.Error()); r.ArchiveTime != 0 {
			w.t.Errorf("the report %v has the range of the restored cluster", r)
		}
	})
}
