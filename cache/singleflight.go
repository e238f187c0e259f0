package cache

import (
	"context"
	"hash/maphash"
	"sync"
)

const flightStripes = 64

// SingleFlight is a Source that deduplicates concurrent loads of the same key. A load already in
// progress may have started before a write that a later caller needs to see. Each caller therefore
// accepts a shared result only if it satisfies that caller's Request.Min.
type SingleFlight struct {
	next    Source
	seed    maphash.Seed
	stripes [flightStripes]flightStripe
}

type flightStripe struct {
	mu       sync.Mutex
	inFlight map[Key]*flight
}

// flight is a load in progress. Its entry and failed fields are valid once done is closed.
type flight struct {
	done   chan struct{}
	entry  Entry
	failed bool
}

// NewSingleFlight returns a SingleFlight that loads from next.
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

// maxJoinAttempts is how many times a caller waits for another caller's load. If every attempt
// fails or returns a stale entry, the caller loads the entry itself.
const maxJoinAttempts = 3

// Load implements Source.
func (f *SingleFlight) Load(ctx context.Context, reqs []Request, got []Entry) error {
	remaining := make([]int, len(reqs))
	for i := range remaining {
		remaining[i] = i
	}

	for range maxJoinAttempts {
		var err error
		remaining, err = f.loadOrJoin(ctx, reqs, got, remaining)
		if err != nil {
			return err
		}
		if len(remaining) == 0 {
			return nil
		}
	}

	return loadSubset(ctx, f.next, reqs, got, remaining)
}

// loadOrJoin waits for the entries that other callers are already loading, and loads the rest in
// one call. It returns the indexes of the requests for which another caller's load failed or was
// stale.
func (f *SingleFlight) loadOrJoin(
	ctx context.Context, reqs []Request, got []Entry, remaining []int,
) (retry []int, err error) {
	var own, joined []int
	var flights, others []*flight
	for _, i := range remaining {
		fl, isOwner := f.join(&reqs[i])
		if isOwner {
			own, flights = append(own, i), append(flights, fl)
		} else {
			joined, others = append(joined, i), append(others, fl)
		}
	}

	// The caller finishes its own loads before it waits. Otherwise two callers could wait for each other.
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

		// The other load may have failed only because its caller gave up, so its error is not passed on.
		stale := !fl.entry.IsZero() && fl.entry.At < reqs[i].Min
		if fl.failed || stale {
			retry = append(retry, i)
		} else {
			got[i] = fl.entry
		}
	}

	return retry, nil
}

// join returns the load in progress for req. If there is none, it registers one and sets isOwner,
// and the caller must then perform the load with loadOwned.
func (f *SingleFlight) join(req *Request) (fl *flight, isOwner bool) {
	stripe := f.stripe(req.Key)
	stripe.mu.Lock()
	defer stripe.mu.Unlock()
	if fl := stripe.inFlight[req.Key]; fl != nil {
		return fl, false
	}

	// The load counts as failed until it succeeds, so the waiters also retry after a panic.
	fl = &flight{done: make(chan struct{}), failed: true}
	stripe.inFlight[req.Key] = fl
	return fl, true
}

// loadOwned loads the requests whose indexes are listed in own, and wakes the callers waiting for those
// entries. flights[j] tracks the load of request own[j].
func (f *SingleFlight) loadOwned(ctx context.Context, reqs []Request, got []Entry, own []int, flights []*flight) error {
	defer func() { // Release the waiters even if the source panics.
		for j, i := range own {
			stripe := f.stripe(reqs[i].Key)
			stripe.mu.Lock()
			delete(stripe.inFlight, reqs[i].Key)
			stripe.mu.Unlock()
			close(flights[j].done)
		}
	}()

	if err := loadSubset(ctx, f.next, reqs, got, own); err != nil {
		return err
	}

	for j, i := range own {
		flights[j].entry = got[i]
		flights[j].failed = false
	}

	return nil
}

// loadSubset loads the requests at the given indexes. It keeps partial results on error.
func loadSubset(ctx context.Context, s Source, reqs []Request, got []Entry, indexes []int) error {
	if len(indexes) == len(reqs) {
		return s.Load(ctx, reqs, got)
	}

	subset := make([]Request, len(indexes))
	found := make([]Entry, len(indexes))
	for j, i := range indexes {
		subset[j] = reqs[i]
	}

	err := s.Load(ctx, subset, found)
	for j, i := range indexes {
		got[i] = found[j]
	}
	return err
}
