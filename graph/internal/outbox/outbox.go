package outbox

import (
	"cmp"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
)

// An Outbox holds the outgoing streams of one shard. It runs only while the local replica is the
// leader.
type Outbox struct {
	sender *Sender
	views  *view.Publisher

	mu      sync.Mutex // serializes changes to streams and guards the other fields
	running bool
	streams atomic.Pointer[[]*Stream] // copy-on-write and indexed by destination; unused elements are nil
	// lastTrim is the last periodic trim command, and lastEnd is the outbox's last position at that time.
	lastTrim codec.Trim
	lastEnd  graph.Position
}

// New returns an outbox that reads its rows from the shard snapshots that views publishes. It sends
// nothing until Start is called.
func New(views *view.Publisher, sender *Sender) *Outbox {
	o := &Outbox{views: views, sender: sender}
	o.streams.Store(new([]*Stream))
	return o
}

// Start resumes each stream at its oldest stored row. A stream skips the rows that its receiver
// reports as applied. Start must not be called while the outbox is running.
func (o *Outbox) Start(streams []*codec.Stream) {
	o.mu.Lock()
	defer o.mu.Unlock()

	// The last trim of an earlier leadership may never have committed, so maintain must not count it as done.
	o.running = true
	o.lastTrim = codec.Trim{}
	o.lastEnd = 0

	for _, st := range streams {
		if st.Last > 0 {
			// A write from an earlier term may still be about to wait, and its destination may have
			// been split since. The current version makes that write look up its stream again.
			o.reload(st, o.routes().Version)
		}
	}

	o.sender.setRunning(o, true)
}

// Stop stops all streams. Writes that wait for them fail with graph.ErrInversePending.
func (o *Outbox) Stop() {
	o.mu.Lock()
	defer o.mu.Unlock()

	// Waiting writers still hold these streams. Rewinding wakes them, and they then find the streams stopped.
	o.forEachStream(func(s *Stream) {
		s.stopped = true
		s.rewind()
	})

	o.running = false
	o.streams.Store(new([]*Stream))
	o.sender.setRunning(o, false)
}

// Append sends the records of a new shared outbox row.
func (o *Outbox) Append(shared []byte) {
	o.mu.Lock()
	running := o.running
	o.mu.Unlock()
	if !running {
		return
	}

	now := time.Now()
	// The state machine has just encoded the row, so it cannot be malformed.
	_ = codec.ForEachOutboxRow(shared, func(r codec.OutboxRow) {
		s := o.Stream(r.To)
		if s == nil {
			o.mu.Lock()
			s = o.ensureStream(&codec.Stream{Remote: r.To})
			o.mu.Unlock()
		}

		s.dest.mu.Lock()
		s.push(r.Last, r.Records, now)
		s.dest.unlockAndSend()
	})
}

// Reroute makes the stream to shard st.Remote reload its rows from the store. It is called after a
// shard split has changed the destination of queued records. Pending WaitAcked calls return ErrRerouted.
func (o *Outbox) Reroute(st *codec.Stream, routesVersion uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.reload(st, routesVersion)
}

// reload starts or restarts a stream from its stored state. o.mu must be held.
func (o *Outbox) reload(st *codec.Stream, routesVersion uint64) {
	if o.running {
		s := o.ensureStream(st)
		s.dest.mu.Lock()
		defer s.dest.mu.Unlock()
		s.reroutedUpTo = st.Last
		s.routesVersion = routesVersion
		s.lastSlot = o.lastSlotOf(st.Remote)
		s.reload(st)
	}
}

// routes returns the shard's routing table, which is empty before the shard is initialized.
func (o *Outbox) routes() *view.Routes { return cmp.Or(o.views.Routes(), &view.Routes{}) }

// lastSlotOf returns the highest slot that is routed to a shard, or 0 if there is none. Unlike
// Owners.OfShard, it also handles a partly updated map, in which a shard can have several ranges.
func (o *Outbox) lastSlotOf(shard uint32) graph.Slot {
	for _, d := range slices.Backward(o.routes().Owners) {
		if d.Shard == shard {
			return d.Last
		}
	}
	return 0
}

// ensureStream returns the stream to shard st.Remote, creating it if needed. o.mu must be held.
func (o *Outbox) ensureStream(st *codec.Stream) *Stream {
	if s := o.Stream(st.Remote); s != nil {
		return s
	}

	s := &Stream{
		dest:    o.sender.destination(st.Remote),
		views:   o.views,
		pred:    st.Predecessor,
		trimmed: st.Trimmed,
		acked:   st.Trimmed,
		stopped: !o.running,
		// Set these fields before the stream is published, because a write can wait on it at once.
		reroutedUpTo:  st.Last,
		routesVersion: o.routes().Version,
		lastSlot:      o.lastSlotOf(st.Remote),
	}
	s.extend(st.Last, time.Now())

	if o.running {
		old := *o.streams.Load()
		streams := make([]*Stream, max(len(old), int(st.Remote)+1))
		copy(streams, old)
		streams[st.Remote] = s
		o.streams.Store(&streams)
	}

	return s
}

// Stream returns the stream to a shard. It returns nil if nothing was ever queued for that shard or
// the outbox is stopped.
func (o *Outbox) Stream(to uint32) *Stream {
	if streams := *o.streams.Load(); int(to) < len(streams) {
		return streams[to]
	}
	return nil
}

// Streams returns the streams, ordered by destination.
func (o *Outbox) Streams() []*Stream {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(*o.streams.Load()), func(s *Stream) bool { return s == nil })
}

// forEachStream calls fn with each stream while that stream is locked. o.mu must be held.
func (o *Outbox) forEachStream(fn func(*Stream)) {
	for _, s := range *o.streams.Load() {
		if s != nil {
			s.dest.mu.Lock()
			fn(s)
			s.dest.mu.Unlock()
		}
	}
}

// Pending returns the number of unacknowledged rows.
func (o *Outbox) Pending() (n uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.forEachStream(func(s *Stream) { n += s.backlog.rows() })
	return n
}

// Stuck describes a stalled stream, or returns nil if there is none. If several are stalled, it
// prefers one whose destination shard has a leader.
func (o *Outbox) Stuck() (worst *graph.StuckOutbox) {
	now := time.Now()
	for _, s := range o.Streams() {
		_, stuck := s.Status(now)
		if stuck == nil {
			continue
		}
		if !stuck.NoLeader {
			return stuck
		}
		if worst == nil {
			worst = stuck
		}
	}
	return worst
}

// AckedUpTo reports whether all destination shards have acknowledged their records up to position
// pos.
func (o *Outbox) AckedUpTo(pos graph.Position) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	acked := true
	o.forEachStream(func(s *Stream) { acked = acked && s.acked >= min(pos, s.last) })
	return acked
}

// Trim returns a command that records all acknowledgments in the shard's state.
func (o *Outbox) Trim() codec.Trim {
	o.mu.Lock()
	defer o.mu.Unlock()
	t, _ := o.trim()
	return t
}

// trim returns a command that deletes the shared rows that all their destinations have
// acknowledged. It also returns the position of the outbox's last record. o.mu must be held.
func (o *Outbox) trim() (t codec.Trim, end graph.Position) {
	t = codec.Trim{UpTo: math.MaxUint64}
	o.forEachStream(func(s *Stream) {
		s.trimmed = s.acked
		end = max(end, s.last)
		if s.acked > 0 {
			t.Acked = append(t.Acked, codec.StreamPosition{Shard: s.To(), Position: s.acked})
		}
		if s.acked < s.last {
			t.UpTo = min(t.UpTo, s.acked)
		}
	})
	t.UpTo = min(t.UpTo, end)
	return t, end
}

// maintain runs once per trimInterval. It deletes acknowledged rows, and checks for lost records in
// destination shards that have recovered from quorum loss.
func (o *Outbox) maintain() {
	for _, s := range o.Streams() {
		s.dest.mu.Lock()
		s.probeIfRecovered()
		s.dest.unlockAndSend()
	}

	o.mu.Lock()
	t, end := o.trim()
	// Also delete the shared rows that are older than one interval. Their unacknowledged records
	// move to separate rows; see codec.Trim.
	t.UpTo = min(max(t.UpTo, o.lastEnd), end)
	changed := o.running && (t.UpTo != o.lastTrim.UpTo || !slices.Equal(t.Acked, o.lastTrim.Acked))
	o.lastTrim = t
	o.lastEnd = end
	o.mu.Unlock()

	if changed && o.sender.transport.ProposeLocal(o.views.Shard(), t.Encode()) != nil {
		o.mu.Lock()
		o.lastTrim = codec.Trim{} // Try again at the next call.
		o.mu.Unlock()
	}
}
