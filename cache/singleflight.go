package cache

import (
	"context"
	"hash/maphash"
	"sync"
)

const flightStripes = 64

// SingleFlight lets callers that want the same entry at the same time share one load.
// A shared result is taken only if it covers what its taker wants (CACHE R3):
// a load that began before a write may well end after it.
type SingleFlight struct {
	next    Source
	seed    maphash.Seed
	stripes [flightStripes]flightStripe
}

type flightStripe struct {
	mu       sync.Mutex
	inFlight map[Key]*flight
}

// flight is one load of one entry. got and err are written before done is closed.
type flight struct {
	timeline uint64
	done     chan struct{}
	entry    Entry
	failed   bool
}

// NewSingleFlight returns Flights over a source.
func NewSingleFlight(next Source) *SingleFlight {
	f := &SingleFlight{next: next, seed: maphash.MakeSeed()}
	for i := range f.stripes {
		f.stripes[i].inFlight = map[Key]*flight{}
	}
	return f
}

func (f *SingleFlight) stripe(k Key) *flightStripe {
	return &f.stripes[maphash.Comparable(f.seed, k)%flightStripes]
}

// maxJoinAttempts is how often a caller joins flights that turn out too old before it
// loads for itself alone.
const maxJoinAttempts = 3

// Load implements Source.
func (f *SingleFlight) Load(ctx context.Context, reqs []Request, got []Entry) error {
	remaining, all := make([]int, len(reqs)), make([]bool, len(reqs))
	for i := range remaining {
		remaining[i], all[i] = i, true
	}
	return f.load(ctx, reqs, got, remaining, all)
}

// load loads those of wants whose places are in left, and shares the loads of which
// shared says so. All that is not loaded by others is loaded in one call.
func (f *SingleFlight) load(ctx context.Context, reqs []Request, got []Entry, remaining []int, shared []bool) error {
	for range maxJoinAttempts {
		var err error
		if remaining, err = f.loadOrJoin(ctx, reqs, got, remaining, shared); err != nil || len(remaining) == 0 {
			return err
		}
		shared = nil // what is left was shared
	}
	return loadSubset(ctx, f.next, reqs, got, remaining)
}

// loadOrJoin gets the entries in left, by loads of its own and of others, and returns
// those for which another's load was no good. shared nil: all may be shared.
func (f *SingleFlight) loadOrJoin(ctx context.Context, reqs []Request, got []Entry, remaining []int, shared []bool) (retry []int, err error) {
	var own, joined []int
	var flights, others []*flight
	for j, i := range remaining {
		if shared != nil && !shared[j] {
			own, flights = append(own, i), append(flights, nil)
			continue
		}
		fl, isOwner := f.join(&reqs[i])
		if isOwner {
			own, flights = append(own, i), append(flights, fl)
		} else {
			joined, others = append(joined, i), append(others, fl)
		}
	}
	if len(own) > 0 {
		if err := f.loadOwned(ctx, reqs, got, own, flights); err != nil {
			return nil, err
		}
	}
	for j, i := range joined {
		fl := others[j]
		select {
		case <-fl.done:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		switch {
		case fl.failed || !fl.entry.IsZero() && !fl.entry.At.Covers(reqs[i].Min):
			retry = append(retry, i)
		default:
			got[i] = fl.entry
		}
	}
	return retry, nil
}

// join returns the flight of a want: one under way, or a new one that the caller
// has to lead.
func (f *SingleFlight) join(req *Request) (fl *flight, isOwner bool) {
	p := f.stripe(req.Key)
	p.mu.Lock()
	defer p.mu.Unlock()
	if fl := p.inFlight[req.Key]; fl != nil && fl.timeline == req.Min.Timeline {
		return fl, false
	}
	fl = &flight{timeline: req.Min.Timeline, done: make(chan struct{}), failed: true}
	p.inFlight[req.Key] = fl
	return fl, true
}

// loadOwned loads the entries in own and ends their flights; nil is none.
func (f *SingleFlight) loadOwned(ctx context.Context, reqs []Request, got []Entry, own []int, flights []*flight) error {
	defer func() { // also where the source panics: others wait
		for j, i := range own {
			if flights[j] == nil {
				continue
			}
			p := f.stripe(reqs[i].Key)
			p.mu.Lock()
			if p.inFlight[reqs[i].Key] == flights[j] {
				delete(p.inFlight, reqs[i].Key)
			}
			p.mu.Unlock()
			close(flights[j].done)
		}
	}()
	if err := loadSubset(ctx, f.next, reqs, got, own); err != nil {
		return err
	}
	for j, i := range own {
		if flights[j] != nil {
			flights[j].entry, flights[j].failed = got[i], false
		}
	}
	return nil
}

// loadSubset loads those of wants whose places are in some. With an error, some may be there all the same.
func loadSubset(ctx context.Context, s Source, reqs []Request, got []Entry, indexes []int) error {
	if len(indexes) == len(reqs) {
		return s.Load(ctx, reqs, got)
	}
	subset, found := make([]Request, len(indexes)), make([]Entry, len(indexes))
	for j, i := range indexes {
		subset[j] = reqs[i]
	}
	err := s.Load(ctx, subset, found)
	for j, i := range indexes {
		got[i] = found[j]
	}
	return err
}
