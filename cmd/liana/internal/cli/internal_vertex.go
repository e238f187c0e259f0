package cli

import (
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/dictionary"
)

// InternalVertex returns the vertex by which the change log refers to a type and an ID, or false if the schema cannot
// have it. See dictionary.FirstCandidate for string IDs.
func InternalVertex(schema *graph.Schema, vertexType, id string) (graph.Vertex, bool) {
	t, ok := schema.VertexType(vertexType)
	if !ok {
		return graph.Vertex{}, false
	}
	if schema.StringIDs(t) {
		return dictionary.FirstCandidate(t, id), true
	}

	n, err := ParseDecimal(id)
	return graph.Vertex{Type: t, ID: n}, err == nil
}
