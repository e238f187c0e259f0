package undo

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/restore"
)

// A hidden vertex accepts no edges of most types, so an undo cannot recover one without making its edges visible, at
// least for a moment. That needs Options.Unhide.

const unhideRemedy = "add --unhide to recover the data all the same, and then use `liana vertex hide` if it is needed"

// checkHiddenVertices fails if a selected deletion has deleted a hidden vertex.
func (u *Undo) checkHiddenVertices(ctx context.Context) error {
	if u.opts.Unhide || u.incident.Kind != DeletedVertex {
		return nil
	}

	// Vertices of the same slot share the blocks of the backup.
	jobs := slices.SortedStableFunc(slices.Values(u.incident.selected), func(a, b *job) int {
		return cmp.Compare(graph.SlotOf(a.Vertex), graph.SlotOf(b.Vertex))
	})

	var hidden []graph.Vertex
	for _, j := range jobs {
		state, err := u.incident.jobs.stateBefore(ctx, j)
		if err != nil {
			return err
		}
		if state.HidesEdges() {
			hidden = append(hidden, j.Vertex)
		}
	}
	if len(hidden) == 0 {
		return nil
	}

	examples := hidden[:min(len(hidden), maxNamed)]
	names, err := u.nameVertices(ctx, examples)
	if err != nil {
		return err
	}

	var parts []string
	for _, v := range examples {
		parts = append(parts, cli.FormatVertex(names[v]))
	}
	return fmt.Errorf("in %s, the vertex was hidden and would come back visible, such as %s; %s",
		cli.Plural(len(hidden), "selected deletion"), strings.Join(parts, ", "), unhideRemedy)
}

// checkHiddenEdges fails if a dropped vertex type had a hidden edge. A vertex of any other type is still hidden.
func (u *Undo) checkHiddenEdges(ctx context.Context) error {
	schema := u.incident.schema
	types := slices.DeleteFunc(u.droppedEdgeTypes(), func(def *graph.EdgeTypeDef) bool {
		return !schema.VertexTypeDropped(def.From) && !schema.VertexTypeDropped(def.To)
	})
	if u.opts.Unhide || len(types) == 0 {
		return nil
	}

	return u.data.Edges(ctx, types, func(stored restore.Edge) error {
		if !stored.Hidden {
			return nil
		}

		e, err := u.droppedEdge(stored)
		if err != nil {
			return err
		}
		return fmt.Errorf("the edge %s was hidden, but the vertices of a dropped type come back visible; %s",
			cli.FormatEdge(e.named), unhideRemedy)
	})
}
