package resp

import (
	"bytes"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
)

// Replies that several commands give. The texts are those of Redis.
const (
	errSyntax    = "ERR syntax error"
	errInteger   = "ERR value is not an integer or out of range"
	errOverflow  = "ERR increment or decrement would overflow"
	errWrongType = "WRONGTYPE Operation against a key holding the wrong kind of value"
	errBounds    = "ERR the value would leave the bounds that the schema gives the metric"
	errNoVertex  = "ERR the key names no vertex of the schema: a hash is the metrics of a vertex, such as note:7"
)

// errKey is what Redis would take as a key and Liana does not.
var errKey = fmt.Sprintf("ERR invalid key (allowed: 1 to %d bytes)", graph.MaxCounterKey)

// key is what the first argument of a command names. Every key can hold a number. A key that
// also names a vertex has the metrics of that vertex as a hash. The two are independent, so
// adding a vertex type to the schema does not affect any number.
type key struct {
	ref      graph.CounterRef // of the number
	vertex   graph.Vertex
	isVertex bool
}

// key parses a key. "note:7" names vertex 7 if the schema has the type note; "note:07" does not.
func (p *planner) key(b []byte) (key, string) {
	if len(b) == 0 || len(b) > graph.MaxCounterKey {
		return key{}, errKey
	}
	v, ok := vertexOf(p.schema, b)
	return key{ref: graph.CounterRef{Key: string(b)}, vertex: v, isVertex: ok}, ""
}

func vertexOf(s *graph.Schema, b []byte) (graph.Vertex, bool) {
	i := bytes.LastIndexByte(b, ':')
	if i < 1 || i+1 == len(b) || b[i+1] == '0' {
		return graph.Vertex{}, false
	}
	id, ok := parseUint(b[i+1:])
	if !ok || id < graph.MinID || id > graph.MaxID {
		return graph.Vertex{}, false
	}
	t, ok := s.VertexType(string(b[:i]))
	return graph.Vertex{Type: t, ID: id}, ok
}

// number reads the key of a command on numbers.
func (p *planner) number(b []byte) (graph.CounterRef, string) {
	k, bad := p.key(b)
	return k.ref, bad
}

// look adds reads of all that a key holds.
func (p *planner) look(k key) { p.all(k, counter.Read, true) }

// all adds an edit of the number of a key, followed by one for each of its metrics.
func (p *planner) all(k key, kind counter.EditKind, derived bool) {
	p.b.edit(graph.CounterEdit{Counter: k.ref, Kind: kind})
	if k.isVertex {
		p.metrics(k.vertex, kind, derived)
	}
}

// metrics adds an edit of each metric of a vertex, including derived ones if derived is true.
func (p *planner) metrics(v graph.Vertex, kind counter.EditKind, derived bool) {
	for _, m := range p.schema.Metrics(v.Type) {
		if derived || !m.Derived {
			p.b.more(graph.CounterEdit{Counter: graph.CounterRef{Vertex: v, Metric: m.ID}, Kind: kind})
		}
	}
}

// onlyHash reports whether the results of planner.all show metrics but no number.
func onlyHash(res []graph.EditResult) bool { return !res[0].Before.Exists && present(res[1:]) > 0 }
