package rediscache

import (
	"encoding/binary"
	"slices"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/rediscache/internal/layout"
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// Operation codes and encodings must match the scripts.
const (
	opAdd    = 1
	opDelete = 2
	opUpdate = 3

	fieldSet = 0
	fieldInc = 1
	fieldDec = 2
	labelInc = 3
	labelDec = 4
)

const (
	// entriesPerChange is the most entries that one change affects: packed counts, a bitmap and the newest edges.
	entriesPerChange = 3
	// pushFixedArgs is the number of arguments of push.lua that precede the operations.
	pushFixedArgs = 3
)

// A pushBuilder converts changes to pushes. A push is one call of the script push.lua, with which a shard leader
// applies committed changes to the entries of one slot. The builder reuses its buffers, because a busy leader builds
// a push for almost every write.
type pushBuilder struct {
	namespace layout.Namespace
	limits    []byte // the last fixed argument

	index keyIndex
	ops   [][]byte // for each key of index, its kind's letter and the encoded operations
}

func newPushBuilder(cfg *FeederConfig) *pushBuilder {
	var limits []byte
	for _, n := range []int{cfg.MaxListEdges, cfg.MinListEdges, graph.MaxFillLabels} {
		limits = binary.BigEndian.AppendUint16(limits, uint16(n))
	}
	return &pushBuilder{namespace: layout.NamespaceOf(cfg.Cluster, cfg.Epoch), limits: limits}
}

// build returns a push that applies changes to a slot with the given header, and replaces that with next.
func (p *pushBuilder) build(slot graph.Slot, header, next layout.SlotHeader, changes []graph.Change) call {
	p.index.reset(entriesPerChange * len(changes))
	p.ops = p.ops[:0]
	for i := range changes {
		if !isOverwritten(changes, i) {
			p.addChange(&changes[i])
		}
	}

	text := layout.NewStringsBuilder(1 + pushFixedArgs + 2*len(p.ops))
	text.AddHeaderKey(p.namespace, slot)
	for i := range p.index.keys {
		text.AddEntryKey(header.Nonce, &p.index.keys[i])
	}

	text.AddHeader(header)
	text.AddHeader(next)
	text.Add(p.limits)
	for _, ops := range p.ops {
		text.Add(ops)
	}

	keys := 1 + len(p.ops)
	return call{scriptPush, text.Strings()[:keys], text.Strings()[keys:]}
}

// isOverwritten reports whether change i and the next one set the same counter, as the views of a popular note do.
func isOverwritten(changes []graph.Change, i int) bool {
	if changes[i].Kind != graph.CounterChanged || i+1 == len(changes) {
		return false
	}
	c, next := &changes[i], &changes[i+1]
	return next.Kind == c.Kind && next.List == c.List && next.Counter == c.Counter
}

func (p *pushBuilder) addChange(c *graph.Change) {
	p.add(cache.CountsKey(c.Slot, c.List.Vertex), c, appendCountsOps)
	if c.Kind == graph.CounterChanged {
		return
	}

	if c.Kind != graph.EdgeUpdated {
		p.add(cache.BitmapKey(c.Slot, c.List, c.Edge.Neighbor), c, appendBitmapOp)
	}
	p.add(cache.NewestEdgesKey(c.Slot, c.List), c, appendListOp)
}

// add appends the operations for c to those of one entry.
func (p *pushBuilder) add(k cache.Key, c *graph.Change, appendOps func([]byte, *graph.Change) []byte) {
	i := p.index.findOrAdd(&k)
	if i == len(p.ops) {
		p.ops = slices.Grow(p.ops, 1)[:i+1]
		p.ops[i] = append(p.ops[i][:0], layout.LetterOf(k.Kind))
	}
	p.ops[i] = appendOps(p.ops[i], c)
}

func appendListOp(b []byte, c *graph.Change) []byte {
	kind := byte(opAdd)
	old := cache.Edge{}
	switch c.Kind {
	case graph.EdgeDeleted:
		kind = opDelete
	case graph.EdgeUpdated:
		kind = opUpdate
		old = cache.Edge{Time: c.OldTime, Neighbor: c.Edge.Neighbor}
	}

	edge := cache.EdgeOf(c.Edge)
	b = binary.BigEndian.AppendUint64(b, uint64(c.Position))
	b = old.AppendKey(append(b, kind))
	return edge.AppendAttributes(edge.AppendKey(b))
}

func appendCountsOps(b []byte, c *graph.Change) []byte {
	if c.Kind == graph.CounterChanged {
		return appendMetricOp(b, c)
	}

	field := cache.CountField(c.List)
	switch c.Kind {
	case graph.EdgeAdded:
		b = appendCountsOp(b, c.Position, fieldInc, field, nil)
	case graph.EdgeDeleted:
		b = appendCountsOp(b, c.Position, fieldDec, field, nil)
	}

	// The shard has validated the attributes.
	_, _, _ = edgelist.VisitAttributes(c.OldProps, func(label []byte) {
		b = appendCountsOp(b, c.Position, labelDec, field, label)
	})
	_, _, _ = edgelist.VisitAttributes(c.Edge.Props, func(label []byte) {
		b = appendCountsOp(b, c.Position, labelInc, field, label)
	})
	return b
}

func appendMetricOp(b []byte, c *graph.Change) []byte {
	value := cache.FieldOfMetric(c.Value, !c.Deleted, c.ExpireAt)

	var buf [9]byte
	return appendCountsOp(b, c.Position, fieldSet, cache.MetricField(c.Counter.Metric), value.Append(buf[:0]))
}

// appendCountsOp omits the operation if no entry can have its field.
func appendCountsOp(b []byte, at graph.Position, mode byte, field int, operand []byte) []byte {
	if field >= cache.MaxFields {
		return b
	}

	b = binary.BigEndian.AppendUint64(b, uint64(at))
	b = binary.BigEndian.AppendUint16(append(b, mode), uint16(field))
	return append(append(b, byte(len(operand))), operand...)
}

func appendBitmapOp(b []byte, c *graph.Change) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(c.Position))
	b = binary.BigEndian.AppendUint16(b, uint16(c.Edge.Neighbor%cache.BitmapNeighbors))
	if c.Kind == graph.EdgeAdded {
		return append(b, 1)
	}
	return append(b, 0)
}
