package rediscache

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/rediscache/internal/layout"
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// scriptBugs makes a modelRedis violate invariants of the protocol.
type scriptBugs struct {
	fillAnyPosition   bool // the fill script accepts entries older than the slot header
	pushWithoutCAS    bool // the push script does not check the current slot header
	pushCreates       bool // the push script creates missing counts entries
	cutoffIsTime      bool // comparisons with NewestEdges.Cutoff use only the timestamp
	addAppends        bool // an added edge is assumed to be the newest
	reapplyOldChanges bool // the push script reapplies changes that an entry already includes
	omitsMoreLabels   bool // the push script drops excess labels without adding cache.MoreLabels
}

// modelRedis is an independent Go implementation of the Lua scripts.
type modelRedis struct {
	bugs scriptBugs
	mu   sync.Mutex
	keys map[string]string
}

func newModelRedis() *modelRedis {
	return &modelRedis{keys: map[string]string{}}
}

func (r *modelRedis) flush() {
	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.keys)
}

func (r *modelRedis) serverFor(string) string { return "" }
func (r *modelRedis) allowsCrossSlot() bool   { return false }

// oneServer is a modelRedis that allows cross-slot MGETs.
type oneServer struct{ *modelRedis }

func (oneServer) allowsCrossSlot() bool { return true }

func (r *modelRedis) do(_ context.Context, calls []call) []reply {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := make([]reply, len(calls))
	for i := range calls {
		out[i] = r.call(&calls[i])
	}
	return out
}

func singleReply(s string) reply { return reply{values: [][]byte{[]byte(s)}} }

func (r *modelRedis) get(key string) reply {
	if v, ok := r.keys[key]; ok {
		return singleReply(v)
	}
	return reply{values: [][]byte{nil}}
}

func (r *modelRedis) call(c *call) reply {
	switch c.script {
	case scriptNone:
		var out reply
		for _, k := range c.keys {
			out.values = append(out.values, r.get(k).values[0])
		}
		return out
	case scriptPush:
		return r.push(c)
	case scriptFill:
		return r.fill(c)
	case scriptInit:
		if _, ok := r.keys[c.keys[0]]; !ok {
			r.keys[c.keys[0]] = c.args[0]
		}
		return r.get(c.keys[0])
	case scriptReset:
		if v, ok := r.keys[c.keys[0]]; ok && v == c.args[0] {
			r.keys[c.keys[0]] = c.args[1]
		}
		return r.get(c.keys[0])
	}
	panic("bug: no such script")
}

func bigEndian(s string) graph.Position { return graph.Position(binary.BigEndian.Uint64([]byte(s))) }

func uint16Of(s string) int { return int(binary.BigEndian.Uint16([]byte(s))) }

type pushLimits struct{ maxEdges, minEdges, maxLabels int }

func (r *modelRedis) push(c *call) reply {
	p, ok := r.keys[c.keys[0]]
	conflict := p != c.args[0] && !r.bugs.pushWithoutCAS
	if !ok || conflict {
		return r.get(c.keys[0])
	}
	limits := pushLimits{uint16Of(c.args[2]), uint16Of(c.args[2][2:]), uint16Of(c.args[2][4:])}
	for i, key := range c.keys[1:] {
		arg := c.args[3+i]
		v, ok := r.keys[key]
		if !ok && r.bugs.pushCreates && arg[0] == 'c' {
			v, ok = layout.EncodeEntry(&cache.Entry{Data: cache.NewCounts(make([]cache.Field, 12), nil)}), true
		}
		if !ok {
			continue
		}
		if v, ok = r.apply(v, arg[0], arg[1:], limits); ok {
			r.keys[key] = v
		} else {
			delete(r.keys, key)
		}
	}
	r.keys[c.keys[0]] = p[:8] + c.args[1][8:]
	if r.bugs.pushWithoutCAS && bigEndian(p[8:]) > bigEndian(c.args[1][8:]) {
		r.keys[c.keys[0]] = p
	}
	return singleReply(p[:8] + c.args[1][8:])
}

// apply applies operations to an entry. It returns false if the entry must be deleted.
func (r *modelRedis) apply(v string, kind byte, ops string, limits pushLimits) (string, bool) {
	kinds := map[byte]cache.Kind{'c': cache.KindCounts, 'l': cache.KindNewestEdges, 'b': cache.KindBitmap}
	e, err := layout.DecodeEntry(kinds[kind], []byte(v))
	if err != nil {
		return "", false
	}

	var list *modelList
	if kind == 'l' {
		list = decodeList(e.Data)
	}

	a := e.At
	for len(ops) > 0 {
		op := ops[:opSize(kind, ops)]
		ops = ops[len(op):]
		if bigEndian(op) <= a && !r.bugs.reapplyOldChanges {
			continue
		}
		e.At = max(e.At, bigEndian(op))
		consistent := false
		switch kind {
		case 'c':
			consistent = r.applyCountsOp(&e, op[8:], limits.maxLabels)
		case 'l':
			consistent = r.applyListOp(list, op[8:], limits.maxEdges)
		case 'b':
			i := binary.BigEndian.Uint16([]byte(op[8:]))
			mask := byte(0x80) >> (i % 8)
			consistent = e.Data[i/8]&mask != 0 == (op[10] == 0)
			e.Data[i/8] ^= mask
		}
		if !consistent {
			return "", false
		}
	}

	if list != nil {
		if !list.Complete() && len(list.Edges) < limits.minEdges {
			return "", false
		}
		e.Data = list.encode()
	}
	return layout.EncodeEntry(&e), true
}

// opSize returns the size of the first operation.
func opSize(kind byte, ops string) int {
	switch kind {
	case 'c':
		return 12 + int(ops[11])
	case 'l':
		return 42 + len(cache.DecodeEdge([]byte(ops[25:])).Props)
	}
	return 11
}

// modelList is a decoded cache.NewestEdges.
type modelList struct {
	Edges  []cache.Edge
	Total  uint64
	Cutoff cache.Edge
	Width  int // never shrinks
}

func decodeList(w cache.NewestEdges) *modelList {
	l := &modelList{Total: w.Total(), Cutoff: w.Cutoff(), Width: int(w[1])}
	for i := range w.Len() {
		l.Edges = append(l.Edges, w.Edge(i))
	}
	return l
}

func (l *modelList) Complete() bool { return uint64(len(l.Edges)) == l.Total }

func (l *modelList) encode() []byte {
	b := []byte{0, byte(l.Width)}
	if !l.Complete() {
		b[0] = 1
		b = l.Cutoff.AppendKey(binary.BigEndian.AppendUint64(b, l.Total))
	}

	for _, e := range l.Edges {
		var padded [64]byte
		e.AppendAttributes(e.AppendKey(padded[:0]))
		b = append(b, padded[:l.Width]...)
	}
	return b
}

func (r *modelRedis) applyCountsOp(e *cache.Entry, op string, maxLabels int) bool {
	fields, labels := cache.Counts(e.Data).Fields(), slices.Collect(cache.Counts(e.Data).Labels)
	consistent := true
	if op[0] == labelInc || op[0] == labelDec {
		labels, consistent = r.applyLabelOp(labels, op, maxLabels)
	} else if field := uint16Of(op[1:]); field < len(fields) {
		consistent = applyFieldOp(&fields[field], op)
	}

	e.Data = cache.NewCounts(fields, labels)
	return consistent
}

func (r *modelRedis) applyLabelOp(labels []cache.LabelCount, op string, maxLabels int) ([]cache.LabelCount, bool) {
	field, label := uint16Of(op[1:]), op[4:]
	indexes := map[string]int{}
	for i, l := range labels {
		if l.Field == field {
			indexes[l.Label] = i
		}
	}

	i, isCounted := indexes[label]
	_, hasMore := indexes[cache.MoreLabels]
	switch {
	case isCounted && op[0] == labelInc:
		labels[i].Count++
	case isCounted && labels[i].Count > 1:
		labels[i].Count--
	case isCounted:
		labels = slices.Delete(labels, i, i+1)
	case hasMore:
	case op[0] == labelDec:
		return nil, false
	case len(indexes) < maxLabels:
		labels = append(labels, labelCount(field, label, 1))
	case !r.bugs.omitsMoreLabels:
		labels = append(labels, labelCount(field, cache.MoreLabels, 0))
	}
	return labels, true
}

func labelCount(field int, label string, n uint64) cache.LabelCount {
	return cache.LabelCount{Field: field, LabelCount: edgelist.LabelCount{Label: label, Count: n}}
}

func applyFieldOp(f *cache.Field, op string) bool {
	if op[0] == fieldSet {
		*f = cache.Counts(op[4:]).Fields()[0]
		return true
	}
	if *f < 0 || *f > cache.MaxPosition {
		return false
	}
	if op[0] == fieldInc {
		*f++
	} else {
		*f--
	}
	return *f >= 0
}

func (r *modelRedis) applyListOp(w *modelList, op string, limit int) bool {
	old, edge := cache.DecodeEdge([]byte(op[1:17])), cache.DecodeEdge([]byte(op[17:]))
	complete := w.Complete()
	covered := func(e cache.Edge) bool {
		coveredByBug := r.bugs.cutoffIsTime && e.Time >= w.Cutoff.Time
		return complete || e.Compare(w.Cutoff) >= 0 || coveredByBug
	}
	add := func(e cache.Edge) bool {
		i, found := slices.BinarySearchFunc(w.Edges, e, cache.Edge.Compare)
		if !covered(e) || found {
			return !found
		}
		if r.bugs.addAppends {
			i = len(w.Edges)
		}
		w.Edges = slices.Insert(w.Edges, i, e)
		if e.Props != "" || e.OmitsProps {
			w.Width = max(w.Width, cache.EdgeKeyBytes+1+len(e.Props))
		}
		if r.bugs.cutoffIsTime && !complete && e.Compare(w.Cutoff) < 0 {
			w.Cutoff = e
		}
		return true
	}
	remove := func(e cache.Edge) bool {
		if !covered(e) {
			return true
		}
		i, found := slices.BinarySearchFunc(w.Edges, e, cache.Edge.Compare)
		if found {
			w.Edges = slices.Delete(w.Edges, i, i+1)
		}
		return found
	}
	consistent := false
	switch op[0] {
	case opAdd:
		consistent = add(edge)
		w.Total++
	case opDelete:
		consistent = remove(edge)
		w.Total--
	case opUpdate:
		consistent = remove(old) && add(edge)
	}
	if n := len(w.Edges) - limit; n > 0 {
		w.Edges = w.Edges[n:]
		w.Cutoff = w.Edges[0]
	}
	return consistent && w.Total <= cache.MaxPosition && uint64(len(w.Edges)) <= w.Total
}

func (r *modelRedis) fill(c *call) reply {
	p, ok := r.keys[c.keys[0]]
	if !ok || p[:8] != c.args[0] {
		return singleReply("0")
	}
	if bigEndian(c.args[1]) < bigEndian(p[8:]) && !r.bugs.fillAnyPosition {
		return singleReply("0")
	}
	if was, ok := r.keys[c.keys[1]]; ok && bigEndian(was) >= bigEndian(c.args[1]) {
		return singleReply("0")
	}
	r.keys[c.keys[1]] = c.args[1]
	return singleReply("1")
}
