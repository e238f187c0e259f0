package store

import (
	"cmp"
	"math"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/replica"
)

// LogReaders describes the readers that must not miss a change of one shard, and the room for their unread
// changes.
type LogReaders struct {
	// ArchiveTime is the commit time up to which the changes are archived, in Unix microseconds. It is 0 if
	// there is no archive.
	ArchiveTime int64
	// HasSink is true if a sink needs the changes after SinkPosition, which is 0 while it is unknown.
	HasSink      bool
	SinkPosition graph.Position
	// MaxBytes limits the uncompressed size of a log with unread changes. If it is 0, the readers are ignored.
	MaxBytes uint64
	// SpareBytes is the free disk space that every voter of the shard could use without endangering writes.
	SpareBytes uint64
}

// A budget is proposed again only if it has changed by more than 1/budgetTolerance, because the free disk
// space changes all the time.
const budgetTolerance = 8

// hold returns the hold that protects the readers of a log. It is equal to the log's current one unless a
// reader has passed a mark or the budget has changed, so it rarely needs a command.
func (l LogReaders) hold(log *codec.LogRetention) codec.LogHold {
	hasReaders := l.HasSink || l.ArchiveTime != 0
	if !hasReaders || l.MaxBytes == 0 {
		return codec.LogHold{}
	}
	published := graph.Position(math.MaxUint64)
	if l.HasSink { // A new leader does not know the sink's position while the destination is down.
		published = cmp.Or(l.SinkPosition, log.Hold.After)
	}
	hold := codec.LogHold{After: log.LastMarkBefore(published, cmp.Or(l.ArchiveTime, math.MaxInt64))}

	// The log gets half of the space that would be spare without it. The other half is for the data that the
	// same writes add. As that grows, the budget shrinks, and the log gives its space back.
	size := log.Written - log.Marks[0].Written
	hold.Bytes = max(1, min(l.MaxBytes, size/2+l.SpareBytes/2))
	current := log.Hold.Bytes
	if current <= l.MaxBytes && max(current, hold.Bytes)-min(current, hold.Bytes) <= current/budgetTolerance {
		hold.Bytes = current
	}
	return hold
}

// syncRetention proposes this node's retention limits and the hold for the log's readers, so that all replicas
// trim the change log identically.
func (c *reconciler) syncRetention(r *replica.Replica) {
	v := r.Views.Peek()
	if v == nil || v.Schema == nil {
		return
	}

	log := &v.Retention
	want := codec.SetRetention{Bounds: c.retention, Hold: log.Hold}
	if log.Marks != nil && c.logReaders != nil {
		if readers, known := c.logReaders(r.ID); known {
			want.Hold = readers.hold(log)
		}
	}

	if log.Marks == nil || log.Bounds != want.Bounds || log.Hold != want.Hold {
		_, _ = r.Propose(want.Encode())
	}
}
