package snapshot

import (
	"sync"
	"time"
)

// pinTimeout is how long log entries are retained for a snapshot recipient that makes no progress.
const pinTimeout = 60 * time.Second

// maxTransfers is how many snapshots a recipient may need without catching up before it counts as failed.
// It allows for a restart and a broken connection.
const maxTransfers = 3

// Pins protects the log entries that follow a snapshot from truncation until the snapshot's
// recipient has caught up. If those entries were truncated during a slow transfer, the recipient
// would need another snapshot. The zero value is ready to use.
type Pins struct {
	mu  sync.Mutex
	set map[*Pin]struct{}
}

// Pin prevents the Raft log entries from a given index onward from being truncated while a
// snapshot's recipient needs them.
type Pin struct {
	pins *Pins

	// The remaining fields are guarded by pins.mu.
	index        uint64
	replica      string // the recipient, or "" if it is not known yet
	sending      bool   // whether the transfer is in progress
	lastProgress time.Time
	expired      bool // the pin retains nothing, and remains only for the next two fields
	transfers    int  // snapshots that the recipient has started to receive since it last caught up
	overflowed   bool // in that time, the recipient has needed more entries than the log may retain
}

// Add returns a new Pin, which protects the log entries from index onward from truncation.
func (p *Pins) Add(index uint64) *Pin {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.set == nil {
		p.set = make(map[*Pin]struct{})
	}
	pin := &Pin{pins: p, index: index, sending: true}
	p.set[pin] = struct{}{}
	return pin
}

// SetRecipient records which replica needs the log entries that pin retains. It replaces any earlier
// pin for that replica.
func (pin *Pin) SetRecipient(replica string) {
	pin.pins.mu.Lock()
	defer pin.pins.mu.Unlock()
	for other := range pin.pins.set {
		if other.replica == replica {
			pin.transfers = other.transfers
			pin.overflowed = other.overflowed
			delete(pin.pins.set, other)
		}
	}
	pin.replica = replica
}

// countTransfer records that the recipient has asked for the rows of the snapshot.
func (pin *Pin) countTransfer() {
	pin.pins.mu.Lock()
	defer pin.pins.mu.Unlock()
	pin.transfers++
}

// release records that the snapshot transfer has ended, successfully or not.
func (pin *Pin) release() {
	pin.pins.mu.Lock()
	defer pin.pins.mu.Unlock()
	pin.sending, pin.lastProgress = false, time.Now()
	if pin.replica == "" {
		delete(pin.pins.set, pin) // The snapshot was never sent.
	}
}

// ExpireOldest gives up the pin that retains the most entries. It returns false if no pin retains any.
func (p *Pins) ExpireOldest() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	var oldest *Pin
	for pin := range p.set {
		if pin.expired {
			continue
		}
		if oldest == nil || pin.index < oldest.index {
			oldest = pin
		}
	}
	if oldest == nil {
		return false
	}
	oldest.expired = true
	oldest.overflowed = true
	return true
}

// Remove forgets a recipient, even if its transfer is still in progress.
func (p *Pins) Remove(replica string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for pin := range p.set {
		if pin.replica == replica {
			delete(p.set, pin)
		}
	}
}

// Status reports whether log entries are retained for replica, and whether snapshots have failed to
// let it catch up.
func (p *Pins) Status(replica string) (pinned, failed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for pin := range p.set {
		if pin.replica == replica {
			return !pin.expired, pin.overflowed || pin.transfers > maxTransfers
		}
	}
	return false, false
}

// Recipients returns the snapshot recipients that have not caught up yet.
func (p *Pins) Recipients() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	var out []string
	for pin := range p.set {
		if pin.replica != "" {
			out = append(out, pin.replica)
		}
	}
	return out
}

// Advance records that replica has received the log through index last, so earlier entries need not
// be retained for it. end is the leader's last index. Once end-last <= kept, the replica counts as
// caught up and nothing more is retained for it.
func (p *Pins) Advance(replica string, last, end, kept uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for pin := range p.set {
		if pin.replica != replica || pin.sending {
			continue
		}
		if last <= pin.index && last < end {
			continue
		}
		pin.index, pin.lastProgress = last, time.Now()
		if last+kept >= end {
			delete(p.set, pin)
		}
	}
}

// Limit returns the highest index through which the log may be truncated without deleting an entry
// that a snapshot recipient needs. The result is at most durable.
func (p *Pins) Limit(durable uint64, now time.Time) uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	for pin := range p.set {
		if !pin.sending && now.Sub(pin.lastProgress) > pinTimeout {
			pin.expired = true
		}
		if pin.expired {
			continue
		}
		// Keep the entry at pin.index too. Raft needs that entry's term to send the following entry,
		// and would otherwise send snapshots forever.
		durable = min(durable, max(pin.index, 1)-1)
	}
	return durable
}
