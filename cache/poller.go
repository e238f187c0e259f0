package cache

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wait"
)

// maxPollHistory is the number of poll results kept per slot. It exceeds the number of polls per staleness
// bound (pollsPerBound), so a result is normally overwritten only after it is too old to use.
const maxPollHistory = 8

// poll records the change log position that a shard leader reported and when the request for it was sent.
type poll struct {
	sent monoTime
	at   graph.Position
	head graph.Position // see PollFunc
}

// monoTime is the monotonic time since the Poller was created, plus 1 ns so that zero can mean
// "never".
type monoTime time.Duration

func (p *Poller) toMono(t time.Time) monoTime { return monoTime(t.Sub(p.start)) + 1 }

func (p *Poller) now() monoTime { return p.toMono(time.Now()) }

// Poller enforces the staleness bound by polling shard leaders for the change log positions of
// recently read slots. If a poll sent at time t returns position p, every entry at or after p
// includes all writes acknowledged before t. Only the local monotonic clock is used.
type Poller struct {
	bound    time.Duration
	start    time.Time
	follower *LogFollower // nil if it is unknown which vertices of a slot have changed

	mu sync.Mutex
	// newSlots holds the slots that were idle when they were read, until they are polled. wake triggers that poll.
	newSlots []graph.Slot
	wake     chan struct{}
	slots    [graph.NumSlots]slotPolls
}

// slotPolls holds the recent poll results for a slot. The fields used on the read path come first
// so that they share a CPU cache line.
type slotPolls struct {
	lastRead monoTime // approximate time of the slot's last read, or 0 if never read
	n        int
	// The first n polls are valid, and are ordered by send time. The last element is room for an insertion.
	history [maxPollHistory + 1]poll
}

// NewPoller returns a Poller with the given staleness bound.
func NewPoller(bound time.Duration) *Poller {
	return &Poller{bound: bound, start: time.Now(), wake: make(chan struct{}, 1)}
}

// UseFollower lets entries serve reads for as long as f shows no change of their vertices. It must be called before
// the first read, and f must answer the polls.
func (p *Poller) UseFollower(f *LogFollower) { p.follower = f }

// Bound returns the staleness bound.
func (p *Poller) Bound() time.Duration { return p.bound }

// MarkRead keeps a slot polled, for a read that needs no position from the Poller.
func (p *Poller) MarkRead(slot graph.Slot) { p.setMinPositions([]slotState{{slot: slot}}) }

// record inserts a poll response into the slot's history. Responses may arrive out of order.
func (p *Poller) record(slot graph.Slot, sentAt time.Time, at, head graph.Position) {
	sent := p.toMono(sentAt)

	p.mu.Lock()
	defer p.mu.Unlock()

	s := &p.slots[slot]
	i := s.n
	for i > 0 && s.history[i-1].sent > sent {
		i--
	}

	polls := slices.Insert(s.history[:s.n], i, poll{sent, at, head})
	if len(polls) > maxPollHistory {
		polls = polls[1:]
	}
	s.n = copy(s.history[:], polls)
}

// setMinPositions sets, for each slot, the oldest change log position at which a cache entry is
// still fresh enough. A slot bypasses the cache if it was not polled within the staleness
// bound. setMinPositions also marks the slots as recently read, so that they are polled.
func (p *Poller) setMinPositions(states []slotState) {
	p.mu.Lock()
	defer p.mu.Unlock()

	now := p.now()
	for i := range states {
		state := &states[i]
		s := &p.slots[state.slot]
		polled := p.isActive(s, now) // Check first: minPosition marks the slot as active.

		at, ok := s.minPosition(now, monoTime(p.bound))
		if ok && state.required.Floor > 0 {
			at, ok = s.positionAtFloor(state.required.Floor)
		}

		// A token's position may be that of the whole shard when an entry was loaded. Other entries
		// of the slot stay behind that position, although they miss no change.
		if seen := state.required.Position; seen > at {
			if last, known := s.positionAtFloor(seen); known {
				seen = min(seen, last)
			}
			at = max(at, seen)
		}

		state.min = at
		state.bypass = !ok
		if !ok && !polled {
			p.newSlots = append(p.newSlots, state.slot)
		}
	}

	if len(p.newSlots) > 0 {
		wait.Signal(p.wake)
	}
}

// minPosition returns the change log position that a cache entry must have reached to be fresh
// enough. That is the position reported by the oldest poll whose age is within bound. It returns
// false if there is no such poll.
func (s *slotPolls) minPosition(now, bound monoTime) (graph.Position, bool) {
	if s.lastRead == 0 || now-s.lastRead > bound/pollsPerBound { // Write rarely to avoid cache line contention.
		s.lastRead = now
	}
	expired := 0
	for expired < s.n && now-s.history[expired].sent > bound {
		expired++
	}
	if expired > 0 {
		s.n = copy(s.history[:], s.history[expired:s.n])
	}
	if s.n == 0 {
		return 0, false
	}
	return s.history[0].at, true
}

// positionAtFloor returns the slot's change log position from the oldest poll at which the whole shard had
// reached floor, a position required by a consistency token. Cache entries are compared with this result
// instead of floor, because an up-to-date entry of a rarely written slot can be far behind floor.
func (s *slotPolls) positionAtFloor(floor graph.Position) (graph.Position, bool) {
	for _, p := range s.history[:s.n] {
		if p.head >= floor {
			return p.at, true
		}
	}
	return 0, false
}

// maxStaleness returns an upper bound on the staleness of an entry at the given position. The bound
// is the age of the newest poll that returned this position or an earlier one.
func (p *Poller) maxStaleness(slot graph.Slot, at graph.Position) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := &p.slots[slot]
	now := p.now()
	for i := s.n - 1; i >= 0; i-- {
		if at >= s.history[i].at {
			return min(time.Duration(now-s.history[i].sent), p.bound)
		}
	}
	return p.bound
}

// These constants set the polling schedule relative to the staleness bound, the maximum time by
// which a cached read may lag.
const (
	pollsPerBound = 4
	// idleBounds is how long a slot is polled after its last read, in multiples of the staleness bound.
	idleBounds = 20
	// maxPollsPerBound caps the polling rate when reads of previously idle slots trigger extra polls.
	maxPollsPerBound = 100
)

// isActive reports whether the slot was read recently enough to be polled.
func (p *Poller) isActive(s *slotPolls, now monoTime) bool {
	return s.lastRead != 0 && now-s.lastRead <= idleBounds*monoTime(p.bound)
}

// slotsToPoll returns the slots that were read recently.
func (p *Poller) slotsToPoll() []graph.Slot {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.newSlots = nil
	var slots []graph.Slot
	now := p.now()
	for slot := range graph.Slot(graph.NumSlots) {
		if p.isActive(&p.slots[slot], now) {
			slots = append(slots, slot)
		}
	}

	return slots
}

// takeNewSlots returns the slots for an extra poll. If that poll covered the other slots too, one miss would
// cost a request to every shard, and would push results that are still usable out of their histories.
func (p *Poller) takeNewSlots() []graph.Slot {
	p.mu.Lock()
	defer p.mu.Unlock()
	slots := p.newSlots
	p.newSlots = nil
	return slots
}

// PollOnce polls all recently read slots.
func (p *Poller) PollOnce(ctx context.Context, leaders Leaders) error {
	return p.pollSlots(ctx, leaders, p.slotsToPoll())
}

func (p *Poller) pollSlots(ctx context.Context, leaders Leaders, slots []graph.Slot) error {
	if len(slots) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, p.bound)
	defer cancel()
	sent := time.Now()
	return leaders.Poll(ctx, slots, func(s graph.Slot, at, head graph.Position) { p.record(s, sent, at, head) })
}

// Run polls until ctx is done and passes errors to onError. A slow poll does not delay the next
// one.
func (p *Poller) Run(ctx context.Context, leaders Leaders, onError func(error)) {
	var rounds sync.WaitGroup
	defer rounds.Wait()
	tick := time.NewTicker(p.bound / pollsPerBound)
	defer tick.Stop()

	startPoll := func(slots []graph.Slot) {
		rounds.Go(func() {
			if err := p.pollSlots(ctx, leaders, slots); err != nil && ctx.Err() == nil {
				onError(err)
			}
		})
	}

	startPoll(p.slotsToPoll())
	for {
		_ = wait.Sleep(ctx, p.bound/maxPollsPerBound)
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			startPoll(p.slotsToPoll())
		case <-p.wake:
			startPoll(p.takeNewSlots())
		}
	}
}
