package graphtest

import (
	"bytes"
	"cmp"
	"fmt"
	"math/rand"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// Received returns the expected value of a user's derived counter, such as likes received. It
// counts the edges of the given type that point to the user's published notes.
func (m Model) Received(user uint64, sum graph.EdgeType) (n int64) {
	for k := range m {
		if k.Type == 4 && k.Src == user {
			n += int64(len(m.List(graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: k.Dst}, Type: sum, Dir: graph.In})))
		}
	}
	return n
}

// Ends returns the source and destination vertices of the edge.
func (k EdgeKey) Ends() (src, dst graph.Vertex) {
	def := EdgeDef(k.Type)
	return graph.Vertex{Type: def.From, ID: k.Src}, graph.Vertex{Type: def.To, ID: k.Dst}
}

// Touches reports whether v is an endpoint of the edge.
func (k EdgeKey) Touches(v graph.Vertex) bool {
	src, dst := k.Ends()
	return src == v || dst == v
}

// Model is a reference implementation of the graph that stores all edges in a map.
type Model map[EdgeKey]edgelist.Edge

// EdgeKey identifies an edge in a Model.
type EdgeKey struct {
	Type     graph.EdgeType
	Src, Dst uint64
}

// Apply applies a mutation and returns the outcome that a shard should report.
func (m Model) Apply(mu graph.Mutation) graph.Outcome {
	k := EdgeKey{mu.Type, mu.Src, mu.Dst}
	old, ok := m[k]
	e := edgelist.Edge{Time: mu.Time, Props: mu.Props}
	switch {
	case mu.Op == graph.OpAdd && ok, mu.Op == graph.OpDelete && !ok:
		return graph.Unchanged
	case mu.Op == graph.OpUpdate && !ok:
		return graph.Missing
	case mu.Op == graph.OpUpdate && old.Time == e.Time && bytes.Equal(old.Props, e.Props):
		return graph.Unchanged
	case mu.Op == graph.OpDelete:
		delete(m, k)
	default:
		m[k] = e
	}
	return graph.Changed
}

// List returns the model's list in ascending (time, id) order.
func (m Model) List(l graph.ListKey) []edgelist.Edge {
	var out []edgelist.Edge
	for k, e := range m {
		if k.Type != l.Type {
			continue
		}
		if l.Dir == graph.Out && k.Src == l.Vertex.ID {
			out = append(out, edgelist.Edge{Neighbor: k.Dst, Time: e.Time, Props: e.Props})
		} else if l.Dir == graph.In && k.Dst == l.Vertex.ID {
			out = append(out, edgelist.Edge{Neighbor: k.Src, Time: e.Time, Props: e.Props})
		}
	}

	slices.SortFunc(out, func(a, b edgelist.Edge) int {
		if a.Time != b.Time {
			return int(min(max(a.Time-b.Time, -1), 1))
		}
		return cmp.Compare(a.Neighbor, b.Neighbor)
	})

	return out
}

// SameEdges reports whether a and b contain equal edges in the same order.
func SameEdges(a, b []edgelist.Edge) bool {
	return slices.EqualFunc(a, b, func(x, y edgelist.Edge) bool {
		return x.Neighbor == y.Neighbor && x.Time == y.Time && bytes.Equal(x.Props, y.Props)
	})
}

// RandomMutation returns a mutation of one of the given edge types. Source IDs are in [0, 30) and
// destination IDs are in [0, 12), so mutations often affect the same edge.
func RandomMutation(rng *rand.Rand, types []graph.EdgeType) graph.Mutation {
	mu := graph.Mutation{
		Op:   graph.Op(1 + rng.Intn(3)),
		Type: types[rng.Intn(len(types))],
		Src:  uint64(rng.Intn(30)),
		Dst:  uint64(rng.Intn(12)),
	}
	if rng.Intn(3) == 0 {
		mu.Op = graph.OpAdd
	}
	if mu.Op != graph.OpDelete {
		mu.Time = 1 + int64(rng.Intn(50))
		if rng.Intn(4) == 0 {
			mu.Props, _ = graph.EncodeProps(map[string]string{"k": fmt.Sprint(rng.Intn(5))})
		}
	}
	return mu
}
