package clustercheck

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/kv/wait"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
	"github.com/lianadb/liana/server/internal/backend"
)

const (
	scrubPollInterval = 10 * time.Second
	// maxScrubRetryDelay limits the wait after attempts that finish no step.
	maxScrubRetryDelay = 5 * time.Minute
	// firstScrubDelay is how long a node runs before it begins a scrub. It resumes one at once.
	firstScrubDelay = 10 * time.Minute
	// unverifiedScrubInterval replaces a longer interval while a shard is unverified.
	unverifiedScrubInterval = time.Hour
	// recordTimeout limits how long a check waits for the catalog to record its result.
	recordTimeout = 2 * time.Second
)

// Catalog stores the state of the scrub, so that any node can report or continue it.
type Catalog interface {
	IsLeader() bool
	// LoadScrub returns catalog.Map.Scrub, and SaveScrub replaces it.
	LoadScrub() []byte
	SaveScrub(ctx context.Context, encoded []byte) error
}

// ScrubConfig configures a Scrubber.
type ScrubConfig struct {
	Catalog Catalog
	// Interval is the time from the end of a scrub to the start of the next one. 0 disables scrubs.
	Interval time.Duration
	// Now returns the cluster time.
	Now func() time.Time
	// Unverified reports whether any shard has had no clean check since a recovery.
	Unverified func() bool
	// Promoted makes the Scrubber check unverified shards at once, even if Interval is 0.
	Promoted bool
	Log      *slog.Logger
}

// Scrubber periodically checks and repairs the cluster while this node is the catalog leader. It
// throttles its reads to limit the effect on clients. See scrub_steps.go for how it resumes.
type Scrubber struct {
	checker  *Checker
	cfg      ScrubConfig
	repaired atomic.Uint64
	obstacle atomic.Pointer[error] // why the last attempt did not finish the scrub
}

// NewScrubber returns a Scrubber.
func NewScrubber(checker *Checker, cfg ScrubConfig) *Scrubber {
	return &Scrubber{checker: checker, cfg: cfg}
}

// DecodeScrub decodes catalog.Map.Scrub. It ignores an unreadable state, which only makes the scrub start over.
func DecodeScrub(encoded []byte) *catalogv1.Scrub {
	state := new(catalogv1.Scrub)
	if err := proto.Unmarshal(encoded, state); err != nil {
		return new(catalogv1.Scrub)
	}
	return state
}

func (s *Scrubber) load() *catalogv1.Scrub { return DecodeScrub(s.cfg.Catalog.LoadScrub()) }

// update edits the stored state. If two nodes do so at once, one edit is lost, which at most repeats some steps.
func (s *Scrubber) update(ctx context.Context, edit func(*catalogv1.Scrub)) error {
	state := s.load()
	edit(state)

	encoded, err := proto.MarshalOptions{Deterministic: true}.Marshal(state)
	if err != nil {
		return err
	}
	return s.cfg.Catalog.SaveScrub(ctx, encoded)
}

// Check calls Checker.Check. A clean and complete check counts as a successful scrub.
func (s *Scrubber) Check(ctx context.Context, repair bool, progress func(check.Progress)) (check.Report, error) {
	start := s.cfg.Now().Unix()
	r, err := s.checker.Check(ctx, repair, progress)
	if err != nil {
		return r, err
	}
	if r.Faults > 0 || r.Skipped > 0 {
		return r, nil
	}

	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	if err := s.update(ctx, func(state *catalogv1.Scrub) { s.setResult(state, start, 0, 0) }); err != nil {
		s.cfg.Log.Warn("failed to record a clean check in the cluster map", "error", err)
	}
	return r, nil
}

func (s *Scrubber) setResult(state *catalogv1.Scrub, start int64, faults, skipped uint64) {
	state.StartTime = start
	state.EndTime = s.cfg.Now().Unix()
	state.Faults = faults
	state.Skipped = skipped
	if faults == 0 {
		state.SuccessTime = state.EndTime
	}
}

// Run scrubs until ctx ends.
func (s *Scrubber) Run(ctx context.Context) {
	if s.cfg.Interval <= 0 && !s.cfg.Promoted {
		return
	}

	started := time.Now()
	longest := maxScrubRetryDelay
	if s.cfg.Interval > 0 {
		longest = min(longest, s.cfg.Interval)
	}

	poll := min(scrubPollInterval, longest)
	verified := started // when this node last had no unverified shards to check
	for delay := poll; wait.Sleep(ctx, delay) == nil; {
		if !s.cfg.Catalog.IsLeader() || !s.cfg.Unverified() {
			verified = time.Now()
		}

		state := s.load()
		hasWork := state.Progress != nil || s.isDue(state, time.Since(started), time.Since(verified))
		if !s.cfg.Catalog.IsLeader() || !hasWork {
			s.obstacle.Store(nil)
			delay = poll
			continue
		}

		advanced, err := s.attempt(ctx, state.Progress)
		s.reportObstacle(ctx, err)
		if advanced {
			delay = poll
		} else {
			delay = min(2*delay, longest)
		}
	}
}

// isDue reports whether a scrub should begin on a node that has been running for the given time. unverifiedFor
// is how long the node has seen unverified shards as the catalog leader.
func (s *Scrubber) isDue(state *catalogv1.Scrub, uptime, unverifiedFor time.Duration) bool {
	// The end is far in the future if the clock has been reset.
	idle := s.cfg.Now().Sub(time.Unix(state.EndTime, 0)).Abs()
	unverified := s.cfg.Unverified()

	// A shard can learn of a promotion after the first scrub has begun, so the scrubs repeat at growing intervals.
	if unverified && s.cfg.Promoted && idle >= min(unverifiedFor/2, unverifiedScrubInterval) {
		return true
	}

	interval := s.cfg.Interval
	if interval <= 0 || uptime < min(firstScrubDelay, interval) {
		return false
	}
	if unverified {
		interval = min(interval, unverifiedScrubInterval)
	}
	return idle >= interval
}

func (s *Scrubber) reportObstacle(ctx context.Context, err error) {
	if err == nil || ctx.Err() != nil {
		s.obstacle.Store(nil)
		return
	}
	s.obstacle.Store(&err)
	s.cfg.Log.Warn("scrub (periodic consistency check) is interrupted; it will resume", "error", err)
}

// attempt runs the steps that are possible now. progress is nil to begin a scrub.
func (s *Scrubber) attempt(ctx context.Context, progress *catalogv1.ScrubProgress) (advanced bool, err error) {
	ctx, cancel := context.WithCancel(wait.Background(ctx))
	defer cancel()
	go func() { // The next catalog leader continues the scrub.
		for s.cfg.Catalog.IsLeader() && wait.Sleep(ctx, time.Second) == nil {
		}
		cancel()
	}()

	a := &scrubAttempt{pass: s.checker.newPass(), scrubber: s, progress: progress}
	err = a.run(ctx)
	return a.advanced, err
}

// finish records the end of a scrub. r holds the faults that remain.
func (s *Scrubber) finish(ctx context.Context, progress *catalogv1.ScrubProgress, r *check.Report) error {
	for _, f := range r.Findings {
		s.cfg.Log.Error("scrub found a fault that it could not repair", "finding", f)
	}

	err := s.update(ctx, func(state *catalogv1.Scrub) {
		s.setResult(state, progress.StartTime, r.Faults, progress.Skipped)
		state.Progress = nil
	})
	if err != nil {
		return err
	}

	s.cfg.Log.Info("scrub finished", "faults", r.Faults, "skipped", progress.Skipped,
		"duration", s.cfg.Now().Sub(time.Unix(progress.StartTime, 0)).Round(time.Second))
	return nil
}

// ScrubStats implements backend.Cluster.
func (s *Scrubber) ScrubStats() backend.ScrubStats {
	state := s.load()
	return backend.ScrubStats{
		Interval:    s.cfg.Interval,
		SuccessTime: state.SuccessTime,
		EndTime:     state.EndTime,
		Duration:    time.Duration(state.EndTime-state.StartTime) * time.Second,
		Faults:      state.Faults,
		Repaired:    s.repaired.Load(),
	}
}

// Warning describes the faults that the last scrub did not repair, or else what has held up the current one for
// longer than the interval. It returns "" if there is neither.
func (s *Scrubber) Warning() string {
	state := s.load()
	if state.Faults > 0 {
		return fmt.Sprintf("the scrub that finished at %s found %d faults that it could not repair: "+
			"run `liana check --cluster` for details", formatUnix(state.EndTime), state.Faults)
	}

	start := state.Progress.GetStartTime()
	obstacle := s.obstacle.Load()
	if start == 0 || obstacle == nil || s.cfg.Now().Sub(time.Unix(start, 0)) < s.cfg.Interval {
		return ""
	}
	return fmt.Sprintf("the scrub that began at %s cannot finish yet: %v", formatUnix(start), *obstacle)
}

func formatUnix(seconds int64) string { return time.Unix(seconds, 0).UTC().Format(time.RFC3339) }
