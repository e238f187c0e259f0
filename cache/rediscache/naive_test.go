package rediscache

import (
	"context"
	"sync"
	"time"

	"github.com/lianadb/liana/cache"
)

// naiveFlights is a deliberately broken SingleFlight that accepts shared results without checking
// their position.
type naiveFlights struct {
	next     cache.Source
	mu       sync.Mutex
	inFlight map[cache.Key]chan cache.Entry
}

func (f *naiveFlights) Load(ctx context.Context, reqs []cache.Request, got []cache.Entry) error {
	for i := range reqs {
		f.mu.Lock()
		ch, exists := f.inFlight[reqs[i].Key]
		if !exists {
			ch = make(chan cache.Entry, 100)
			f.inFlight[reqs[i].Key] = ch
		}
		f.mu.Unlock()
		if exists {
			select {
			case got[i] = <-ch:
				got[i].At = reqs[i].Min
			case <-ctx.Done():
				return ctx.Err()
			}
			continue
		}
		one := make([]cache.Entry, 1)
		err := f.next.Load(ctx, reqs[i:i+1], one)
		got[i] = one[0]
		f.mu.Lock()
		delete(f.inFlight, reqs[i].Key)
		f.mu.Unlock()
		for range cap(ch) {
			ch <- one[0]
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// naiveMemory is a deliberately broken MemoryTier that checks age instead of position.
type naiveMemory struct {
	next   cache.Source
	mu     sync.Mutex
	copies map[cache.Key]naiveCopy
}

type naiveCopy struct {
	entry cache.Entry
	since time.Time
}

func (m *naiveMemory) Load(ctx context.Context, reqs []cache.Request, got []cache.Entry) error {
	for i := range reqs {
		m.mu.Lock()
		c, ok := m.copies[reqs[i].Key]
		m.mu.Unlock()
		if ok && time.Since(c.since) <= time.Second {
			got[i] = c.entry
			got[i].At = reqs[i].Min
			continue
		}
		one := make([]cache.Entry, 1)
		if err := m.next.Load(ctx, reqs[i:i+1], one); err != nil {
			return err
		}
		got[i] = one[0]
		if !one[0].IsZero() {
			m.mu.Lock()
			m.copies[reqs[i].Key] = naiveCopy{one[0], time.Now()}
			m.mu.Unlock()
		}
	}
	return nil
}
