package shard

import (
	"sync"
	"time"
)

// pinTimeout is how long a pin lasts after a transfer if the recipient makes no progress.
const pinTimeout = 60 * time.Second

// Pins prevents log truncation from passing a snapshot until its recipient has caught up.
// Otherwise, each slow transfer would make another one necessary. The zero value is ready to use.
type pins struct {
	mu  sync.Mutex
	set map[*pin]struct{}
}

// Pin retains the log from one entry onward.
type pin struct {
	pins *pins

	// The remaining fields are guarded by pins.mu.
	index        uint64
	replica      string // the recipient, or "" if it is not known yet
	sending      bool   // whether the transfer is in progress
	lastProgress time.Time
}

// Add pins the log from index onward.
func (p *pins) add(index uint64) *pin {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.set == nil {
		p.set = make(map[*pin]struct{})
	}
	n := &pin{pins: p, index: index, sending: true, lastProgress: time.Now()}
	p.set[n] = struct{}{}
	return n
}

// SetRecipient assigns the pin to a replica and removes any earlier pin for that replica.
func (n *pin) sentTo(replica string) {
	n.pins.mu.Lock()
	defer n.pins.mu.Unlock()
	for other := range n.pins.set {
		if other.replica == replica {
			delete(n.pins.set, other)
		}
	}
	n.replica = replica
}

func (n *pin) touch() {
	n.pins.mu.Lock()
	defer n.pins.mu.Unlock()
	n.lastProgress = time.Now()
}

// release records that the transfer has ended, successfully or not.
func (n *pin) release() {
	n.pins.mu.Lock()
	defer n.pins.mu.Unlock()
	n.sending, n.lastProgress = false, time.Now()
	if n.replica == "" {
		delete(n.pins.set, n) // The snapshot was never sent.
	}
}

// Clear removes all pins.
func (p *pins) clear() {
	p.mu.Lock()
	defer p.mu.Unlock()
	clear(p.set)
}

// Recipients returns the replicas for which the log is pinned.
func (p *pins) replicas() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	var out []string
	for n := range p.set {
		if n.replica != "" {
			out = append(out, n.replica)
		}
	}
	return out
}

// Advance moves the pin of a replica to its last index. It removes the pin once the replica is
// within kept entries of the end of the log.
func (p *pins) follow(replica string, last, end, kept uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for n := range p.set {
		if n.replica != replica || n.sending || last <= n.index {
			continue
		}
		n.index, n.lastProgress = last, time.Now()
		if last+kept >= end {
			delete(p.set, n)
		}
	}
}

// Limit returns the highest index, at most durable, up to which the log may be truncated.
func (p *pins) limit(durable uint64, now time.Time) uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	for n := range p.set {
		if !n.sending && now.Sub(n.lastProgress) > pinTimeout {
			delete(p.set, n)
			continue
		}
		// Keep the pinned entry itself. Raft needs its term to send the next entry, and would
		// otherwise send snapshots forever.
		durable = min(durable, max(n.index, 1)-1)
	}
	return durable
}
