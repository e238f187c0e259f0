package router

import (
	"context"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
)

const (
	// maxMergedBytes limits a merged request, so that it stays well below callmux.MaxRequestBytes.
	maxMergedBytes = 16 << 10
	// maxPartBytes limits one call's part of a merged request. A larger part would gain little.
	maxPartBytes = maxMergedBytes / 2

	// A link is slow if even its fastest requests take slowLink. Calls then wait for the network or a disk
	// and not for a CPU, so a merger sends up to slowLinkRequests per round trip.
	slowLink         = 5 * time.Millisecond
	slowLinkRequests = 8
	// roundTripPeriod is how long a merger remembers its fastest request. It may do so for twice as long.
	roundTripPeriod = 10 * time.Second
)

// A merger combines the concurrent reads for one node into few requests. A read is sent at once if no
// request is in flight. Otherwise it joins the next request, which leaves when the previous ones have
// returned or when it is full. A read never joins a request that was already sent, because that could
// return data from before the read began.
//
// Merging saved 9% of the server CPU time of feed pages through one gateway with one storage node.
type merger[I, R any] struct {
	router *Router
	node   string
	send   mergedSender[I, R]

	mu        sync.Mutex
	next      *mergedRequest[I, R] // nil if no read is waiting
	senders   int                  // goroutines that are in run
	roundTrip recentMin
}

// A mergedSender reads items from a node, and stores a result and a version for each.
type mergedSender[I, R any] func(ctx context.Context, s Service, items []I, results []R, vs []graph.ReadVersion) error

func (m *merger[I, R]) init(r *Router, node string, send mergedSender[I, R]) {
	m.router = r
	m.node = node
	m.send = send
}

// mergedRequest holds the items of several calls.
type mergedRequest[I, R any] struct {
	items    []I
	results  []R
	versions []graph.ReadVersion
	parts    []*readRequest[R]
	bytes    int
}

// add queues the items that part selects, and later completes part. It copies the items, so the caller
// may return before that.
func (m *merger[I, R]) add(part *readRequest[R], items []I, bytes int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.next != nil && m.next.bytes+bytes > maxMergedBytes {
		m.flush()
	}
	if m.next == nil {
		m.next = &mergedRequest[I, R]{items: make([]I, 0, len(part.indexes))}
		m.schedule(m.next)
	}
	for _, i := range part.indexes {
		m.next.items = append(m.next.items, items[i])
	}
	m.next.parts = append(m.next.parts, part)
	m.next.bytes += bytes
}

// schedule arranges for a new request to be sent. m.mu must be held.
func (m *merger[I, R]) schedule(req *mergedRequest[I, R]) {
	if m.senders == 0 {
		m.senders++
		go func() { m.run(m.take()) }()
		return
	}
	if roundTrip := m.roundTrip.get(); roundTrip >= slowLink {
		time.AfterFunc(roundTrip/slowLinkRequests, func() {
			m.mu.Lock()
			defer m.mu.Unlock()
			if m.next == req {
				m.flush()
			}
		})
	}
}

// flush sends m.next without waiting for the requests in flight. m.mu must be held.
func (m *merger[I, R]) flush() {
	m.senders++
	go m.run(m.next)
	m.next = nil
}

// take returns the next request for a sender, or nil if the sender must exit. Only the last sender
// continues, so that the number of requests in flight returns to one after a burst.
func (m *merger[I, R]) take() *mergedRequest[I, R] {
	m.mu.Lock()
	defer m.mu.Unlock()
	req := m.next
	if req == nil || m.senders > 1 {
		m.senders--
		return nil
	}
	m.next = nil
	return req
}

func (m *merger[I, R]) run(req *mergedRequest[I, R]) {
	for ; req != nil; req = m.take() {
		req.results = make([]R, len(req.items))
		req.versions = make([]graph.ReadVersion, len(req.items))
		start := time.Now()
		m.router.readCounters.merged.Add(uint64(len(req.parts) - 1))

		// The request uses no caller's context, so that one expired call does not fail the others.
		err := runAttempt(m.router.cfg.Local.Context(), kindLocalRead, func(ctx context.Context) error {
			s, err := m.router.readService(m.node)
			if err != nil {
				return err
			}
			return m.send(ctx, s, req.items, req.results, req.versions)
		})

		if err == nil {
			m.mu.Lock()
			m.roundTrip.add(start, time.Since(start))
			m.mu.Unlock()
		}
		req.complete(err)
	}
}

func (req *mergedRequest[I, R]) complete(err error) {
	first := 0
	for _, part := range req.parts {
		end := first + len(part.indexes)
		part.results = req.results[first:end]
		part.versions = req.versions[first:end]
		part.err = err
		part.done <- part
		first = end
	}
}

// recentMin tracks the minimum of the samples in the current and the previous roundTripPeriod.
type recentMin struct {
	current, previous time.Duration
	end               time.Time // of the current period
}

func (w *recentMin) add(now time.Time, sample time.Duration) {
	switch {
	case w.end.IsZero():
		*w = recentMin{sample, sample, now.Add(roundTripPeriod)}
	case now.After(w.end):
		*w = recentMin{sample, w.current, now.Add(roundTripPeriod)}
	default:
		w.current = min(w.current, sample)
	}
}

func (w *recentMin) get() time.Duration { return min(w.current, w.previous) }
