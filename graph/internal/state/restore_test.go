package state_test

import (
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv/backup"
)

// aMarkRow is a row of a state that is to be restored.
func aMarkRow(vertex uint64) []byte {
	b, m := backup.Builder{}, codec.Mark{State: graph.VertexHidden}
	b.Add(codec.MarkKey(nil, graph.Vertex{Type: 1, ID: vertex}), m.Encode())
	return b.Content
}
