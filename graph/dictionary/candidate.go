package dictionary

import "github.com/lianadb/liana/graph"

// FirstCandidate returns the vertex of a string ID without reading the dictionary. The result is right unless two
// 64-bit hashes collide.
func FirstCandidate(t graph.VertexType, text string) graph.Vertex {
	id := graph.StringID{Type: t, Text: text, Hash: hashSHA256(t, text)}
	v, _, _ := id.Probe(func(graph.Vertex) (string, error) { return "", nil })
	return v
}
