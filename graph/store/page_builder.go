package store

import (
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// pageBuilder collects the edges of a page. The page ends after pageSize edges, or with the edge that takes it
// beyond graph.MaxPageBytes.
//
// A label index lacks the properties. The builder then fetches them for many edges at once, so that each leaf is read
// once. Until then, it assumes that an edge has its list's mean size.
type pageBuilder struct {
	parts     []edgelist.Part
	pageSize  int
	omitProps bool

	page      graph.ListPage // NeighborTypes is set if there are several parts
	complete  int            // number of leading edges that have their properties
	bytes     int            // of the complete edges
	estimated int            // bytes of the other edges
	truncated bool           // whether fetchProps has removed edges that did not fit
}

// add appends an edge of the part with the given tag.
func (b *pageBuilder) add(e edgelist.Edge, tag uint16) {
	if b.omitProps {
		e.Props = nil
	}
	b.page.Edges = append(b.page.Edges, e)
	if len(b.parts) > 1 {
		b.page.NeighborTypes = append(b.page.NeighborTypes, graph.VertexType(tag))
	}

	b.estimated += graph.EdgeOverheadBytes + len(e.Props)
	for _, part := range b.parts {
		if part.Tag == tag && b.needsFetch(part) {
			b.estimated += part.List.MeanPropBytes()
		}
	}
}

func (b *pageBuilder) needsFetch(part edgelist.Part) bool {
	return !b.omitProps && part.List.NeedsFetch()
}

// mayBeFull reports whether the caller should call fetchProps and isFull before it adds another edge. It allows for
// an error in the estimate, because a second fetch may read the same leaves again.
func (b *pageBuilder) mayBeFull() bool {
	return len(b.page.Edges) == b.pageSize || b.bytes+b.estimated*15/16 > graph.MaxPageBytes
}

// isFull reports whether the page has no room for another edge. All edges must be complete.
func (b *pageBuilder) isFull() bool {
	return len(b.page.Edges) == b.pageSize || b.bytes > graph.MaxPageBytes
}

// fetchProps completes all edges, and removes those that turn out not to fit. If it fails, it returns the tag of the
// part that has caused the error.
func (b *pageBuilder) fetchProps() (tag uint16, err error) {
	for _, part := range b.parts {
		if !b.needsFetch(part) {
			continue
		}
		if err := part.List.FetchProps(b.incompleteEdges(part.Tag)); err != nil {
			return part.Tag, err
		}
	}

	b.estimated = 0
	for ; b.complete < len(b.page.Edges) && b.bytes <= graph.MaxPageBytes; b.complete++ {
		b.bytes += graph.EdgeOverheadBytes + len(b.page.Edges[b.complete].Props)
	}

	if b.complete < len(b.page.Edges) {
		b.truncated = true
		b.page.Edges = b.page.Edges[:b.complete]
		if len(b.parts) > 1 {
			b.page.NeighborTypes = b.page.NeighborTypes[:b.complete]
		}
	}
	return 0, nil
}

// incompleteEdges returns the edges of one part that may lack their properties.
func (b *pageBuilder) incompleteEdges(tag uint16) []*edgelist.Edge {
	edges := make([]*edgelist.Edge, 0, len(b.page.Edges)-b.complete)
	for i := b.complete; i < len(b.page.Edges); i++ {
		if len(b.parts) == 1 || b.page.NeighborTypes[i] == graph.VertexType(tag) {
			edges = append(edges, &b.page.Edges[i])
		}
	}
	return edges
}
