package sink

import (
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/server/health"
)

// progress records the state of a worker for status reports. It tracks stalls separately from lag,
// because lag can also grow while a healthy worker publishes a backlog or a snapshot.
type progress struct {
	mu         sync.Mutex
	state      health.SinkState
	err        error
	missing    error // why the destination's events do not rebuild the shard, or nil
	advancedAt time.Time
	caughtUpAt time.Time
	// These are the furthest points that any attempt has reached. Repeating earlier work is not
	// progress, or a worker that always fails at the same event would never appear stalled.
	position        graph.Position
	snapshotBatches uint64
}

// setState records what the worker is doing, and the reason if it cannot publish. Waiting for a parent
// shard is not a stall, because the parent reports any problem itself.
func (p *progress) setState(state health.SinkState, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.state = state
	p.err = err
	if state == health.SinkWaiting {
		p.advancedAt = time.Now()
	}
}

// snapshotAdvanced records that the current attempt has processed n batches of a snapshot.
func (p *progress) snapshotAdvanced(n uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if n > p.snapshotBatches {
		p.snapshotBatches, p.advancedAt, p.err = n, time.Now(), nil
	}
}

// setMissing records why the destination's events do not rebuild the shard, or nil if they do.
func (p *progress) setMissing(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.missing = err
}

// started records that a new generation continues with the change log at the given position.
func (p *progress) started(position graph.Position) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.state, p.err, p.position, p.snapshotBatches, p.advancedAt = health.SinkPublishing, nil, position, 0, time.Now()
}

// published records that the change log has been published up to the given position. If caughtUpAt
// is not zero, the log ended there at that time.
func (p *progress) published(position graph.Position, caughtUpAt time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if position > p.position || !caughtUpAt.IsZero() {
		p.state, p.err, p.position, p.advancedAt = health.SinkPublishing, nil, position, time.Now()
	}
	if !caughtUpAt.IsZero() {
		p.caughtUpAt = caughtUpAt
	}
}

func (p *progress) report(shard uint32) health.Sink {
	p.mu.Lock()
	defer p.mu.Unlock()
	h := health.Sink{
		Shard:    shard,
		State:    p.state,
		Position: uint64(p.position),
		Err:      p.err,
		Stalled:  time.Since(p.advancedAt),
		Lag:      time.Since(p.caughtUpAt),
	}
	if h.State == health.SinkPublishing && p.missing != nil {
		h.State = health.SinkPartial
		h.Err = p.missing
	}
	return h
}
