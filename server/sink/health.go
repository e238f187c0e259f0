package sink

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/server/health"
)

// progress records when the export to a Redis stream last advanced, to detect a stall. The lag
// metric cannot detect one, because lag can also grow while a healthy sink works through a backlog.
type progress struct {
	mu  sync.Mutex
	at  time.Time
	err error
}

// advanced resets the stall timer and clears the error. It is called whenever the worker makes progress.
func (p *progress) advanced() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.at, p.err = time.Now(), nil
}

func (p *progress) failed(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.err = err
}

// Health returns the progress of each Redis stream that this node writes, ordered by shard.
func (s *Sink) Health() []health.Sink {
	s.mu.Lock()
	defer s.mu.Unlock()
	var out []health.Sink
	for _, id := range slices.Sorted(maps.Keys(s.workers)) {
		p := &s.workers[id].progress
		p.mu.Lock()
		out = append(out, health.Sink{Shard: id, Stalled: time.Since(p.at), Err: p.err})
		p.mu.Unlock()
	}
	return out
}
