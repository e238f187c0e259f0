package state

import (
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
	if from != 0 {
		ew.counters.edgeQueues.remove(codec.EdgeExpiry{Time: from, List: f.list(), Neighbor: f.dst})
	}
	if to != 0 {
		ew.counters.edgeQueues.add(codec.EdgeExpiry{Time: to, List: f.list(), Neighbor: f.dst})
	}
}

// collectDue receives the edges' entries during a sweep. Deleting an edge modifies the queue, so that has
// to wait until the sweep has returned.
func (cs *counterSet) collectDue(_ uint16, time int64, name []byte) error {
	x, ok := codec.ParseEdgeExpiry(time, name)
	if !ok {
		return kv.Corruptionf("invalid edge expiry entry %x", name)
	}
	cs.dueEdges = append(cs.dueEdges, x)
	return nil
}

func (m *Machine) applyExpire(body []byte) (codec.ExpireResult, error) {
	res, err := m.counters.sweep(len(body) > 0 && body[0] == codec.ExpireSkipEdges)
	if err != nil {
		return res, err
	}
	m.prefetchDue(m.counters.dueEdges)
	finished, err := m.edges.expireDue()
	if !finished {
		res = codec.ExpireResult{More: true, Edges: true}
	}
	return res, err
}

// expireDue deletes the edges whose entries a sweep has removed. If the work budget runs out, it puts the
// remaining entries back and returns false.
func (ew *edgeWriter) expireDue() (finished bool, err error) {
	defer reset(&ew.counters.dueEdges)

	finished = true
	for i, x := range ew.counters.dueEdges {
		if !ew.work.allows(i) {
			ew.counters.edgeQueues.add(x)
			finished = false
			continue
		}

		ew.work.charge(seekWork)
		f, ok := ew.resolve(x.List.Type, x.List.Vertex.ID, x.Neighbor)
		if !ok {
			continue // The type has been dropped.
		}
		if err := ew.expire(f); err != nil {
			return false, err
		}
	}

	return finished, nil
}

func (ew *edgeWriter) mayBeOverdue(f forwardEdge) bool {
	return ew.counters.edgeQueues.mayBeDue(f.def.ID, uint16(graph.SlotOf(f.list().Vertex)))
}

func (ew *edgeWriter) isOverdue(expireAt int64) bool {
	return expireAt != 0 && expireAt <= ew.meta.clock.Now
}

// expire deletes an edge if it is overdue.
func (ew *edgeWriter) expire(f forwardEdge) error {
	d := edgeDraft{forwardEdge: f}
	if err := ew.find(&d); err != nil {
		return err
	}
	if !ew.isOverdue(d.old.ExpireAt()) {
		return nil
	}

	_, err := ew.delete(f, deletion{cause: graph.CauseExpiry})
	return err
}
