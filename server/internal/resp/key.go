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

// key is a parsed Redis key. String commands such as INCR access the named counter with that name. If
// the key names a vertex, such as "note:7", hash commands also access the vertex's metrics. The counter and
// the metrics are independent, so adding a vertex type to the schema does not affect existing counters.
type key struct {
	ref      graph.CounterRef // the named counter
	vertex   graph.Vertex
	isVertex bool
}

// parseKey parses a key. "note:7" names vertex 7 if the schema has the type note; "note:07" does
// not.
func (p *planner) parseKey(b []byte) (key, string) {
	ref, errText := p.stringKey(b)
	if errText != "" {
		return key{}, errText
	}
	v, stringID, ok := p.parseVertex(b)
	p.batch.stringID = stringID
	return key{ref: ref, vertex: v, isVertex: ok}, ""
}

// parseVertex parses type:id. A string ID, which may contain colons, is returned in stringID. v
// then has a placeholder integer ID until resolveStringIDs looks up the real one.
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

// stringKey returns the counter for the key of a Redis string command, such as GET or INCR.
func (p *planner) stringKey(b []byte) (graph.CounterRef, string) {
	if len(b) == 0 || len(b) > graph.MaxCounterKey {
		return graph.CounterRef{}, errKey
	}
	return graph.CounterRef{Key: string(b)}, ""
}

// readKey adds a read of the counter named k to the batch. If k names a vertex, it also adds a read
// of each metric.
func (p *planner) readKey(k key) { p.editKey(k, counter.Read, true) }

// editKey adds an operation on the counter named k to the batch. If k names a vertex, it also adds
// one for each metric.
func (p *planner) editKey(k key, kind counter.EditKind, includeDerived bool) {
	p.batch.addEdit(graph.CounterEdit{Counter: k.ref, Kind: kind})
	if k.isVertex {
		p.editMetrics(k.vertex, kind, includeDerived)
	}
}

// editMetrics adds an edit for each metric of a vertex.
func (p *planner) editMetrics(v graph.Vertex, kind counter.EditKind, includeDerived bool) {
	for _, m := range p.schema.ListedMetrics(v.Type) {
		if includeDerived || !m.Derived {
			p.batch.addEditToKey(graph.CounterEdit{Counter: graph.CounterRef{Vertex: v, Metric: m.ID}, Kind: kind})
		}
	}
}

// hasOnlyHash reports whether a key such as "note:7" exists only as a Redis hash. In that case the vertex
// has metrics, but there is no named counter "note:7". res holds the results of the operations that editKey added.
func hasOnlyHash(res []graph.EditResult) bool {
	return !res[0].Before.Exists && countExisting(res[1:]) > 0
}
