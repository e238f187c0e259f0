package resp

import (
	"bytes"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
)

// Several commands share these errors. If Redis has the same error, the text must match it.
const (
	errSyntax    = "ERR syntax error"
	errInteger   = "ERR value is not an integer or out of range"
	errOverflow  = "ERR increment or decrement would overflow"
	errWrongType = "WRONGTYPE Operation against a key holding the wrong kind of value"
	errBounds    = "ERR value would be outside the bounds that the schema sets for the metric"
	errNoVertex  = "ERR a hash key must be a vertex, written as type:id with a type from the schema, such as note:7"
)

// errKey is the reply to an empty or overlong key. Unlike Liana, Redis accepts such keys.
var errKey = fmt.Sprintf("ERR invalid key (allowed: 1 to %d bytes)", graph.MaxCounterKey)

// key is a parsed Redis key. Every key can hold a named counter. A key that names a vertex also
// exposes the vertex's metrics as a hash. The two are independent, so adding a vertex type to the
// schema does not affect existing counters.
type key struct {
	ref      graph.CounterRef // the named counter
	vertex   graph.Vertex
	isVertex bool
}

// parseKey parses a key. "note:7" names vertex 7 if the schema has the type note; "note:07" does
// not.
func (p *planner) parseKey(b []byte) (key, string) {
	if len(b) == 0 || len(b) > graph.MaxCounterKey {
		return key{}, errKey
	}
	v, stringID, ok := p.parseVertex(b)
	p.batch.stringID = stringID
	return key{ref: graph.CounterRef{Key: string(b)}, vertex: v, isVertex: ok}, ""
}

// parseVertex parses type:id. For a string ID, which may contain colons, v is its placeholder.
func (p *planner) parseVertex(b []byte) (v graph.Vertex, stringID string, ok bool) {
	name, text, _ := bytes.Cut(b, []byte(":"))
	if len(text) == 0 {
		return v, "", false
	}
	if v.Type, ok = p.schema.VertexType(string(name)); !ok {
		return v, "", false
	}
	if p.schema.StringIDs(v.Type) {
		if stringID = string(text); graph.ValidateStringID("", stringID) != nil {
			return v, "", false
		}
		return p.conn.server.host.Dictionary().StringID(v.Type, stringID).Placeholder(), stringID, true
	}
	v.ID, ok = parseUint(text)
	return v, "", ok && v.ID <= graph.MaxID && (text[0] != '0' || len(text) == 1)
}

// stringKey returns the counter that a string command addresses.
func (p *planner) stringKey(b []byte) (graph.CounterRef, string) {
	k, errText := p.parseKey(b)
	return k.ref, errText
}

// readKey adds reads of a key's named counter and, for a vertex, of its metrics.
func (p *planner) readKey(k key) { p.editKey(k, counter.Read, true) }

// editKey adds an edit of a key's named counter and, for a vertex, one for each of its metrics.
func (p *planner) editKey(k key, kind counter.EditKind, includeDerived bool) {
	p.batch.addEdit(graph.CounterEdit{Counter: k.ref, Kind: kind})
	if k.isVertex {
		p.editMetrics(k.vertex, kind, includeDerived)
	}
}

// editMetrics adds an edit for each metric of a vertex.
func (p *planner) editMetrics(v graph.Vertex, kind counter.EditKind, includeDerived bool) {
	for _, m := range p.schema.Metrics(v.Type) {
		if includeDerived || !m.Derived {
			p.batch.addEditToKey(graph.CounterEdit{Counter: graph.CounterRef{Vertex: v, Metric: m.ID}, Kind: kind})
		}
	}
}

// hasOnlyHash reports whether the results of editKey show metrics but no named counter.
func hasOnlyHash(res []graph.EditResult) bool {
	return !res[0].Before.Exists && countExisting(res[1:]) > 0
}
