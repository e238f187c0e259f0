package store

import (
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// hiddenLists are the lists of hidden edges that a page merges with the visible ones.
type hiddenLists []hiddenList

// A hiddenList has the tag of its visible list, so that an edge keeps its place if a job moves it between two pages.
type hiddenList struct {
	edgelist.Part
	key graph.ListKey
}

// openHidden opens the hidden lists that belong to visible, which openVariants has just opened for key.
func (tx *readTxn) openHidden(key graph.ListKey, visible []edgelist.Part) (hiddenLists, error) {
	v, err := tx.admittedView(key.Vertex)
	if err != nil {
		return nil, err
	}

	schema := tx.reader.meta.Schema()
	def, ok := schema.EdgeTypeByID(key.Type)
	if !ok {
		return nil, errSchemaDiffers
	}

	var lists hiddenLists
	for _, part := range visible {
		if part.Tag != 0 {
			if key, err = schema.VariantList(key, graph.VertexType(part.Tag)); err != nil {
				return nil, errSchemaDiffers
			}
		}

		for _, dir := range hiddenDirections(def, key.Dir) {
			l := hiddenList{Part: part, key: key.WithDir(dir)}
			if l.List, err = v.List(l.key); err != nil {
				return nil, err
			}
			lists = append(lists, l)
		}
	}
	return lists, nil
}

// hiddenDirections returns the directions of the lists to which a job moves the edges of a visible list.
func hiddenDirections(def *graph.EdgeTypeDef, visible graph.Direction) []graph.Direction {
	switch {
	case def.Symmetric: // Forward and inverse edges share a list only while they are visible.
		return []graph.Direction{graph.HiddenOut, graph.HiddenIn}
	case visible == graph.In:
		return []graph.Direction{graph.HiddenIn}
	}
	return []graph.Direction{graph.HiddenOut}
}

func (h hiddenLists) appendParts(parts []edgelist.Part) []edgelist.Part {
	for _, l := range h {
		parts = append(parts, l.Part)
	}
	return parts
}

// find returns nil if list is not hidden.
func (h hiddenLists) find(list *edgelist.List) *hiddenList {
	for i := range h {
		if h[i].List == list {
			return &h[i]
		}
	}
	return nil
}

// decode returns the edge that an entry of list holds, whether that list is hidden or not.
func (h hiddenLists) decode(list *edgelist.List, stored edgelist.Edge) edgelist.Edge {
	if l := h.find(list); l != nil {
		return codec.DecodeEdge(l.key.Dir, stored)
	}
	return stored
}
