package clustercheck

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/kv/wait"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
	"github.com/lianadb/liana/server/internal/backend"
)

const (
	// scrubPollInterval is short, because it delays the repair after a recovery.
	scrubPollInterval = time.Second
	// maxScrubRetryDelay limits the wait after attempts that finish no step.
	maxScrubRetryDelay = 5 * time.Minute
	// firstScrubDelay is how long a node runs before it begins a scrub. It resumes one at once.
	firstScrubDelay = 10 * time.Minute
	// pauseFactor is the least pause after a scrub, as a multiple of the time for which it has worked. A scrub slows
	// down requests, and takes days on a large node, so it must not run most of the time.
	pauseFactor = 4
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
	// Interval is the least time from the end of a scrub to the start of the next one. 0 disables scrubs.
	Interval time.Duration
	// Now returns the cluster time.
	Now func() time.Time
	// NeedsRepair reports whether any shard needs a repair. That starts at once, even if Interval is 0.
	NeedsRepair func() bool
}

// Scrubber periodically checks and repairs the cluster while this node is the catalog leader. It
// throttles its reads to limit the effect on clients. It also runs the repair after a recovery.
type Scrubber struct {
	checker      *Checker
	cfg          ScrubConfig
	repaired     atomic.Uint64
	obstacle     atomic.Pointer[error]     // why the last attempt did not finish the scrub
	attemptStart atomic.Pointer[time.Time] // nil between attempts
	// stuck is true from the failure of a long attempt that has finished no step until a step finishes.
	stuck atomic.Bool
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
	err = s.update(ctx, func(state *catalogv1.Scrub) { s.setResult(state, start, 0, 0) })
	if err != nil {
		s.checker.log.Warn("failed to record a clean check in the cluster map", "error", err)
	}
	return r, nil
}

func (s *Scrubber) setResult(state *catalogv1.Scrub, start int64, faults, skipped uint64) {
	state.StartTime = start
	state.EndTime = s.cfg.Now().Unix()
	state.Faults = faults
	state.Skipped = skipped
	if faults == 0 && skipped == 0 {
		state.SuccessTime = state.EndTime
	}
}

// Run scrubs and repairs until ctx ends.
func (s *Scrubber) Run(ctx context.Context) {
	started := time.Now()
	longest := maxScrubRetryDelay
	if s.cfg.Interval > 0 {
		longest = min(longest, s.cfg.Interval)
	}

	poll := min(scrubPollInterval, longest)
	for delay := poll; wait.Sleep(ctx, delay) == nil; {
		state := s.load()
		isDue := state.Progress != nil || s.isDue(state, time.Since(started))
		hasWork := isDue || s.cfg.NeedsRepair()
		if !s.cfg.Catalog.IsLeader() || !hasWork {
			s.obstacle.Store(nil)
			delay = poll
			continue
		}

		start := time.Now()
		s.attemptStart.Store(&start)
		advanced, err := s.attempt(ctx, state.Progress, isDue)
		s.attemptStart.Store(nil)
		s.reportObstacle(ctx, err)
		if err != nil && !advanced && time.Since(start) > maxScrubRetryDelay {
			s.stuck.Store(true)
		}

		switch {
		case advanced:
			delay = poll
		case s.cfg.NeedsRepair(): // Leaders move right after a promotion, so the first attempts may fail at once.
			delay = min(max(time.Since(start), poll), longest)
		default:
			delay = min(2*delay, longest)
		}
	}
}

// isDue reports whether a scrub should begin on a node that has been running for the given time.
func (s *Scrubber) isDue(state *catalogv1.Scrub, uptime time.Duration) bool {
	interval := s.pause(state)
	if interval <= 0 || uptime < min(firstScrubDelay, interval) {
		return false
	}

	// The end is far in the future if the clock has been reset.
	return s.cfg.Now().Sub(time.Unix(state.EndTime, 0)).Abs() >= interval
}

// pause returns the time between the last scrub and the next, or 0 if scrubs are disabled.
func (s *Scrubber) pause(state *catalogv1.Scrub) time.Duration {
	if s.cfg.Interval <= 0 {
		return 0
	}
	return max(s.cfg.Interval, pauseFactor*time.Duration(state.WorkSeconds)*time.Second)
}

// attemptDuration returns how long this node's current attempt has been running, or 0 if there is none.
func (s *Scrubber) attemptDuration() time.Duration {
	start := s.attemptStart.Load()
	if start == nil {
		return 0
	}
	return time.Since(*start)
}

// workDuration is like attemptDuration, but returns 0 while the scrub is stuck. A step that always fails after
// hours would otherwise look like a long scrub, and cause no alert.
func (s *Scrubber) workDuration() time.Duration {
	if s.stuck.Load() {
		return 0
	}
	return s.attemptDuration()
}

func (s *Scrubber) reportObstacle(ctx context.Context, err error) {
	if err == nil || ctx.Err() != nil {
		s.obstacle.Store(nil)
		return
	}

	if last := s.obstacle.Swap(&err); last == nil || (*last).Error() != err.Error() {
		s.checker.log.Warn("the scrub or repair is interrupted; it will resume",
			"error", err)
	}
}

// attempt repairs what recoveries have lost. If a scrub is due or the repair needs one, it then runs the steps that
// are possible now. progress is nil to begin a scrub.
func (s *Scrubber) attempt(
	ctx context.Context, progress *catalogv1.ScrubProgress, isDue bool,
) (advanced bool, _ error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() { // The next catalog leader continues the scrub.
		for s.cfg.Catalog.IsLeader() && wait.Sleep(ctx, time.Second) == nil {
		}
		cancel()
	}()

	c := s.checker.newPass()
	c.progress = progress
	c.store = s.progressStore(c)
	if err := c.loadTopology(ctx); err != nil {
		return false, err
	}
	if err := c.findIncidents(ctx); err != nil {
		return false, err
	}
	if err := c.repairFromLogs(ctx); err != nil {
		return false, err
	}

	needsCheck := len(c.incidents) > 0
	if !isDue && !needsCheck {
		return true, nil
	}

	uncompared, err := c.runSteps(wait.Background(ctx), needsCheck)
	switch {
	case c.report.Faults > 0:
		err = s.repairFaults(ctx, c)
	case err == nil && uncompared == nil:
		err = s.finish(ctx, c)
	default:
		err = errors.Join(err, uncompared)
	}
	return c.advanced, err
}

// progressStore returns the function that stores the progress of the current attempt. Its calls must not overlap.
func (s *Scrubber) progressStore(c *pass) func(context.Context, *catalogv1.ScrubProgress) error {
	var counted int64 // seconds of this attempt
	return func(ctx context.Context, progress *catalogv1.ScrubProgress) error {
		if progress.StartTime == 0 {
			progress.StartTime = s.cfg.Now().Unix()
		}

		if c.advanced {
			s.stuck.Store(false)
		}

		worked := int64(s.attemptDuration().Seconds())
		progress.WorkSeconds += worked - counted
		counted = worked

		return s.update(ctx, func(state *catalogv1.Scrub) { state.Progress = progress })
	}
}

// repairFaults repairs the faults of a pass. It ends the scrub if repairs no longer reduce them.
func (s *Scrubber) repairFaults(ctx context.Context, c *pass) error {
	if err := c.requireVoters(); err != nil && (c.disputed || len(c.corrupt) > 0) {
		return err // The missing voter may decide which replica is right.
	}

	p := c.progress
	p.FutileRepairs++
	if p.MinFaults == 0 || c.report.Faults < p.MinFaults {
		p.MinFaults = c.report.Faults
		p.FutileRepairs = 0
	}
	if p.FutileRepairs >= maxPasses {
		return s.finish(ctx, c)
	}

	// Manual repairs on this node must not run concurrently.
	if !s.checker.repairing.TryLock() {
		return errors.New("another repair is running")
	}
	defer s.checker.repairing.Unlock()

	// After a recovery, the repair of an edge makes the totals of its shard wrong, which only step 1 finds.
	err := c.save(ctx, func() {
		if len(c.incidents) == 0 {
			return
		}
		for _, node := range p.Nodes { // any order: the nodes are independent
			node.CheckedSlots = 0
		}
		p.Skipped = 0
	})
	if err != nil {
		return err
	}

	recheck, err := c.repair(ctx)
	if err != nil {
		return fmt.Errorf("repair: %w", err)
	}
	if !recheck && p.FutileRepairs > 0 {
		return s.finish(ctx, c)
	}
	if !recheck { // The fault may be a stuck outbox, which can end by itself.
		return fmt.Errorf("found %d faults that have no repair; checking them again", c.report.Faults)
	}

	if len(c.corrupt) == 0 && c.report.Repairs.IsEmpty() {
		return errors.New("some items kept changing; checking them again")
	}

	for _, f := range c.report.Findings {
		s.checker.log.Warn("scrub repaired a fault", "finding", f)
	}
	s.repaired.Add(c.report.Faults)
	c.advanced = true
	return nil
}

// finish records the end of a scrub. The report of its last pass holds the faults that remain.
func (s *Scrubber) finish(ctx context.Context, c *pass) error {
	for _, f := range c.report.Findings {
		s.checker.log.Error("scrub found a fault that it could not repair", "finding", f)
	}

	// The progress has the items that the nodes have skipped, and the report also those of step 2.
	faults, skipped := c.report.Faults, max(c.progress.Skipped, c.report.Skipped)
	err := s.update(ctx, func(state *catalogv1.Scrub) {
		s.setResult(state, c.progress.StartTime, faults, skipped)
		state.WorkSeconds = c.progress.WorkSeconds
		state.Progress = nil
	})
	if err != nil {
		return err
	}

	// A repair that this scrub has not ended begins another one, which must wait.
	c.advanced = faults == 0 && skipped == 0
	s.checker.log.Info("scrub finished", "faults", faults, "skipped", skipped,
		"duration", s.cfg.Now().Sub(time.Unix(c.progress.StartTime, 0)).Round(time.Second))
	return nil
}

// ScrubStats implements backend.ClusterStats.
func (s *Scrubber) ScrubStats() backend.ScrubStats {
	state := s.load()
	return backend.ScrubStats{
		Interval:    s.pause(state),
		Running:     s.workDuration(),
		SuccessTime: state.SuccessTime,
		EndTime:     state.EndTime,
		Duration:    time.Duration(state.EndTime-state.StartTime) * time.Second,
		Faults:      state.Faults,
		Repaired:    s.repaired.Load(),
	}
}

// Warning describes the faults that the last scrub did not repair, what holds up a repair, or else what has held up
// the current scrub for longer than the interval. It returns "" if there is none of those.
func (s *Scrubber) Warning() string {
	state := s.load()
	if state.Faults > 0 {
		return fmt.Sprintf("the scrub that finished at %s found %d faults that it could not repair: "+
			"run `liana check --cluster` for details", formatUnix(state.EndTime), state.Faults)
	}

	start := state.Progress.GetStartTime()
	obstacle := s.obstacle.Load()
	if obstacle != nil && s.cfg.NeedsRepair() {
		return fmt.Sprintf("the repair cannot finish yet: %v", *obstacle)
	}
	if s.workDuration() > maxScrubRetryDelay { // It has got past the obstacle of the previous attempt.
		return ""
	}
	if start == 0 || obstacle == nil || s.cfg.Now().Sub(time.Unix(start, 0)) < s.cfg.Interval {
		return ""
	}
	return fmt.Sprintf("the scrub that began at %s cannot finish yet: %v", formatUnix(start), *obstacle)
}

func formatUnix(seconds int64) string { return time.Unix(seconds, 0).UTC().Format(time.RFC3339) }
