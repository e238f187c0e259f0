package admission

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/lianadb/liana/kv/wait"
)

const (
	// rejectedBytesPerSecond is how many bytes of requests a node may reject per second before it starts to
	// delay the rejections. Receiving and decoding that much takes about one percent of one core.
	rejectedBytesPerSecond = 512 << 10
	// requestOverhead is the fixed cost of a request, expressed in bytes.
	requestOverhead = 512
	// rejectionBurst is the burst size of a Pacer's token bucket, expressed as the time that the
	// bucket takes to fill.
	rejectionBurst    = 2 * time.Second
	maxRejectionDelay = 4 * time.Second
	// maxDelayed bounds the goroutines that wait in a Pacer.
	maxDelayed = 16 << 10
)

// Pacer delays the responses to rejected requests if rejections exceed a rate limit. A client
// retries only after it receives the response, so the delay bounds the server CPU that retries
// consume. The zero value is ready for concurrent use.
type Pacer struct {
	mu      sync.Mutex
	next    time.Time // rejections are delayed until this time
	delayed int
}

// Wait delays the response to a rejected request until the rate limit allows it or ctx ends. size
// is the request's size in bytes. Wait uses at most 70% of the time until ctx's deadline, so that
// the client still gets the response.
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

	// Jitter keeps clients that were rejected together from retrying at the same time.
	_ = wait.Sleep(ctx, delay-rand.N(delay)/4)

	p.mu.Lock()
	p.delayed--
	p.mu.Unlock()
}
