package graph

import (
	"fmt"
	"math"
)

// VertexType, EdgeType and Metric are IDs that the schema assigns. A Metric is unique within its
// vertex type. IDs are stored and never reused.
type (
	VertexType uint16
	EdgeType   uint16
	Metric     uint16
)

// Vertex identifies an endpoint of an edge.
type Vertex struct {
	Type VertexType
	ID   uint64
}

func (v Vertex) String() string { return fmt.Sprintf("%d:%d", v.Type, v.ID) }

// MaxID is the highest vertex ID. IDs start at 0, and the highest uint64 value is reserved.
const MaxID = math.MaxUint64 - 1

// EdgeName identifies an edge by its type, source and destination.
type EdgeName struct {
	Type     EdgeType
	Src, Dst uint64
	Hidden   bool // the edge is stored in the hidden lists
}
