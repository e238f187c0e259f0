package query

import (
	"cmp"
	"context"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// listEntry identifies an edge within a list by its time and the vertex that it leads to. It
// includes the vertex type, because one list may lead to vertices of several types.
type listEntry struct {
	neighbor graph.Vertex
	time     int64
}

// entryAt returns the position of the ith edge in run. types must be the NeighborTypes of the read
// that produced run.
func entryAt(run *graph.ListRun, types []graph.VertexType, i int) listEntry {
	t := types[0]
	if len(types) > 1 {
		t = run.NeighborTypes[i]
	}
	return listEntry{neighbor: graph.Vertex{Type: t, ID: run.Neighbors[i]}, time: run.Times[i]}
}

// compareNeighbors orders vertices by ID and then by type, as graph.IDAscending specifies.
func compareNeighbors(a, b graph.Vertex) int {
	return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Type, b.Type))
}

// compareNewestFirst orders the edges of a list as graph.NewestFirst does.
func compareNewestFirst(a, b listEntry) int {
	return cmp.Or(cmp.Compare(b.time, a.time), compareNeighbors(b.neighbor, a.neighbor))
}

// newestFirst returns the edges in a result of find, newest first. If from is not nil, it returns only those that
// follow that position.
func newestFirst(found map[graph.Vertex]int64, from *listEntry) []listEntry {
	var edges []listEntry
	for neighbor, time := range found { // any order: the edges are sorted below
		if e := (listEntry{neighbor, time}); from == nil || compareNewestFirst(*from, e) < 0 {
			edges = append(edges, e)
		}
	}

	slices.SortFunc(edges, compareNewestFirst)
	return edges
}

// timesOf returns edges in the form of a result of find.
func timesOf(edges []listEntry) map[graph.Vertex]int64 {
	times := make(map[graph.Vertex]int64, len(edges))
	for _, e := range edges {
		times[e.neighbor] = e.time
	}
	return times
}

// operand is a validated edge list that a query reads. It is restricted to the edges that are in a
// time window and lead to certain vertex types.
type operand struct {
	list   graph.ListKey
	window graph.Window
	types  []graph.VertexType // the neighbor types of the variants
}

// read builds a request for up to limit edges that follow the given position. If from is nil, the
// request starts at the beginning of the list.
func (o *operand) read(order graph.Order, from *listEntry, limit int) graph.ListRead {
	r := graph.ListRead{List: o.list, NeighborTypes: o.types, Order: order, Window: o.window, Limit: limit}
	if from != nil {
		r.From = &edgelist.Key{Time: from.time, ID: from.neighbor.ID}
		r.FromType = from.neighbor.Type
	}
	return r
}

func (o *operand) appendEdges(edges []listEntry, run *graph.ListRun) []listEntry {
	edges = slices.Grow(edges, len(run.Neighbors))
	for i := range run.Neighbors {
		edges = append(edges, entryAt(run, o.types, i))
	}
	return edges
}

// sharedTypes returns the vertex types in o.types that at least one of the other operands also has.
func (o *operand) sharedTypes(others ...operand) []graph.VertexType {
	return slices.DeleteFunc(slices.Clone(o.types), func(t graph.VertexType) bool {
		return !slices.ContainsFunc(others, func(other operand) bool { return slices.Contains(other.types, t) })
	})
}

// operandReader reads the edge lists of a query and collects the consistency tokens that the reads return.
type operandReader struct {
	schema *graph.Schema
	lister Lister
	ro     graph.ReadOptions
	tokens []*graph.Token
}

// variant returns the key of the stored list that holds o's edges to vertices of type t. t must be
// in o.types.
func (r *operandReader) variant(o *operand, t graph.VertexType) graph.ListKey {
	l, _ := r.schema.VariantList(o.list, t) // The operand was validated with this schema.
	return l
}

// count returns the number of edges in each operand. All operands must have the same time window.
func (r *operandReader) count(ctx context.Context, operands ...operand) ([]uint64, error) {
	var lookups []graph.Lookup
	var owners []int
	for i := range operands {
		for _, t := range operands[i].types {
			q := graph.Lookup{Kind: graph.LookupCount, List: r.variant(&operands[i], t)}
			lookups = append(lookups, q)
			owners = append(owners, i)
		}
	}

	sums := make([]uint64, len(operands))
	for chunk := range slices.Chunk(lookups, graph.MaxBatch) {
		counts := make([]graph.LookupResult, len(chunk))
		token, err := r.lister.Lookup(ctx, r.ro, chunk, operands[0].window, counts)
		if err != nil {
			return nil, err
		}

		for i, n := range counts {
			sums[owners[i]] += uint64(n.Value)
		}
		r.tokens = append(r.tokens, token)
		owners = owners[len(chunk):]
	}

	return sums, nil
}

// scan returns up to limit edges of o that follow the given position, newest first. It also reports
// whether more edges remain.
func (r *operandReader) scan(ctx context.Context, o *operand, from *listEntry, limit int) ([]listEntry, bool, error) {
	var runs [1]graph.ListRun
	token, err := r.lister.ReadLists(ctx, r.ro, []graph.ListRead{o.read(graph.NewestFirst, from, limit)}, runs[:])
	if err != nil {
		return nil, false, err
	}
	r.tokens = append(r.tokens, token)
	return o.appendEdges(nil, &runs[0]), runs[0].More, nil
}

// find searches each operand for the vertices that edges lead to. types lists the types of those vertices.
// The result has one map per operand, from each vertex found to the time of its edge in that operand.
func (r *operandReader) find(
	ctx context.Context, edges []listEntry, types []graph.VertexType, operands ...operand,
) ([]map[graph.Vertex]int64, error) {
	times := make([]map[graph.Vertex]int64, len(operands))
	for _, t := range types {
		var lists []graph.ListKey
		var owners []int
		for i := range operands {
			if slices.Contains(operands[i].types, t) {
				lists = append(lists, r.variant(&operands[i], t))
				owners = append(owners, i)
			}
		}
		if len(lists) == 0 {
			continue
		}

		for ids := range slices.Chunk(sortedIDs(edges, t), min(graph.MaxRunEdges, graph.MaxSearches/len(lists))) {
			found := make([]graph.FoundNeighbors, len(lists))
			token, err := r.lister.FindNeighbors(ctx, r.ro, lists, ids, found)
			if err != nil {
				return nil, err
			}
			r.tokens = append(r.tokens, token)

			for j, i := range owners {
				if times[i] == nil {
					times[i] = make(map[graph.Vertex]int64, len(found[j].Indexes))
				}
				for k, at := range found[j].Indexes {
					if time := found[j].Times[k]; inWindow(operands[i].window, time) {
						times[i][graph.Vertex{Type: t, ID: ids[at]}] = time
					}
				}
			}
		}
	}

	return times, nil
}

// sortedIDs returns the IDs of the vertices of type t that edges lead to, in ascending order and
// without duplicates.
func sortedIDs(edges []listEntry, t graph.VertexType) []uint64 {
	ids := make([]uint64, 0, len(edges))
	for _, e := range edges {
		if e.neighbor.Type == t {
			ids = append(ids, e.neighbor.ID)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

func inWindow(w graph.Window, t int64) bool {
	return t >= w.Since && (t < w.Until || w.Until == graph.AllTime().Until)
}
