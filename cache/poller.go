package cache

import (
	"context"
	"sync"
	"time"
)

// pollsKept is how many polls of a slot are kept. With four in each bound, the
// oldest of them has left the bound when the next one comes.
const pollsKept = 8

// poll is what a leader said when it was asked at sent.
type poll struct {
	sent moment
	at   Position
}

// moment is a time by this process' monotonic clock, which begins a moment before Polls do.
type moment time.Duration

func (p *Poller) moment(t time.Time) moment { return moment(t.Sub(p.begun)) + 1 }

func (p *Poller) now() moment { return p.moment(time.Now()) }

// Poller knows how far each slot had come, and when. From it follows how old a
// copy is at most (CACHE R1): a state at or past what a leader said to a poll that
// was sent at t shows all that was acknowledged before t. Only this process'
// monotonic clock is used, and only for when polls were sent.
type Poller struct {
	bound time.Duration
	begun time.Time

	mu    sync.Mutex
	slots [NumSlots / slotsTogether]*[slotsTogether]slotPolls // nil: none of them was ever read here
	wake  chan struct{}                                       // a slot is being read that no round polls
}

// slotsTogether is how many slots' polls lie in one piece of memory.
const slotsTogether = 64

// slotPolls are the polls of a slot. What a read looks at comes first, and is little: a call may
// be about a hundred slots.
type slotPolls struct {
	read moment // about when the slot was last asked for; 0: never
	n    int
	kept [pollsKept]poll // by sent, oldest first
}

// NewPoller returns Polls for a bound of staleness.
func NewPoller(bound time.Duration) *Poller {
	return &Poller{bound: bound, begun: time.Now(), wake: make(chan struct{}, 1)}
}

// tell keeps what a leader said to a poll sent at the given time.
func (p *Poller) tell(slot Slot, asked time.Time, at Position) {
	sent := p.moment(asked)
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.slot(slot)
	i := s.n
	for i > 0 && s.kept[i-1].sent > sent {
		i--
	}
	if i < s.n && s.kept[i].at.Timeline != at.Timeline {
		return // from before a restore, answered late
	}
	if i > 0 && s.kept[i-1].at.Timeline != at.Timeline {
		s.n, i = copy(s.kept[:], s.kept[i:s.n]), 0
	}
	if s.n == pollsKept {
		if i == 0 {
			return
		}
		copy(s.kept[:], s.kept[1:])
		s.n, i = s.n-1, i-1
	}
	copy(s.kept[i+1:s.n+1], s.kept[i:s.n])
	s.kept[i] = poll{sent, at}
	s.n++
}

func (p *Poller) slot(slot Slot) *slotPolls {
	together := &p.slots[slot/slotsTogether]
	if *together == nil {
		*together = new([slotsTogether]slotPolls)
	}
	return &(*together)[slot%slotsTogether]
}

// needs sets for each query the least position of its slot that is within the bound,
// or that only storage may answer, as no leader was heard within it. The slots are
// polled from now on.
func (p *Poller) needs(qs []Query, asked []asked) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now, known := p.now(), true
	for i := range qs {
		if i > 0 && qs[i].Slot == qs[i-1].Slot {
			asked[i].min, asked[i].storage = asked[i-1].min, asked[i-1].storage
			continue
		}
		s := p.slot(qs[i].Slot)
		polled := p.isPolled(s, now) // else nobody would ask for it before the next tick
		at, ok := s.need(now, moment(p.bound))
		asked[i].min, asked[i].storage = at, !ok
		known = known && (ok || polled)
	}
	if !known {
		select {
		case p.wake <- struct{}{}:
		default:
		}
	}
}

// need is the oldest of the polls within the bound.
func (s *slotPolls) need(now, bound moment) (Position, bool) {
	if s.read == 0 || now-s.read > bound/pollsABound { // what is written, other processors fetch anew
		s.read = now
	}
	old := 0
	for old < s.n && now-s.kept[old].sent > bound {
		old++
	}
	if old > 0 { // no read wants them any more
		s.n = copy(s.kept[:], s.kept[old:s.n])
	}
	if s.n == 0 {
		return Position{}, false
	}
	return s.kept[0].at, true
}

// age is how old a state of a slot at a position is at most: it shows all that was
// acknowledged before the newest poll that it covers was sent.
func (p *Poller) age(slot Slot, at Position) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	s, now := p.slot(slot), p.now()
	for i := s.n - 1; i >= 0; i-- {
		if at.Covers(s.kept[i].at) {
			return min(time.Duration(now-s.kept[i].sent), p.bound)
		}
	}
	return p.bound
}

// The rhythm of polls.
const (
	pollsABound = 4
	// pollFor is for how many bounds after its last read a slot is polled.
	pollFor = 20
	// pollPause is the shortest time between two rounds, in parts of the bound.
	pollPause = 100
)

// isPolled reports whether rounds ask for a slot.
func (p *Poller) isPolled(s *slotPolls, now moment) bool {
	return s.read != 0 && now-s.read <= pollFor*moment(p.bound)
}

// lately returns the slots that were read lately.
func (p *Poller) lately() []Slot {
	p.mu.Lock()
	defer p.mu.Unlock()
	var slots []Slot
	now := p.now()
	for i, together := range p.slots {
		for j := 0; together != nil && j < slotsTogether; j++ {
			if p.isPolled(&together[j], now) {
				slots = append(slots, Slot(i*slotsTogether+j))
			}
		}
	}
	return slots
}

// PollOnce polls all slots that were read lately, once.
func (p *Poller) PollOnce(ctx context.Context, leaders Leaders) error {
	slots := p.lately()
	if len(slots) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, p.bound)
	defer cancel()
	sent := time.Now()
	return leaders.Poll(ctx, slots, func(s Slot, at Position) { p.tell(s, sent, at) })
}

// Run polls until ctx ends. A round that hangs does not hold up the next. Failed
// rounds are told to failed.
func (p *Poller) Run(ctx context.Context, leaders Leaders, failed func(error)) {
	var rounds sync.WaitGroup
	defer rounds.Wait()
	tick := time.NewTicker(p.bound / pollsABound)
	defer tick.Stop()
	for {
		rounds.Go(func() {
			if err := p.PollOnce(ctx, leaders); err != nil && ctx.Err() == nil {
				failed(err)
			}
		})
		pause := time.NewTimer(p.bound / pollPause)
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
