package admission

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"
)

const (
	// rejectedBytesPerSecond is the volume of requests that a node rejects without delay.
	// Receiving and decoding it takes about one percent of one core.
	rejectedBytesPerSecond = 512 << 10
	// requestOverhead is the fixed cost of a request, expressed in bytes.
	requestOverhead = 512
	// rejectionBurst limits bursts. A Pacer saves up unused budget for at most this long.
	rejectionBurst    = 2 * time.Second
	maxRejectionDelay = 4 * time.Second
	// maxDelayed bounds the goroutines that wait in a Pacer.
	maxDelayed = 16 << 10
)

// Pacer delays rejections that exceed a budget. A client that retries at once sends its next
// request only after the response, so the delay bounds the CPU that its retries consume. The zero
// value is ready for concurrent use.
type Pacer struct {
	mu      sync.Mutex
	next    time.Time // rejections are delayed until this time
	delayed int
}

// Wait blocks until the rejection of a request of size bytes may be sent, or until ctx ends. It
// waits for at most 70% of the time that remains in ctx, so the client still gets the response.
func (p *Pacer) Wait(ctx context.Context, size int) {
	now := time.Now()
	cost := time.Duration(size+requestOverhead) * time.Second / rejectedBytesPerSecond
	p.mu.Lock()
	debt := max(p.next.Sub(now), -rejectionBurst)
	p.next = now.Add(min(debt+cost, maxRejectionDelay))
	delay := min(debt, remaining(ctx, now)/10*7)
	if delay <= 0 || p.delayed >= maxDelayed {
		p.mu.Unlock()
		return
	}
	p.delayed++
	p.mu.Unlock()

	// Jitter keeps clients that were rejected together from returning together.
	timer := time.NewTimer(delay - rand.N(delay)/4)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
	p.mu.Lock()
	p.delayed--
	p.mu.Unlock()
}
