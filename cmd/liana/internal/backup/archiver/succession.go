package archiver

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/lianadb/liana/kv/backup"
)

// predecessorInterval is the time between the searches for the expired backups of a cluster's predecessors.
const predecessorInterval = time.Hour

var errUnrelated = errors.New("the location belongs to another cluster")

// checkRelated returns errUnrelated if repo has backups, but none of a cluster or of the one from which that was
// restored. A single node that starts without its volume creates such a cluster, and would otherwise look healthy.
func checkRelated(ctx context.Context, repo *backup.Repository, cluster, restoredFrom string) error {
	backups, err := repo.NewestBackups(ctx)
	if err != nil {
		return err
	}

	isRelated := func(m *backup.Manifest) bool { return m.ClusterID == cluster || m.ClusterID == restoredFrom }
	if len(backups) == 0 || slices.ContainsFunc(backups, isRelated) {
		return nil
	}
	return fmt.Errorf("%w, %s. If this cluster was created by mistake, start the nodes with their old data, "+
		"or empty them and run `liana restore`. Otherwise use another location, "+
		"or run `liana backup create` once to share this one", errUnrelated, backups[0].ClusterID)
}

// predecessorsAreDue reports whether to run prunePredecessors. The predecessors ended before the cluster was
// restored, so a retention period that starts after that needs none of their backups.
func (s *Service) predecessorsAreDue() bool {
	base := s.survey.base
	return base.RestoredFrom != "" && base.RestoredAt <= s.retentionStart() &&
		time.Since(s.succeeded[predecessorTask]) >= predecessorInterval
}

// prunePredecessors returns a task that removes the changes of the clusters that a cluster succeeds, and the service's
// backups of them.
func (s *Service) prunePredecessors(cluster string) task {
	return task{predecessorTask, func(ctx context.Context, _ *findings) error {
		succession, err := s.cfg.Repo.Succession(ctx)
		if err != nil {
			return err
		}
		predecessors := succession.Predecessors(cluster)
		if len(predecessors) == 0 {
			return nil
		}

		isDue, err := hasServiceFiles(ctx, s.cfg.Repo, predecessors)
		if err != nil {
			return err
		}
		if !isDue {
			return nil
		}

		return s.cfg.withLock(func(repo *backup.Repository) error {
			pruned, err := repo.PruneCluster(ctx, cluster, math.MaxInt, predecessors...)
			for _, name := range pruned.Backups {
				s.cfg.Logf("pruned backup %s of an earlier cluster", name)
			}
			return err
		})
	}}
}

// hasServiceFiles reports whether one of the clusters has changes in the archive, or a backup from the service.
func hasServiceFiles(ctx context.Context, repo *backup.Repository, clusters []string) (bool, error) {
	for _, id := range clusters {
		backups, err := LoadBackups(ctx, repo, id, nil)
		if err != nil {
			return false, err
		}
		if slices.ContainsFunc(backups, (*backup.Manifest).IsFromService) {
			return true, nil
		}
	}

	chains, err := repo.Chains(ctx)
	return slices.ContainsFunc(clusters, func(id string) bool { return len(chains[id]) > 0 }), err
}
