package router

import (
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph"
)

// markLeases lets writes skip the check for hidden or deleted vertices on the shards that have no up-to-date replica
// on this node. Only the vertices in a recent filter of a shard's marks need the check. It is safe for concurrent use.
type markLeases struct {
	started time.Time
	byShard [graph.MaxShards]markLease
}

// markLease is the lease of one shard. The zero value has expired.
type markLease struct {
	granted atomic.Pointer[grantedMarks]
	renewAt atomic.Int64
}

type grantedMarks struct {
	filter graph.VertexFilter
	end    time.Duration
}

// now reads the monotonic clock that all times of the leases refer to.
func (m *markLeases) now() time.Duration { return time.Since(m.started) }

// grant makes a shard's filter valid for graph.MarksTTL from start.
func (m *markLeases) grant(shard uint32, filter graph.VertexFilter, start time.Duration) {
	lease := &m.byShard[shard]
	lease.granted.Store(&grantedMarks{filter: filter, end: start + graph.MarksTTL})
	lease.renewAt.Store(int64(start + graph.MarksTTL - stateCheckTimeout))
}

// extend renews the lease of a shard that does not respond. It keeps the last filter, so that the vertices that are
// known to have marks are still checked.
func (m *markLeases) extend(shard uint32) {
	var filter graph.VertexFilter
	if granted := m.byShard[shard].granted.Load(); granted != nil {
		filter = granted.filter
	}
	m.grant(shard, filter, m.now())
}

// wasMarked reports whether the last filter of a shard may contain v, even if its lease has ended.
func (m *markLeases) wasMarked(shard uint32, v graph.Vertex) bool {
	granted := m.byShard[shard].granted.Load()
	return granted != nil && granted.filter.MayContain(v)
}

// endsSoon reports whether a query of the shard should also request its marks.
func (m *markLeases) endsSoon(shard uint32, now time.Duration) bool {
	granted := m.byShard[shard].granted.Load()
	return granted == nil || now >= granted.end-stateCheckTimeout
}

// mustCheck reports whether the caller must query the shard for the state of v. Shortly before the lease ends, it
// also returns true to one caller with any vertex, so that an unresponsive shard does not delay the others.
func (m *markLeases) mustCheck(shard uint32, v graph.Vertex, now time.Duration) bool {
	lease := &m.byShard[shard]
	granted := lease.granted.Load()
	if granted == nil || now >= granted.end || granted.filter.MayContain(v) {
		return true
	}

	renewAt := lease.renewAt.Load()
	return int64(now) >= renewAt && lease.renewAt.CompareAndSwap(renewAt, int64(granted.end))
}
