package undo

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// Kind is a kind of incident.
type Kind int

// These are the incidents that can be undone.
const (
	DeletedVertex Kind = iota
	ClearedList
	DroppedType
	DeletedEdges // A client deleted single edges.
)

// A Target describes the incident to look for. Times are commit times in Unix microseconds.
type Target struct {
	Kind Kind
	// Vertices and Keys, unless they are empty, limit DeletedVertex and ClearedList to the jobs of these vertices,
	// and to those that these API keys started. A key is given by its name or ID.
	Vertices []*lianav1.Vertex
	Keys     []string
	// Type is an edge type. For DroppedType, it can also be a vertex type, or a metric as in "note.views".
	Type string
	Dir  graph.Direction // for ClearedList
	// The target is everything that started in the period (After, Until]. If After is 0, it is the last drop, or the
	// last job of each vertex. If Until is 0, the period ends now.
	After, Until int64

	vertices map[graph.Vertex]*lianav1.Vertex
	edgeType *graph.EdgeTypeDef
}

func (t *Target) String() string {
	subject := "the selected vertices"
	if len(t.Vertices) == 1 {
		subject = cli.FormatVertex(t.Vertices[0])
	}

	switch t.Kind {
	case DeletedVertex:
		return "deletion of " + subject
	case ClearedList:
		dir := "outgoing"
		if t.Dir == graph.In {
			dir = "incoming"
		}
		return fmt.Sprintf("clear of the %s %s edges of %s", dir, t.Type, subject)
	case DroppedType:
		return "drop of " + cli.Escape(t.Type)
	}
	return "deletes of " + t.Type + " edges"
}

// resolve looks up the target's names in the live schema.
func (t *Target) resolve(live *graph.Schema) error {
	t.Until = cmp.Or(t.Until, forever)

	if def, ok := live.EdgeTypeByInverse(t.Type); ok && t.Kind == ClearedList {
		t.Type, t.Dir = def.Name, graph.In
	}

	if t.Kind == ClearedList || t.Kind == DeletedEdges {
		def, ok := live.EdgeType(t.Type)
		if !ok {
			return cli.Usagef("the schema has no edge type %q; see `liana schema get`", t.Type)
		}
		t.edgeType = def
		if def.Symmetric {
			t.Dir = graph.Out
		}
	}

	t.vertices = map[graph.Vertex]*lianav1.Vertex{}
	for _, named := range t.Vertices {
		vertexType, ok := live.VertexType(named.Type)
		if !ok {
			return cli.Usagef("the schema has no vertex type %q; see `liana schema get`", named.Type)
		}
		id, err := cli.CanonicalID(named.Id, live.StringIDs(vertexType))
		if err != nil {
			return cli.Usagef("vertex %s: %v", cli.FormatVertex(named), err)
		}

		named.Id = id
		v, _ := t.internalVertex(live, named)
		t.vertices[v] = named
	}
	return nil
}

// internalVertex returns false if the schema cannot have the vertex.
func (t *Target) internalVertex(schema *graph.Schema, named *lianav1.Vertex) (graph.Vertex, bool) {
	return cli.InternalVertex(schema, named.Type, named.Id)
}

// matchesKind reports whether j is a job of the target's kind.
func (t *Target) matchesKind(j *job) bool {
	if t.Kind == ClearedList {
		return j.Clearing && j.Clear.Dir == t.Dir && t.edgeType.HasVariant(j.Clear.Type)
	}
	return t.Kind == DeletedVertex && !j.Clearing
}

// matchesExceptKey reports whether j matches everything but t.Keys.
func (t *Target) matchesExceptKey(j *job) bool {
	named := len(t.vertices) == 0 || t.vertices[j.Vertex] != nil
	return named && t.matchesKind(j) && j.start > t.After && j.start <= t.Until
}

// matchesKey reports whether t.Keys allows a job's caller, which has the form "NAME (ID)".
func (t *Target) matchesKey(caller string) bool {
	return len(t.Keys) == 0 || slices.ContainsFunc(t.Keys, func(key string) bool { return isKey(caller, key) })
}

func isKey(caller, key string) bool {
	return caller == key || strings.HasPrefix(caller, key+" (") || strings.HasSuffix(caller, " ("+key+")")
}
