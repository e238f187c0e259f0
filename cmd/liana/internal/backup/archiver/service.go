// Package archiver implements the backup service, which keeps a cluster recoverable to any recent time.
//
// Three goroutines share the work, so that a long backup delays neither the archive nor the reports:
//
//   - The archiver stores the cluster's changes as a chain of segments.
//   - The main loop surveys the location, reports the recoverable range to the cluster, and decides which
//     task is due. It owns all state of the Service except for the scrubbers.
//   - A task creates, verifies, scrubs or prunes backups. One runs at a time.
//
// The reported range advances only while a recent survey has found a verified backup and an unbroken chain from
// it to the archiver's last segment. The cluster judges the age of the range itself, so a service that hangs or
// dies is noticed too. Everything that is due follows from the files in the location, so the service can be
// killed at any time.
//
// All damage has the same remedy. The service excludes the affected backups from the range, and reports a problem
// until it has created and verified a new backup.
package archiver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/kv/backup"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/catalog"
)

const (
	defaultSurveyInterval = time.Minute
	// failureGrace is how long rounds and surveys may fail before that is reported. It outlasts an election.
	failureGrace = 30 * time.Second
)

// Policy says when a Service acts.
type Policy struct {
	ArchiveInterval time.Duration // between rounds of the archiver
	BackupInterval  time.Duration // between backups
	Retain          time.Duration // how far back the cluster stays recoverable
	MaxChanges      uint64        // change log records after which a backup is taken early
}

// Config configures a Service. All fields must be set.
type Config struct {
	Policy
	cli.Console
	Client toolsv1.BackupClient
	// Repo is the location in mode backup.Append. Lock opens it for writing.
	Repo *backup.Repository
	Lock func() (*backup.Repository, error)
	// Copy stores the blocks of a new backup, but not its manifest. If full is set, it replaces corrupt blocks.
	Copy func(ctx context.Context, repo *backup.Repository, full bool) (*backup.Manifest, error)
	// Verify returns an error if a restore would refuse the backup. Otherwise it returns the argument for
	// Manifest.MarkVerified.
	Verify func(ctx context.Context, repo *backup.Repository, m *backup.Manifest) (*backup.Totals, error)
}

// A Service maintains the backups of a cluster in one location.
type Service struct {
	cfg            Config
	surveyInterval time.Duration // also between the scrubs of the newest backup
	// Only tasks use the scrubbers. They check the two ends of the range. A backup in between is not needed until
	// the older ones are pruned, because a restore falls back on those.
	newestScrubber, oldestScrubber scrubber

	round     round
	survey    survey
	surveyed  time.Time            // zero if the survey is out of date
	confirmed time.Time            // when a round and its survey last succeeded
	succeeded map[string]time.Time // when each task last succeeded, by name
	// loss describes damage that left a backup to restore from, until a new backup is complete.
	loss string
	// prunedBefore is the name of the backup before which the last prune has left only the backups of operators.
	prunedBefore string
	// restorable says by name whether a backup can be restored. It overrides Manifest.Verified.
	restorable map[string]bool
	failures   map[string]failure // by task name
	keysErr    error              // from the last attempt to save and check the API keys
	warning    string             // the last problem that was logged
}

// New returns a Service.
func New(cfg Config) *Service {
	return &Service{
		cfg:            cfg,
		surveyInterval: defaultSurveyInterval,
		newestScrubber: scrubber{fullInterval: fullScrubInterval},
		oldestScrubber: scrubber{fullInterval: fullHistoryScrubInterval},
		succeeded:      map[string]time.Time{},
		restorable:     map[string]bool{},
		failures:       map[string]failure{},
	}
}

func (s *Service) newArchiver() *archiver {
	return &archiver{Client: s.cfg.Client, Repo: s.cfg.Repo, Console: s.cfg.Console}
}

// Run runs the service until ctx ends. It retries all errors, except those that require a different command line,
// key or server.
func (s *Service) Run(ctx context.Context) error {
	var workers sync.WaitGroup
	defer workers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	rounds := make(chan round, 1)
	results := make(chan result, 1)
	workers.Go(func() { s.newArchiver().run(ctx, s.cfg.ArchiveInterval, rounds) })

	busy := false
	for {
		select {
		case <-ctx.Done():
		case s.round = <-rounds:
		case r := <-results:
			s.finish(r)
			busy = false
		}

		err := s.update(ctx)
		switch {
		case ctx.Err() != nil:
			return nil
		case isPermanent(s.round.err):
			return s.round.err
		case err != nil:
			s.warn(err.Error())
			continue
		}

		s.warn(s.problem())
		if t := s.nextTask(); t != nil && !busy {
			busy = true
			workers.Go(func() { results <- t.do(ctx) })
		}
	}
}

// RunOnce archives the changes up to now and runs each task that is due. It returns the recoverable range.
func (s *Service) RunOnce(ctx context.Context) (start, end time.Time, err error) {
	a := s.newArchiver()
	s.round = a.archive(ctx, 0)

	done := map[string]bool{}
	for {
		if err := s.update(ctx); err != nil {
			return start, end, err
		}

		tasks := slices.DeleteFunc(s.dueTasks(), func(t task) bool { return done[t.name] })
		if len(tasks) == 0 {
			break
		}

		t := tasks[0]
		_, isRetry := s.failures[t.name]
		r := t.do(ctx)
		s.finish(r)
		done[t.name] = r.err == nil || isRetry // The second attempt at a backup replaces corrupt blocks.
		if r.loss != "" {
			delete(done, backupTask)
		}
		if t.name == backupTask {
			s.round = a.archive(ctx, 0)
		}
	}

	if problem := s.problem(); problem != "" {
		return start, end, errors.New(problem)
	}
	return time.UnixMicro(s.survey.start).UTC(), time.UnixMicro(s.survey.end).UTC(), nil
}

func isPermanent(err error) bool {
	switch status.Code(err) {
	case codes.Unauthenticated, codes.PermissionDenied, codes.Unimplemented:
		return true
	}
	_, isUsage := errors.AsType[*cli.UsageError](err)
	return isUsage || errors.Is(err, backup.ErrFormat)
}

// update brings the survey up to date with the last round, and reports it to the cluster.
func (s *Service) update(ctx context.Context) error {
	if err := s.refreshSurvey(ctx); err != nil {
		if time.Since(s.confirmed) > failureGrace || errors.Is(err, backup.ErrDiverged) {
			_ = s.report(ctx, err.Error()) // If this fails too, the cluster notices that the range is old.
		}
		return err
	}
	s.confirmed = time.Now()
	due := s.dueTasks()
	maps.DeleteFunc(s.failures, func(name string, _ failure) bool {
		return !slices.ContainsFunc(due, func(t task) bool { return t.name == name })
	})
	return s.report(ctx, s.problem())
}

func (s *Service) refreshSurvey(ctx context.Context) error {
	isOtherCluster := len(s.survey.backups) > 0 && s.survey.backups[0].ClusterID != s.round.last.ClusterID
	if isOtherCluster || errors.Is(s.round.err, errUnrelated) {
		s.survey = survey{} // Its range is that of another cluster.
	}
	if s.round.err != nil {
		s.surveyed = time.Time{} // The cause may have been damage to the location.
		return fmt.Errorf("archiving failed: %w", s.round.err)
	}
	if s.survey.chain != s.round.chain || time.Since(s.surveyed) >= s.surveyInterval {
		v, err := s.takeSurvey(ctx)
		if err != nil {
			return fmt.Errorf("checking the location failed: %w", err)
		}
		loss, err := s.findLoss(ctx, v)
		if err != nil {
			return fmt.Errorf("checking the location failed: %w", err)
		}

		s.loss = cmp.Or(loss, s.loss)
		s.survey, s.surveyed = v, time.Now()
	}
	if s.survey.base != nil {
		s.survey.end = max(s.survey.base.Time(), s.round.last.Time)
	}
	return nil
}

// problem describes what is wrong according to the survey and the tasks. It returns "" if nothing is.
func (s *Service) problem() string {
	var problems []string
	if s.survey.base == nil {
		problems = append(problems, "the newest changes cannot be restored until a backup is complete and verified")
	} else if newest := s.survey.newest(); s.isRejected(newest) {
		problems = append(problems, fmt.Sprintf("the newest backup, %s, cannot be restored", newest.Name))
	}
	if s.loss != "" {
		problems = append(problems, "a new backup is needed, because "+s.loss)
	}
	if s.keysErr != nil {
		problems = append(problems, s.keysErr.Error())
	}
	for _, name := range slices.Sorted(maps.Keys(s.failures)) {
		problems = append(problems, fmt.Sprintf("%s failed: %v", name, s.failures[name].err))
	}
	return strings.Join(problems, "; ")
}

func (s *Service) report(ctx context.Context, problem string) error {
	problem = auth.Redact(problem)
	problem = strings.ToValidUTF8(problem[:min(len(problem), catalog.MaxBackupProblem)], "")
	// Both times are rounded into the range.
	end := s.survey.end / 1e6
	start := min(end, (s.survey.start+1e6-1)/1e6)
	req := &toolsv1.RecordBackupRequest{ArchiveStart: start, ArchiveTime: end, Problem: problem}
	resp, err := s.cfg.Client.RecordBackup(ctx, req)
	if err != nil {
		return fmt.Errorf("reporting to the cluster failed: %w", err)
	}

	// The location is only written to after a good round, which has checked that it is still a repository.
	if last := s.round.last; s.round.err == nil && resp.GetClusterId() == last.ClusterID {
		s.keysErr = SaveKeys(ctx, s.cfg.Repo, last.ClusterID, last.Epoch, resp.GetKeys())
		if s.keysErr == nil {
			s.keysErr = checkRevocations(ctx, s.cfg.Repo, last.ClusterID, resp.GetKeys())
		}
	}
	return nil
}

// warn logs a problem, or its end, unless that would repeat the last call.
func (s *Service) warn(problem string) {
	switch problem {
	case s.warning:
	case "":
		s.cfg.Logf("the cluster is recoverable from %s on", cli.FormatTime(s.survey.start))
	default:
		s.cfg.Logf("warning: %s", problem)
	}
	s.warning = problem
}
