package rediscache

import (
	"context"
	"encoding/binary"
	"slices"
	"strconv"
	"sync"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/rediscache/internal/layout"
	"github.com/lianadb/liana/graph"
)

// Sizes of the encoded push operations.
const (
	listOpSize   = 42
	countsOpSize = 19
	bitmapOpSize = 11
)

// scriptBugs makes a modelRedis violate invariants of the protocol.
type scriptBugs struct {
	fillAnyPosition   bool // the fill script accepts entries older than the slot header
	pushWithoutCAS    bool // the push script does not check the current slot header
	pushCreates       bool // the push script creates missing counts entries
	cutoffIsTime      bool // comparisons with NewestEdges.Cutoff use only the timestamp
	addAppends        bool // an added edge is assumed to be the newest
	reapplyOldChanges bool // the push script reapplies changes that an entry already includes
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

func (r *modelRedis) push(c *call) reply {
	p, ok := r.keys[c.keys[0]]
	conflict := p != c.args[0] && !r.bugs.pushWithoutCAS
	if !ok || conflict {
		return r.get(c.keys[0])
	}
	limit, _ := strconv.Atoi(c.args[2])
	minEdges, _ := strconv.Atoi(c.args[3])
	for i, key := range c.keys[1:] {
		arg := c.args[4+i]
		v, ok := r.keys[key]
		if !ok && r.bugs.pushCreates && arg[0] == 'c' {
			v, ok = layout.EncodeEntry(&cache.Entry{Counts: cache.NewCounts(make([]cache.Field, 12)...)}), true
		}
		if !ok {
			continue
		}
		if v, ok = r.apply(v, arg[0], arg[1:], limit, minEdges); ok {
			r.keys[key] = v
		} else {
			delete(r.keys, key)
		}
	}
	r.keys[c.keys[0]] = p[:8] + c.args[1]
	if r.bugs.pushWithoutCAS && bigEndian(p[8:]) > bigEndian(c.args[1]) {
		r.keys[c.keys[0]] = p
	}
	return singleReply(p[:8] + c.args[1])
}

// apply applies operations to an entry. It returns false if the entry must be deleted.
func (r *modelRedis) apply(v string, kind byte, ops string, limit, minEdges int) (string, bool) {
	kinds := map[byte]cache.Kind{'c': cache.KindCounts, 'l': cache.KindNewestEdges, 'b': cache.KindBitmap}
	sizes := map[byte]int{'c': countsOpSize, 'l': listOpSize, 'b': bitmapOpSize}
	e, err := layout.DecodeEntry(kinds[kind], []byte(v))
	if err != nil {
		return "", false
	}
	a := e.At
	for ; len(ops) > 0; ops = ops[sizes[kind]:] {
		op := ops[:sizes[kind]]
		if bigEndian(op) <= a && !r.bugs.reapplyOldChanges {
			continue
		}
		e.At = max(e.At, bigEndian(op))
		consistent := false
		switch kind {
		case 'c':
			consistent = applyCountsOp(e.Counts, op[8:])
		case 'l':
			consistent = r.applyListOp(e.NewestEdges, op[8:], limit)
		case 'b':
			i := binary.BigEndian.Uint16([]byte(op[8:]))
			mask := byte(0x80) >> (i % 8)
			consistent = e.Bitmap.Bits[i/8]&mask != 0 == (op[10] == 0)
			e.Bitmap.Bits[i/8] ^= mask
		}
		if !consistent {
			return "", false
		}
	}
	if w := e.NewestEdges; w != nil && !w.Complete() && len(w.Edges) < minEdges {
		return "", false
	}
	return layout.EncodeEntry(&e), true
}

func applyCountsOp(row *cache.Counts, op string) bool {
	field := int(binary.BigEndian.Uint16([]byte(op[1:])))
	fields := row.Fields()
	if field >= len(fields) {
		return true
	}
	f := &fields[field]
	defer func() { *row = *cache.NewCounts(fields...) }()
	if op[0] == fieldSet {
		*f = cache.Field(bigEndian(op[3:]))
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

func (r *modelRedis) applyListOp(w *cache.NewestEdges, op string, limit int) bool {
	edge, old := layout.DecodeEdge([]byte(op[2:])), layout.DecodeEdge([]byte(op[18:]))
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
	if op[1] == 1 {
		w.HasProps = true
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
