package cache

import (
	"context"
	"sync"
	"time"
)

// maxPollHistory is how many polls of a slot are kept. With four in each bound, the
// oldest of them has left the bound when the next one comes.
const maxPollHistory = 8

// poll is what a leader said when it was asked at sent.
type poll struct {
	sent monoTime
	at   Position
}

// monoTime is a time by this process' monotonic clock, which begins a moment before Polls do.
type monoTime time.Duration

func (p *Poller) toMono(t time.Time) monoTime { return monoTime(t.Sub(p.start)) + 1 }

func (p *Poller) now() monoTime { return p.toMono(time.Now()) }

// Poller knows how far each slot had come, and when. From it follows how old a
// copy is at most (CACHE R1): a state at or past what a leader said to a poll that
// was sent at t shows all that was acknowledged before t. Only this process'
// monotonic clock is used, and only for when polls were sent.
type Poller struct {
	bound time.Duration
	start time.Time

	mu    sync.Mutex
	slots [NumSlots / slotsPerBlock]*[slotsPerBlock]slotPolls // nil: none of them was ever read here
	wake  chan struct{}                                       // a slot is being read that no round polls
}

// slotsPerBlock is how many slots' polls lie in one piece of memory.
const slotsPerBlock = 64

// slotPolls are the polls of a slot. What a read looks at comes first, and is little: a call may
// be about a hundred slots.
type slotPolls struct {
	lastRead monoTime // about when the slot was last asked for; 0: never
	n        int
	history  [maxPollHistory]poll // by sent, oldest first
}

// NewPoller returns Polls for a bound of staleness.
func NewPoller(bound time.Duration) *Poller {
	return &Poller{bound: bound, start: time.Now(), wake: make(chan struct{}, 1)}
}

// record keeps what a leader said to a poll sent at the given time.
func (p *Poller) record(slot Slot, sentAt time.Time, at Position) {
	sent := p.toMono(sentAt)
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.slot(slot)
	i := s.n
	for i > 0 && s.history[i-1].sent > sent {
		i--
	}
	if i < s.n && s.history[i].at.Timeline != at.Timeline {
		return // from before a restore, answered late
	}
	if i > 0 && s.history[i-1].at.Timeline != at.Timeline {
		s.n, i = copy(s.history[:], s.history[i:s.n]), 0
	}
	if s.n == maxPollHistory {
		if i == 0 {
			return
		}
		copy(s.history[:], s.history[1:])
		s.n, i = s.n-1, i-1
	}
	copy(s.history[i+1:s.n+1], s.history[i:s.n])
	s.history[i] = poll{sent, at}
	s.n++
}

func (p *Poller) slot(slot Slot) *slotPolls {
	block := &p.slots[slot/slotsPerBlock]
	if *block == nil {
		*block = new([slotsPerBlock]slotPolls)
	}
	return &(*block)[slot%slotsPerBlock]
}

// setMinPositions sets for each query the least position of its slot that is within the bound,
// or that only storage may answer, as no leader was heard within it. The slots are
// polled from now on.
func (p *Poller) setMinPositions(qs []Query, states []queryState) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now, allPolled := p.now(), true
	for i := range qs {
		if i > 0 && qs[i].Slot == qs[i-1].Slot {
			states[i].min, states[i].bypass = states[i-1].min, states[i-1].bypass
			continue
		}
		s := p.slot(qs[i].Slot)
		polled := p.isActive(s, now) // else nobody would ask for it before the next tick
		at, ok := s.minPosition(now, monoTime(p.bound))
		states[i].min, states[i].bypass = at, !ok
		allPolled = allPolled && (ok || polled)
	}
	if !allPolled {
		select {
		case p.wake <- struct{}{}:
		default:
		}
	}
}

// minPosition is the oldest of the polls within the bound.
func (s *slotPolls) minPosition(now, bound monoTime) (Position, bool) {
	if s.lastRead == 0 || now-s.lastRead > bound/pollsPerBound { // what is written, other processors fetch anew
		s.lastRead = now
	}
	expired := 0
	for expired < s.n && now-s.history[expired].sent > bound {
		expired++
	}
	if expired > 0 { // no read wants them any more
		s.n = copy(s.history[:], s.history[expired:s.n])
	}
	if s.n == 0 {
		return Position{}, false
	}
	return s.history[0].at, true
}

// maxStaleness is how old a state of a slot at a position is at most: it shows all that was
// acknowledged before the newest poll that it covers was sent.
func (p *Poller) maxStaleness(slot Slot, at Position) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	s, now := p.slot(slot), p.now()
	for i := s.n - 1; i >= 0; i-- {
		if at.Covers(s.history[i].at) {
			return min(time.Duration(now-s.history[i].sent), p.bound)
		}
	}
	return p.bound
}

// The rhythm of polls.
const (
	pollsPerBound = 4
	// idleBounds is for how many bounds after its last read a slot is polled.
	idleBounds = 20
	// maxPollsPerBound is the shortest time between two rounds, in parts of the bound.
	maxPollsPerBound = 100
)

// isActive reports whether rounds ask for a slot.
func (p *Poller) isActive(s *slotPolls, now monoTime) bool {
	return s.lastRead != 0 && now-s.lastRead <= idleBounds*monoTime(p.bound)
}

// activeSlots returns the slots that were read lately.
func (p *Poller) activeSlots() []Slot {
	p.mu.Lock()
	defer p.mu.Unlock()
	var slots []Slot
	now := p.now()
	for i, block := range p.slots {
		for j := 0; block != nil && j < slotsPerBlock; j++ {
			if p.isActive(&block[j], now) {
				slots = append(slots, Slot(i*slotsPerBlock+j))
			}
		}
	}
	return slots
}

// PollOnce polls all slots that were read lately, once.
func (p *Poller) PollOnce(ctx context.Context, leaders Leaders) error {
	slots := p.activeSlots()
	if len(slots) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, p.bound)
	defer cancel()
	sent := time.Now()
	return leaders.Poll(ctx, slots, func(s Slot, at Position) { p.record(s, sent, at) })
}

// Run polls until ctx ends. A round that hangs does not hold up the next. Failed
// rounds are told to failed.
func (p *Poller) Run(ctx context.Context, leaders Leaders, onError func(error)) {
	var rounds sync.WaitGroup
	defer rounds.Wait()
	tick := time.NewTicker(p.bound / pollsPerBound)
	defer tick.Stop()
	for {
		rounds.Go(func() {
			if err := p.PollOnce(ctx, leaders); err != nil && ctx.Err() == nil {
				onError(err)
			}
		})
		pause := time.NewTimer(p.bound / maxPollsPerBound)
		select {
		case <-ctx.Done():
		case <-pause.C:
		}
		pause.Stop()
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		case <-p.wake:
		}
	}
}
