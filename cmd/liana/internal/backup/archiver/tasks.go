package archiver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/backup"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
)

// The names of the tasks appear in reports.
const (
	backupTask      = "the backup"
	verifyTask      = "the verification"
	scrubTask       = "the scrub"
	historyTask     = "the scrub of the oldest backup"
	pruneTask       = "pruning"
	predecessorTask = "pruning the backups of earlier clusters"
)

const maxRetryDelay = 10 * time.Minute

// A task is work that can take long. Its function may use only the Config and the scrubbers of the Service.
type task struct {
	name string
	run  func(ctx context.Context, found *findings) error
}

// findings holds what a task has learned about backups.
type findings struct {
	restorable   map[string]bool // see Service.restorable
	loss         string          // see Service.loss
	prunedBefore string          // see Service.prunedBefore
}

type result struct {
	findings
	name    string
	elapsed time.Duration
	err     error
}

type failure struct {
	err   error
	at    time.Time
	delay time.Duration // before the next attempt
}

func (t task) do(ctx context.Context) result {
	start := time.Now()
	found := findings{restorable: map[string]bool{}}
	err := t.run(ctx, &found)
	return result{findings: found, name: t.name, elapsed: time.Since(start), err: err}
}

// finish records the result of a task.
func (s *Service) finish(r result) {
	s.surveyed = time.Time{}
	maps.Copy(s.restorable, r.restorable)
	s.loss = cmp.Or(r.loss, s.loss)
	s.prunedBefore = cmp.Or(r.prunedBefore, s.prunedBefore)
	if r.err != nil {
		delay := min(maxRetryDelay, max(2*s.failures[r.name].delay, s.cfg.ArchiveInterval, r.elapsed))
		s.failures[r.name] = failure{err: r.err, at: time.Now(), delay: delay}
		return
	}

	delete(s.failures, r.name)
	s.succeeded[r.name] = time.Now()
	if r.name == backupTask {
		s.loss = ""
	}
}

// nextTask returns the first due task that is not waiting for a retry, or nil.
func (s *Service) nextTask() *task {
	for _, t := range s.dueTasks() {
		if f := s.failures[t.name]; time.Since(f.at) >= f.delay {
			return &t
		}
	}
	return nil
}

// dueTasks returns the tasks that are due. A routine backup comes last, because one can always be due under a
// heavy load.
func (s *Service) dueTasks() []task {
	v := s.survey
	switch newest := v.newest(); {
	case len(v.backups) == 0:
		return []task{s.backup("the location has none of this cluster")}
	case newest == nil:
		return []task{s.backup("the archive has a gap or has lost a segment")}
	case s.isRejected(newest):
		return []task{s.backup("the newest one cannot be restored")}
	case newest != v.base:
		return []task{s.verify(newest)}
	case s.loss != "":
		return []task{s.backup(s.loss)}
	}

	var due []task
	if time.Since(s.succeeded[scrubTask]) >= s.surveyInterval {
		due = append(due, s.scrub(v))
	}
	if v.start < v.base.Time() && time.Since(s.succeeded[historyTask]) >= historyScrubInterval {
		due = append(due, s.scrubHistory(v))
	}
	if oldest := s.oldestRetained(); oldest != v.backups[0] && oldest.Name != s.prunedBefore {
		due = append(due, s.prune(oldest))
	}
	if s.predecessorsAreDue() {
		due = append(due, s.prunePredecessors(v.base.ClusterID))
	}

	changes := changesSince(v.base, s.round.last.End)
	switch {
	case s.round.last.Time-v.base.Time() >= s.cfg.BackupInterval.Microseconds():
		due = append(due, s.backup("it is scheduled"))
	case changes >= s.cfg.MaxChanges:
		due = append(due, s.backup(fmt.Sprintf("a restore would have to replay %d records", changes)))
	}

	return due
}

// retentionStart returns the earliest commit time that must stay recoverable.
func (s *Service) retentionStart() int64 { return s.round.last.Time - s.cfg.Retain.Microseconds() }

// oldestRetained returns the backup that is needed to restore the start of the retention period. It never
// returns one that follows the base.
func (s *Service) oldestRetained() *backup.Manifest {
	cutoff := s.retentionStart()
	oldest := s.survey.backups[0]
	for _, m := range s.survey.backups {
		if m.Time() > cutoff {
			break
		}
		if !s.isRejected(m) {
			oldest = m
		}
		if m == s.survey.base {
			break
		}
	}
	return oldest
}

// withLock calls f with the location open for writing.
func (c *Config) withLock(f func(*backup.Repository) error) error {
	repo, err := c.Lock()
	if err != nil {
		return err
	}
	return errors.Join(f(repo), repo.Close())
}

// backup returns a task that creates a backup.
func (s *Service) backup(reason string) task {
	v := s.survey
	full := errors.Is(s.failures[backupTask].err, kv.ErrCorruption)
	return task{backupTask, func(ctx context.Context, found *findings) error {
		s.cfg.Logf("creating a backup, because %s", reason)
		err := s.cfg.withLock(func(repo *backup.Repository) error { return s.cfg.createBackup(ctx, repo, full) })
		if errors.Is(err, kv.ErrCorruption) {
			s.cfg.reject(ctx, v.covered, found.restorable) // They may share the corrupt block.
		}
		return err
	}}
}

// createBackup writes the manifest only after the verification, so a backup that a restore would refuse is never
// listed.
func (c *Config) createBackup(ctx context.Context, repo *backup.Repository, full bool) error {
	m, err := c.Copy(ctx, repo, full)
	if err != nil {
		return err
	}

	totals, err := c.Verify(ctx, repo, m)
	if err != nil {
		// The blocks of repeated attempts must not fill the location. If this fails, the next prune removes them.
		_, _ = repo.PruneCluster(ctx, m.ClusterID, math.MaxInt)
		return fmt.Errorf("verification (for faults in the data, run `liana check --repair`): %w", err)
	}

	m.MarkVerified(totals)
	if err := repo.Commit(ctx, m); err != nil {
		return err
	}
	c.Logf("backup %s is complete and verified", m.Name)

	if _, err := c.Client.RecordBackup(ctx, &toolsv1.RecordBackupRequest{}); err != nil {
		c.Logf("warning: the cluster's last backup time was not updated: %v", err)
	}
	return nil
}

// verify returns a task that verifies a backup that the service did not create. A backup that fails for any
// reason is replaced.
func (s *Service) verify(m *backup.Manifest) task {
	return task{verifyTask, func(ctx context.Context, found *findings) error {
		_, err := s.cfg.Verify(ctx, s.cfg.Repo, m)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			s.cfg.Logf("warning: backup %s failed its verification: %v", m.Name, err)
		}
		found.restorable[m.Name] = err == nil
		return nil
	}}
}

// scrub returns a task that looks for damage to the files that a restore of the latest time needs.
func (s *Service) scrub(v survey) task {
	return task{scrubTask, func(ctx context.Context, found *findings) error {
		err := s.newestScrubber.check(ctx, s.cfg.Repo, v.base)
		if !backup.IsDamage(err) {
			return err
		}
		s.cfg.Logf("warning: backup %s or the archive after it is damaged: %v", v.base.Name, err)
		s.cfg.reject(ctx, v.covered, found.restorable) // They need the same segments, and may share blocks.
		return nil
	}}
}

// scrubHistory returns a task that looks for damage to the files that a restore of the earliest time needs. It
// rejects the oldest backups until it finds an intact one.
func (s *Service) scrubHistory(v survey) task {
	older := slices.DeleteFunc(slices.Clone(v.covered), func(m *backup.Manifest) bool {
		return m == v.base || !s.isVerified(m)
	})
	return task{historyTask, func(ctx context.Context, found *findings) error {
		for _, m := range older {
			intact, err := s.scrubOldest(ctx, m, true, found)
			if err != nil {
				return err
			}
			if intact {
				break
			}
		}
		return nil
	}}
}

// scrubOldest reports whether a backup and the changes after it are intact, and otherwise rejects the backup. The
// damage is a loss only if the backup counted as verified.
func (s *Service) scrubOldest(ctx context.Context, m *backup.Manifest, verified bool, found *findings) (bool, error) {
	damage := s.oldestScrubber.check(ctx, s.cfg.Repo, m)
	if damage == nil {
		return true, nil
	}
	if !backup.IsDamage(damage) {
		return false, damage
	}
	if _, err := s.cfg.Repo.Load(ctx, m.Name); errors.Is(err, fs.ErrNotExist) {
		return false, nil // Another command has pruned the backup.
	}

	s.cfg.Logf("warning: backup %s or the archive after it is damaged: %v", m.Name, damage)
	s.cfg.reject(ctx, []*backup.Manifest{m}, found.restorable)
	if verified {
		found.loss = fmt.Sprintf("backup %s or the archive after it is damaged", m.Name)
	}
	return false, nil
}

// reject excludes backups from the recoverable range. It marks their manifests, so that a restart does not
// include them again.
func (c *Config) reject(ctx context.Context, backups []*backup.Manifest, restorable map[string]bool) {
	for _, m := range backups {
		restorable[m.Name] = false
		err := c.withLock(func(repo *backup.Repository) error { return repo.MarkUnverified(ctx, m.Name) })
		if err != nil {
			c.Logf("warning: cannot mark backup %s as unverified: %v", m.Name, err)
		}
	}
}

// prune returns a task that removes the service's backups and the changes that precede oldest. It keeps them if oldest
// is damaged, because they are then the only way to restore the times after it.
func (s *Service) prune(oldest *backup.Manifest) task {
	verified := s.isVerified(oldest)
	return task{pruneTask, func(ctx context.Context, found *findings) error {
		intact, err := s.scrubOldest(ctx, oldest, verified, found)
		if err != nil {
			return err
		}
		if !intact {
			return nil
		}

		return s.cfg.withLock(func(repo *backup.Repository) error {
			// Another command may have added a backup since the survey.
			backups, err := LoadBackups(ctx, repo, oldest.ClusterID, nil)
			if err != nil {
				return err
			}
			retained := slices.DeleteFunc(backups, func(m *backup.Manifest) bool { return m.Name < oldest.Name })
			pruned, err := repo.PruneCluster(ctx, oldest.ClusterID, len(retained))
			for _, name := range pruned.Backups {
				s.cfg.Logf("pruned backup %s", name)
			}
			if err == nil {
				found.prunedBefore = oldest.Name
			}
			return err
		})
	}}
}
