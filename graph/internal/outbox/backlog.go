package outbox

import (
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
)

// Backlog returns the size of the unacknowledged rows and the age of the oldest one.
func (s *Stream) Backlog(now time.Time) (bytes int, age time.Duration) {
	s.dest.mu.Lock()
	defer s.dest.mu.Unlock()
	return s.backlog.bytes, now.Sub(s.backlog.oldest(now))
}

// A backlog measures the unacknowledged rows of a stream, whether or not they are in memory.
type backlog struct {
	groups []rowGroup
	bytes  int
	// stale is set if the rows must be counted again, for example because a split has moved some.
	// Backpressure uses the old numbers until then.
	stale bool
}

// rowGroup summarizes consecutive unacknowledged rows.
type rowGroup struct {
	last  graph.Position
	bytes int
	rows  int
	at    time.Time
}

// groupInterval is the longest time span that one rowGroup covers. Tracking groups instead of
// single rows bounds memory use during a long outage. The resulting error in the backlog's age is
// small compared to the age at which writes are rejected.
const groupInterval = 100 * time.Millisecond

// maxGroupBytes limits the size of a rowGroup.
const maxGroupBytes = 64 << 10

func (b *backlog) add(last graph.Position, size int, now time.Time) {
	b.bytes += size
	if n := len(b.groups); n > 0 {
		if g := &b.groups[n-1]; now.Sub(g.at) < groupInterval && g.bytes+size <= maxGroupBytes {
			g.last = last
			g.bytes += size
			g.rows++
			return
		}
	}
	b.groups = append(b.groups, rowGroup{last, size, 1, now})
}

func (b *backlog) removeUpTo(pos graph.Position) {
	n := 0
	for ; n < len(b.groups) && b.groups[n].last <= pos; n++ {
		b.bytes -= b.groups[n].bytes
	}
	b.groups = slices.Delete(b.groups, 0, n)
}

// replaceUpTo replaces the totals of the rows up to position pos with counted, which holds the
// result of counting those rows again.
func (b *backlog) replaceUpTo(pos graph.Position, counted backlog) {
	b.removeUpTo(pos)
	*b = backlog{groups: append(counted.groups, b.groups...), bytes: counted.bytes + b.bytes}
}

// oldest returns when the oldest row was added, or now if there is none.
func (b *backlog) oldest(now time.Time) time.Time {
	if len(b.groups) == 0 {
		return now
	}
	return b.groups[0].at
}

func (b *backlog) rows() (n uint64) {
	for _, g := range b.groups {
		n += uint64(g.rows)
	}
	return n
}
