package state

import (
	"bytes"
	"cmp"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// Every forward edge with an expiry time, visible or hidden, has one codec.EdgeExpiry entry in an expiry
// queue. CmdExpire deletes the edges that are due, and a write first deletes the overdue edges that
// could affect it. Both are ordinary deletes, so inverse edges, counters, caches and sinks need no clock.
//
// An edge is visible until it is deleted, whereas removing an expired counter only frees space. CmdExpire
// therefore sweeps a separate queue for each, so that a burst of counters or tombstones cannot delay edges.
//
// A write looks for overdue edges only if the queue says that an entry in the slot may be due. Replicas can
// disagree about that, but only if no edge is overdue, so their results are the same.

// moveExpiry updates the queue after the expiry time of an edge has changed. 0 means no entry.
func (ew *edgeWriter) moveExpiry(f forwardEdge, from, to int64) {
	if from == to {
		return
	}
	queue, x := ew.counters.edgeQueue, codec.EdgeExpiry{List: f.list(), Neighbor: f.dst}
	if from != 0 {
		queue.Remove(x.Slot(), from, x.Name())
	}
	if to != 0 {
		queue.Add(x.Slot(), to, x.Name())
	}
}

// collectDue receives the edges' entries during a sweep. Deleting an edge modifies the queue, so that has
// to wait until the sweep has returned.
func (cs *counterSet) collectDue(_ uint16, time int64, name []byte) error {
	if _, ok := codec.ParseEdgeExpiry(time, name); !ok {
		return kv.Corruptionf("invalid edge expiry entry %x", name)
	}
	cs.dueEdges = append(cs.dueEdges, bytes.Clone(name))
	return nil
}

// isLoading reports whether a queue entry belongs to a bulk load that has not been released. Such an
// edge must wait, because other shards may not have its inverse yet.
func (cs *counterSet) isLoading(name []byte) bool {
	x, ok := codec.ParseEdgeExpiry(0, name)
	return ok && cs.meta.bulk.Fences(x.List.Type)
}

func (m *Machine) applyExpire(body []byte) (codec.ExpireResult, error) {
	defer reset(&m.counters.dueEdges)
	res, err := m.counters.sweep(len(body) > 0 && body[0] == codec.ExpireSkipEdges)
	m.prefetchDue(m.counters.dueEdges)
	for _, name := range m.counters.dueEdges {
		x, _ := codec.ParseEdgeExpiry(0, name)
		// The type is unknown if it has been dropped.
		if f, ok := m.edges.resolve(x.List.Type, x.List.Vertex.ID, x.Neighbor); ok && err == nil {
			err = m.edges.expire(f)
		}
	}
	return res, err
}

func (ew *edgeWriter) mayBeOverdue(f forwardEdge) bool {
	return ew.counters.edgeQueue.MayBeDue(uint16(graph.SlotOf(f.list().Vertex)), ew.meta.clock.Now)
}

func (ew *edgeWriter) isOverdue(expireAt int64) bool {
	return expireAt != 0 && expireAt <= ew.meta.clock.Now
}

// expire deletes an edge if it is overdue.
func (ew *edgeWriter) expire(f forwardEdge) error {
	w := write{forwardEdge: f}
	err := ew.find(&w)
	if err == nil && ew.isOverdue(w.old.ExpireAt()) {
		_, err = ew.delete(f, deletion{expired: true})
	}
	return err
}

// expireSome deletes up to limit overdue edges of a forward list and returns the rest of the limit. It starts
// with the oldest edge, which is the first to expire under a ttl.
func (ew *edgeWriter) expireSome(def *graph.EdgeTypeDef, l *openList, limit uint64) (uint64, error) {
	var overdue []uint64
	it := l.w.Iter(edgelist.Query{Order: edgelist.ByTime})
	for uint64(len(overdue)) < limit && it.Next() {
		if x, _ := codec.ExpiryOf(def, l.key, it.Edge()); ew.isOverdue(x.Time) {
			overdue = append(overdue, x.Neighbor)
		}
	}
	err := l.wrap(it.Err())
	for i := 0; i < len(overdue) && err == nil; i++ {
		err = ew.expire(forwardEdge{def, l.key.Vertex.ID, overdue[i]})
	}
	return limit - uint64(len(overdue)), err
}

// ReconcileExpiry removes the queue entries of the edges that ReplaceList has left out of a list. Call it
// after all lists have been replaced. A hidden edge is rebuilt without its properties, so it takes its
// expiry time from its entry.
func (m *Machine) ReconcileExpiry(key graph.ListKey) error {
	slot, keys := uint16(graph.SlotOf(key.Vertex)), codec.EdgeExpiryKeys(m.meta.own)
	return keys.CheckEntries(m.cfg.Store, slot, func(error) {}, func(_ uint16, time int64, name []byte) error {
		x, ok := codec.ParseEdgeExpiry(time, name)
		if !ok || x.List != key.WithDir(graph.Out) {
			return nil
		}
		f, _ := m.edges.resolve(key.Type, key.Vertex.ID, x.Neighbor)
		w := write{forwardEdge: f}
		err := m.edges.find(&w)
		if w.hidden && len(w.old.Props) == 0 {
			return cmp.Or(err, m.edges.setHiddenProps(f, edgelist.Attributes{ExpireAt: time}.Encode()))
		}
		if w.old.ExpireAt() != time {
			m.edges.moveExpiry(f, time, 0)
		}
		return err
	})
}
