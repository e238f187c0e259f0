// Package clock keeps a node's copy of the cluster time, which is the time that Raft log entries
// carry and that requests are compared with. One wrong wall clock cannot change it. The package
// performs no I/O.
//
// The cluster time is the local monotonic clock plus an offset. Every node regularly collects a
// [Reading] from each storage node, and adjusts its offset by these rules:
//
//   - Each storage node votes for the time of its wall clock, without the jumps that it has seen
//     against its monotonic clock. A jump on all nodes at once therefore has no effect either.
//   - The cluster time moves only as far as a majority of the storage nodes demands. With an odd
//     number of nodes that all respond, that is their median. Without a majority, it keeps running.
//     The caller of [Clock.Observe] decides which of the nodes that are down still count.
//   - A remote reading is an interval as wide as its round trip, so a slow response moves nothing.
//
// A node that has just started does not trust its wall clock. Its time is confirmed by a node that
// already has a confirmed time, or by a majority whose clocks agree within [MaxOffset], or within
// [MaxCorrection] if all have voted. The time for which the nodes were stopped does not matter. A sole
// node has to believe its own clock.
//
// A node of a standby region has no vote. It calls [Clock.Follow] instead of [Clock.Observe].
package clock

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// MaxOffset is how far a healthy wall clock may differ from the cluster time.
	MaxOffset = time.Second
	// MaxCorrection is the largest jump of a wall clock that is accepted without an operator.
	MaxCorrection = time.Minute
	// correctionDelay is how long a jump between MaxOffset and MaxCorrection must last to be accepted.
	correctionDelay = 3 * time.Minute
	// soleVoterDelay is how long the only voter of a shard waits for another node before it believes its own clock.
	soleVoterDelay = 30 * time.Second
)

// A Source returns a time of day, and a monotonic reading that changes to the former do not affect.
type Source = func() (now time.Time, monotonic time.Duration)

// System returns the Source of the operating system.
func System() Source {
	start := time.Now()
	return func() (time.Time, time.Duration) {
		now := time.Now()
		return now, now.Sub(start)
	}
}

// A Reading is the state of a node's clocks at one instant. Times are in Unix microseconds.
type Reading struct {
	Time      int64 // the cluster time, or the wall clock if Confirmed is false
	Wall      int64
	Vote      int64 // the wall clock without the jumps that have not been accepted
	Confirmed bool
}

// Offset returns how far the wall clock is ahead of the cluster time.
func (r Reading) Offset() time.Duration { return difference(r.Wall, r.Time) }

// IsOff reports whether the wall clock differs from the cluster time by more than MaxOffset.
func (r Reading) IsOff() bool { return r.Offset().Abs() > MaxOffset }

func (r Reading) hasJumped() bool { return r.Vote != r.Wall }

// A Sample is the Reading of another node, with the local monotonic times that enclose it.
type Sample struct {
	Reading
	Sent, Received time.Duration
}

// offsetsOf returns the offsets from the local monotonic clock that a time in the sample can have.
func (s Sample) offsetsOf(micros int64) interval {
	return interval{micros - s.Received.Microseconds(), micros - s.Sent.Microseconds()}
}

// WallLead returns how far the wall clock of s is at least ahead of that of other.
func (s Sample) WallLead(other Sample) time.Duration {
	return difference(s.offsetsOf(s.Wall).low, other.offsetsOf(other.Wall).high)
}

// A Clock provides the cluster time. It is safe for concurrent use.
type Clock struct {
	source Source
	self   string // empty if this node does not vote

	// All offsets are relative to the monotonic clock, in microseconds. These two fields change under mu.
	offset    atomic.Int64
	confirmed atomic.Bool

	mu          sync.Mutex
	vote        int64
	lastSteady  time.Duration       // monotonic time at which the vote last followed the wall clock
	votes       map[string]interval // from the last call of Observe, by node ID
	voters      int                 // the number of storage nodes at that call
	lastContact time.Duration       // monotonic time of the start, or of the last response of another node
	disputed    bool                // a majority has responded, but its clocks do not agree
}

// New returns a Clock that is not confirmed yet. self is the node's ID, or empty unless it is a storage node.
func New(source Source, self string) *Clock {
	c := &Clock{source: source, self: self}
	_, c.lastContact = source()
	c.readLocked()
	return c
}

// Read is a Source of the cluster time. The time can step back after a correction.
func (c *Clock) Read() (time.Time, time.Duration) {
	_, monotonic := c.source()
	return time.UnixMicro(monotonic.Microseconds() + c.offset.Load()), monotonic
}

// Now returns the cluster time. Do not use it to measure durations.
func (c *Clock) Now() time.Time {
	now, _ := c.Read()
	return now
}

// ErrUnconfirmed is the error of Clock.Check.
var ErrUnconfirmed = errors.New("this node has not yet confirmed the time with other nodes")

// Check returns an error until the time is confirmed.
func (c *Clock) Check() error {
	if !c.confirmed.Load() {
		return ErrUnconfirmed
	}
	return nil
}

// Reading returns the current state of this node's clocks.
func (c *Clock) Reading() Reading {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.readLocked()
}

// readLocked updates this node's vote and returns a Reading.
func (c *Clock) readLocked() Reading {
	wall, monotonic := c.source()
	elapsed := monotonic.Microseconds()
	wallOffset := wall.UnixMicro() - elapsed
	confirmed := c.confirmed.Load()
	if !confirmed {
		c.offset.Store(wallOffset)
	}
	if c.isCredible(wallOffset, monotonic) {
		c.vote = wallOffset
		c.lastSteady = monotonic
	}
	return Reading{
		Time:      elapsed + c.offset.Load(),
		Wall:      wall.UnixMicro(),
		Vote:      elapsed + c.vote,
		Confirmed: confirmed,
	}
}

// isCredible reports whether this node's vote may follow its wall clock.
func (c *Clock) isCredible(wallOffset int64, monotonic time.Duration) bool {
	jump := difference(wallOffset, c.vote).Abs()
	agreesWithCluster := difference(wallOffset, c.offset.Load()).Abs() <= MaxOffset
	if jump <= MaxOffset || agreesWithCluster {
		return true
	}
	return jump <= MaxCorrection && monotonic-c.lastSteady >= correctionDelay
}

// AcceptJump makes this node vote for its wall clock, however far that has jumped.
func (c *Clock) AcceptJump() {
	c.mu.Lock()
	defer c.mu.Unlock()
	wall, monotonic := c.source()
	c.vote = wall.UnixMicro() - monotonic.Microseconds()
}

// Observe adjusts the cluster time. others is the number of storage nodes apart from this one, and
// samples holds the responses of those nodes by ID.
func (c *Clock) Observe(samples map[string]Sample, others int) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.observeLocked(samples, others, c.self != "")
}

// Follow is like Observe, but this node does not vote. If no voter has responded, it can take its first time
// from peers, which are the samples of other nodes without a vote.
func (c *Clock) Follow(samples map[string]Sample, voters int, peers map[string]Sample) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if !c.confirmed.Load() && len(samples) == 0 {
		c.readLocked()
		c.adopt(peers)
	}
	c.observeLocked(samples, voters, false)

	// A wrong wall clock counts as a jump, so that it does not move the time once this node gets a vote.
	if c.readLocked().IsOff() {
		c.vote = c.offset.Load()
	}
}

func (c *Clock) observeLocked(samples map[string]Sample, others int, hasVote bool) {
	c.readLocked()
	if !c.confirmed.Load() {
		c.adopt(samples)
	}

	c.votes = map[string]interval{}
	voters := others
	if hasVote {
		c.votes[c.self] = interval{c.vote, c.vote}
		voters++
	}
	c.voters = voters
	for node, s := range samples {
		c.lastContact = max(c.lastContact, s.Received)
		c.votes[node] = s.offsetsOf(s.Vote)
	}

	votes := slices.Collect(maps.Values(c.votes))
	if !c.confirmed.Load() {
		c.confirmIfAgreed(votes, voters)
		return
	}
	c.offset.Store(followMajority(c.offset.Load(), votes, voters))
}

// adopt takes the time from the nodes that have confirmed it, if there are any.
func (c *Clock) adopt(samples map[string]Sample) {
	var times []interval
	jumped := false
	for _, s := range samples {
		if s.Confirmed {
			times = append(times, s.offsetsOf(s.Time))
			jumped = jumped || s.hasJumped()
		}
	}
	if len(times) == 0 {
		return
	}

	offset := followMajority(c.offset.Load(), times, len(times))
	if jumped {
		// This node may have seen the same jump before it stopped. A rolling restart must not accept it.
		c.vote = offset
	}
	c.offset.Store(offset)
	c.confirmed.Store(true)
}

// ConfirmWith reports whether the time is confirmed. If necessary, it lets a majority of the given nodes
// confirm it, using their last samples. A shard can thus start while most other nodes are down.
func (c *Clock) ConfirmWith(nodes []string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.confirmed.Load() {
		return true
	}
	if len(nodes) == 1 && c.expectsSecondVote() {
		c.confirmIfTwoAgree()
		return c.confirmed.Load()
	}
	var votes []interval
	for _, node := range nodes {
		if vote, ok := c.votes[node]; ok {
			votes = append(votes, vote)
		}
	}
	c.confirmIfAgreed(votes, len(nodes))
	return c.confirmed.Load()
}

// expectsSecondVote reports whether other nodes could outvote this one, and may still respond.
func (c *Clock) expectsSecondVote() bool {
	_, monotonic := c.source()
	return c.voters >= 3 && monotonic-c.lastContact < soleVoterDelay
}

// confirmIfTwoAgree confirms the time if any two nodes agree on it. The only voter of a shard must not
// confirm its own clock, because its log and all nodes that start later would take that time.
func (c *Clock) confirmIfTwoAgree() {
	votes := slices.SortedFunc(maps.Values(c.votes), interval.compare)
	for i := 0; i+2 <= len(votes) && !c.confirmed.Load(); i++ {
		c.confirmIfAgreed(votes[i:i+2], 3) // Two votes are a majority of three.
	}
}

// confirmIfAgreed confirms the time if a majority of the voters agree on it. It starts from the earliest
// of their votes, because a time that is ahead would expire data early.
func (c *Clock) confirmIfAgreed(votes []interval, voters int) {
	need := majority(voters)
	if len(votes) < need {
		return
	}

	tolerance := MaxOffset
	if len(votes) == voters {
		tolerance = MaxCorrection // No further vote can settle a difference.
	}

	slices.SortFunc(votes, interval.compare)
	for i := 0; i+need <= len(votes); i++ {
		earliest := votes[i]
		latest := votes[i+need-1]
		if difference(latest.low, earliest.high) <= tolerance {
			c.offset.Store(followMajority(earliest.clamp(c.vote), votes, voters))
			c.confirmed.Store(true)
			return
		}
	}

	c.disputed = true
}

// Problem describes what is wrong with this node's wall clock, with the remedy. It is empty if nothing is.
func (c *Clock) Problem() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.readLocked()
	switch {
	case !r.Confirmed && c.disputed:
		return fmt.Sprintf("the clocks of the running nodes differ by more than %v, so no shard starts; "+
			"this node's clock shows %s; correct the wrong clock, or start more nodes",
			MaxOffset, time.UnixMicro(r.Wall).UTC().Format(time.RFC3339))
	case !r.IsOff():
		return ""
	case r.hasJumped():
		return fmt.Sprintf("the clock has jumped and is %s the cluster time; expiry and edge times do not follow "+
			"the jump; correct the clock before you restart the node, or run `liana cluster reset-clock` if "+
			"the new time is correct", Describe(r.Offset()))
	}
	return fmt.Sprintf("the clock is %s the cluster time, and the limit is %v; correct the clock",
		Describe(r.Offset()), MaxOffset)
}

// Compare returns how far the wall clock of source is at least ahead of the cluster time in s. The result is
// negative if it is behind. The monotonic times of s must come from source.
func Compare(source Source, s Sample) time.Duration {
	wall, monotonic := source()
	wallOffset := wall.UnixMicro() - monotonic.Microseconds()
	return difference(wallOffset, s.offsetsOf(s.Time).clamp(wallOffset))
}

// Describe formats an offset as in "10s ahead of" or "48h0m0s behind".
func Describe(offset time.Duration) string {
	size := offset.Abs().Round(100 * time.Millisecond)
	if offset < 0 {
		return size.String() + " behind"
	}
	return size.String() + " ahead of"
}

// difference returns a minus b, which are in microseconds. It saturates instead of overflowing.
func difference(a, b int64) time.Duration { return time.UnixMicro(a).Sub(time.UnixMicro(b)) }
