package codec

import (
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// HiddenBy is the set of an edge's vertices that keep it hidden.
type HiddenBy byte

// The values are stored.
const (
	HiddenBySource HiddenBy = 1 << iota
	HiddenByDestination
)

// A HiddenEdge is an entry of a graph.HiddenOut list. The list stores By in front of the edge's own Props:
//
//	stored Props = By [1] | Props
//
// An entry of a graph.HiddenIn list has neither.
type HiddenEdge struct {
	Edge edgelist.Edge // the edge as it will be once it is visible again
	By   HiddenBy
}

// Encode returns the entry to store. Its Props share no memory with h.
func (h HiddenEdge) Encode() edgelist.Edge {
	stored := h.Edge
	stored.Props = slices.Concat([]byte{byte(h.By)}, h.Edge.Props)
	return stored
}

// DecodeHiddenEdge is the inverse of HiddenEdge.Encode. The result points into stored.Props. Its By is 0 if
// the entry has no Props, which means corruption in a graph.HiddenOut list.
func DecodeHiddenEdge(stored edgelist.Edge) HiddenEdge {
	h := HiddenEdge{Edge: stored}
	if len(stored.Props) > 0 {
		h.By = HiddenBy(stored.Props[0])
		h.Edge.Props = stored.Props[1:]
	}
	return h
}

// DecodeEdge returns the edge that an entry of a list with direction dir holds, whether it is hidden or not.
func DecodeEdge(dir graph.Direction, stored edgelist.Edge) edgelist.Edge {
	if dir.IsHidden() {
		return DecodeHiddenEdge(stored).Edge
	}
	return stored
}
