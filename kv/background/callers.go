package background

import (
	"sync/atomic"
	"time"
)

const (
	// After a write, the next one is expected for writeGapFactor times the usual gap between writes, and at least for
	// minWriteHold. Work thus speeds up soon after a burst, but not between the writes of a light, steady load.
	minWriteHold   = 100 * time.Millisecond
	writeGapFactor = 4
	// maxWriteGap is the longest gap that counts toward the usual one. A node with fewer writes is idle.
	maxWriteGap = 2 * time.Second
	// gapSmoothing is the inverse of the weight of a new gap in the usual one.
	gapSmoothing = 8

	// A read never queues behind a step, and competes with it only for the machine. A caller that just polls for the
	// result of the work must not slow it down, so readers wait only if their pauses average less than readPause.
	// Each read adds its duration and readPause to a debt that shrinks with time.
	readPause   = 10 * time.Millisecond
	minReadDebt = 100 * time.Millisecond // from which readers are waiting
	maxReadDebt = 200 * time.Millisecond

	// lagHold is how long a reader that has fallen behind counts as waiting.
	lagHold = time.Second
)

// Callers notices whether callers are waiting for a node or for the rest of its cluster. It is safe for concurrent use,
// but concurrent notes may count as one. A nil *Callers ignores all notes, and never has callers.
type Callers struct {
	start time.Time // the following times are relative to it, so that they use the monotonic clock

	lastWrite   atomicDuration // 0 before the first write
	writeGap    atomicDuration // the moving average of the gaps between writes
	writesUntil atomicDuration
	readsUntil  atomicDuration // when the debt of the reads is 0
	lagUntil    atomicDuration
	elsewhere   atomic.Bool
}

type atomicDuration struct{ nanoseconds atomic.Int64 }

func (a *atomicDuration) load() time.Duration   { return time.Duration(a.nanoseconds.Load()) }
func (a *atomicDuration) store(d time.Duration) { a.nanoseconds.Store(int64(d)) }

// NewCallers returns a Callers for an idle node.
func NewCallers() *Callers { return &Callers{start: time.Now()} }

// NoteWrite records that a replica on this node, whether it leads or follows, is applying the write of a client.
func (c *Callers) NoteWrite() {
	if c == nil {
		return
	}

	now := time.Since(c.start)
	usual := c.writeGap.load()
	if last := c.lastWrite.load(); last != 0 && now-last <= maxWriteGap {
		usual += (now - last - usual) / gapSmoothing
		c.writeGap.store(usual)
	}

	c.lastWrite.store(now)
	c.writesUntil.store(now + max(minWriteHold, writeGapFactor*usual))
}

// NoteRead records that this node has answered a read in the given time.
func (c *Callers) NoteRead(took time.Duration) {
	if c == nil {
		return
	}

	// Most reads of a busy node find the debt near its maximum. They store nothing, so the cores do not contend.
	now := time.Since(c.start)
	if debt := max(c.readsUntil.load()-now, 0); debt < maxReadDebt-readPause {
		c.readsUntil.store(now + min(debt+took+readPause, maxReadDebt))
	}
}

// NoteLag records that a reader of changes has fallen behind. Work at full speed could add changes faster than it
// reads them, until the log drops some that it has not seen.
func (c *Callers) NoteLag() {
	if c != nil {
		c.lagUntil.store(time.Since(c.start) + lagHold)
	}
}

// SetElsewhere records whether AreWaitingHere is true on any other node. Work also loads the nodes that have replicas
// of its shards, and the node that receives a move.
func (c *Callers) SetElsewhere(waiting bool) {
	if c != nil {
		c.elsewhere.Store(waiting)
	}
}

// AreWaitingHere reports whether callers are waiting for this node.
func (c *Callers) AreWaitingHere() bool {
	if c == nil {
		return false
	}

	now := time.Since(c.start)
	return now < c.writesUntil.load() || now < c.readsUntil.load()-minReadDebt || now < c.lagUntil.load()
}

// AreWaiting reports whether callers are waiting for any node.
func (c *Callers) AreWaiting() bool { return c != nil && (c.elsewhere.Load() || c.AreWaitingHere()) }
