package e2e

import (
	"cmp"
	"math"
	"slices"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// This file holds the model's rules for labels, conflicts by time, clearing and conditions.

// written returns the value that the mutation gives to an edge that does not exist yet.
func (m edgeMutation) written() edgeValue {
	if m.op == pb.MutationOp_DELETE {
		return edgeValue{}
	}
	v := m.value
	if m.edge.kind.ttl > 0 && v.expireAt == 0 {
		v.expireAt = v.time + m.edge.kind.ttl.Microseconds()
	}
	return v
}

func allEdgeFields() []pb.EdgeField {
	return []pb.EdgeField{
		pb.EdgeField_TIME, pb.EdgeField_PROPERTIES, pb.EdgeField_LABELS, pb.EdgeField_EXPIRE_AT,
		pb.EdgeField_ALL_FIELDS,
	}
}

// ignores reports whether the mutation is an update that keeps the stored value of a field.
func (m edgeMutation) ignores(field pb.EdgeField) bool {
	if m.op != pb.MutationOp_UPDATE || slices.Contains(m.mask, pb.EdgeField_ALL_FIELDS) {
		return false
	}
	if len(m.mask) > 0 {
		return !slices.Contains(m.mask, field)
	}
	return map[pb.EdgeField]bool{
		pb.EdgeField_TIME:       m.value.time == 0,
		pb.EdgeField_PROPERTIES: m.value.tag == "",
		pb.EdgeField_LABELS:     m.value.labels == 0,
		pb.EdgeField_EXPIRE_AT:  m.value.expireAt == 0,
	}[field]
}

// applyMask returns the value of an existing edge after an update.
func (m edgeMutation) applyMask(old edgeValue) edgeValue {
	if m.ignores(pb.EdgeField_TIME) {
		m.value.time = old.time
	}
	v := m.written()
	if m.ignores(pb.EdgeField_PROPERTIES) {
		v.tag = old.tag
	}
	if m.ignores(pb.EdgeField_LABELS) {
		v.labels = old.labels
	}
	if m.ignores(pb.EdgeField_EXPIRE_AT) {
		v.expireAt = old.expireAt
	}
	return v
}

// applyTo returns the value of an edge after the mutation. It may have too many labels. deletedAt is the time
// of the edge's latest delete.
func (m edgeMutation) applyTo(old edgeValue, deletedAt int64) edgeValue {
	given, v := m.value.labels, m.written()
	isToggle, many := m.op == mutationToggle, m.edge.kind.labels == "many"
	switch {
	case m.edge.kind.byTime:
		deleteWins := m.op == pb.MutationOp_DELETE && m.value.time >= old.time
		addWins := v.time > deletedAt && v.supersedes(old)
		if deleteWins || addWins {
			return v
		}
		return old
	case !old.exists() && m.op == pb.MutationOp_UPDATE:
		return old
	case !old.exists():
		return v
	case m.op == pb.MutationOp_UPDATE:
		return m.applyMask(old)
	case m.op == pb.MutationOp_DELETE, isToggle && old.labels&given == given:
		removesLastLabel := old.labels != 0 && old.labels&^given == 0
		if given == 0 || removesLastLabel {
			return edgeValue{}
		}
		old.labels &^= given
		return old
	case many && (isToggle || m.op == pb.MutationOp_ADD):
		old.labels |= given
		return old
	case m.op == pb.MutationOp_ADD:
		return old
	}
	return v
}

// supersedes reports whether an add wins against another on a type that resolves conflicts by time. Such edges
// have one label of one byte and no properties in this test.
func (v edgeValue) supersedes(old edgeValue) bool {
	return cmp.Or(cmp.Compare(v.time, old.time),
		cmp.Compare(cmp.Or(old.expireAt, math.MaxInt64), cmp.Or(v.expireAt, math.MaxInt64)),
		cmp.Compare(v.labels, old.labels)) > 0
}

// previousLabel returns the label that the mutation reports if the edge has the value old.
func (m edgeMutation) previousLabel(old edgeValue) string {
	if m.edge.kind.labels == "many" {
		if m.ignores(pb.EdgeField_LABELS) {
			return ""
		}
		return (old.labels & m.value.labels).first()
	}
	return old.labels.first()
}

// isTooOld reports whether the mutation's time is before the conflict window of its type.
func (m edgeMutation) isTooOld() bool {
	return m.edge.kind.byTime && time.Since(time.UnixMicro(m.value.time)) > conflictWindow
}

func (m *systemModel) rememberDelete(e modelEdge, time int64) {
	if e.kind.byTime {
		m.deletedAt[e] = max(m.deletedAt[e], time)
	}
}

func (m *systemModel) rememberClear(l modelList, time int64) {
	if l.kind.byTime {
		m.clearedAt[l] = max(m.clearedAt[l], time)
	}
}

// lastDelete returns the time of the latest delete of an edge that its source knows of.
func (m *systemModel) lastDelete(e modelEdge) int64 {
	return max(m.deletedAt[e], m.clearedAt[e.lists()[0]])
}

// losesAtDestination reports whether a mutation is older than a delete of all incoming edges. The source may
// accept such an add, and the edge then exists until the destination has seen it.
func (m *systemModel) losesAtDestination(mu edgeMutation) bool {
	return mu.edge.kind.byTime && mu.value.time <= m.clearedAt[mu.edge.lists()[1]]
}

// clearEdges deletes the edges of a list that are in a period, and returns them.
func (m *systemModel) clearEdges(l modelList, since, before int64) (edges []modelEdge) {
	for _, t := range m.schema.variants(l.kind.name) {
		if !l.in || t == l.kind {
			m.rememberClear(modelList{kind: t, id: l.id, in: l.in}, before-1)
		}
	}
	for _, peer := range m.vertices(m.schema.neighborTypes(l)...) {
		if e := l.edge(peer); m.stored[e].exists() && since <= m.stored[e].time && m.stored[e].time < before {
			m.setEdge(e, edgeValue{}, false)
			edges = append(edges, e)
		}
	}
	return edges
}

// modelCondition is a condition of a write, with the edge that it refers to.
type modelCondition struct {
	edge modelEdge
	*pb.Condition
}

func (m edgeMutation) encodeConditions() (out []*pb.Condition) {
	for _, c := range m.conditions {
		out = append(out, c.Condition)
	}
	return out
}

// withConditions adds conditions to some mutations. Most of them hold.
func (c *systemClient) withConditions(ms []edgeMutation) []edgeMutation {
	for i, m := range ms {
		if m.edge.kind.byTime || c.rng.Intn(max(4, len(ms)/2)) > 0 {
			continue
		}
		for _, cond := range shuffledCopy(c.rng, c.possibleConditions(m)) {
			exists := c.model.stored[cond.edge].exists()
			inBatch := slices.ContainsFunc(ms, func(o edgeMutation) bool { return o.edge == cond.edge })
			if (exists || c.rng.Intn(3) == 0) && (!inBatch || cond.edge == m.edge) && len(ms[i].conditions) < 4 {
				cond.Absent = exists == (c.rng.Intn(5) == 0)
				ms[i].conditions = append(ms[i].conditions, cond)
			}
		}
	}
	return ms
}

// possibleConditions returns the conditions whose outcome the model can predict. If the edge of a condition is
// stored at the other vertex, its inverse must be known to have arrived.
func (c *systemClient) possibleConditions(m edgeMutation) (all []modelCondition) {
	for _, t := range c.model.schema.edgeTypes() {
		for _, reverse := range []bool{false, true} {
			from, to := vertexOf(m.src), vertexOf(m.dst)
			if reverse {
				from, to = to, from
			}
			e := t.edge(from.id, to.id)
			if t.from != from.kind || t.to != to.kind || !c.mayWrite(e) {
				continue
			}
			h := c.model.visible[e]
			inversePending := len(h) > 0 && h[len(h)-1].inverseAcked.IsZero()
			if e.source() != m.edge.source() && inversePending {
				continue
			}
			cond := &pb.Condition{Type: t.name, Reverse: reverse}
			if !t.symmetric && reverse && c.rng.Intn(2) == 0 {
				cond = &pb.Condition{Type: t.inverse(), Reverse: c.rng.Intn(2) == 0}
			}
			all = append(all, modelCondition{e, cond})
		}
	}
	return all
}
