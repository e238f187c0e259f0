package query

import (
	"context"
	"slices"

	"github.com/lianadb/liana/graph"
)

// Step is one hop of a traversal. It selects the edges to follow from each vertex. If Type allows
// several destination types, the step covers all of them. The traversal does not continue from a
// vertex whose type cannot have such edges.
type Step struct {
	Type   graph.EdgeType
	Dir    graph.Direction
	Order  graph.Order
	Window graph.Window
	Limit  int // maximum edges to follow per vertex; 0 means DefaultStepLimit
	// NeighborType, if not 0, restricts the step to edges that lead to vertices of this type.
	NeighborType graph.VertexType
}

// TraverseQuery requests the vertices that are reachable from Start.
type TraverseQuery struct {
	Start graph.Vertex
	// Steps lists the hops in order. The last one repeats until Depth is reached.
	Steps    []Step
	Depth    int // hops: 1 to MaxDepth, or 0 for len(Steps)
	Limit    int // vertices: 1 to MaxReached, or 0 for DefaultReached
	MaxEdges int // edges read: 1 to MaxTraverseEdges, or 0 for DefaultTraverseEdges
}

// Traversal limits. Memory use is proportional to the number of vertices reached.
const (
	MaxDepth             = 16
	MaxReached           = 100_000
	DefaultReached       = 10_000
	MaxStepLimit         = 100_000
	DefaultStepLimit     = 1_000
	MaxTraverseEdges     = 10_000_000
	DefaultTraverseEdges = 1_000_000
)

const (
	// CheapEdges is the number of edges that a query may read before admission control throttles it.
	CheapEdges = 4096
	// maxEmitted limits the vertices in one call to emit. They fit in a gRPC message even with the
	// longest IDs, and take only milliseconds to encode.
	maxEmitted = 1000
)

// Reached is a vertex found by a traversal, with its minimum depth and its predecessor.
type Reached struct {
	Vertex graph.Vertex
	Depth  int
	From   graph.Vertex
}

// LimitKind identifies the limit that truncated a traversal.
type LimitKind uint8

// A traversal continues after it reaches StepLimit. The other limits end it.
const (
	StepLimit   LimitKind = iota + 1 // edges per vertex
	VertexLimit                      // vertices reached
	EdgeLimit                        // edges read
)

// Truncation reports that a traversal reached a limit at the given depth, so its result may be
// missing vertices.
type Truncation struct {
	By    LimitKind
	Depth int
	// Vertices is the number of vertices whose lists were not read completely.
	Vertices int
}

// TraverseResult summarizes a traversal. If Truncations is empty, no limit cut the traversal short.
// Query is the original query with its defaults filled in.
type TraverseResult struct {
	Query       TraverseQuery
	Truncations []Truncation
	Edges       int // edges read
	Token       *graph.Token
}

// Traverse runs a breadth-first search. It passes each vertex other than the start to emit once, in
// order of depth and at most 1,000 at a time. It stops if ctx ends or emit returns an error.
func Traverse(
	ctx context.Context, meta *graph.Metadata, lister Lister, ro graph.ReadOptions, q TraverseQuery,
	emit func([]Reached) error,
) (TraverseResult, error) {
	schema := meta.Schema()
	if err := normalizeTraverseQuery(schema, &q); err != nil {
		return TraverseResult{}, err
	}

	w := traversal{
		lister:   lister,
		ro:       ro,
		q:        q,
		emit:     emit,
		schema:   schema,
		seen:     map[graph.Vertex]struct{}{q.Start: {}},
		frontier: []graph.Vertex{q.Start},
	}

	for depth := 1; depth <= q.Depth && len(w.frontier) > 0 && !w.stopped; depth++ {
		if err := w.hop(ctx, depth); err != nil {
			return TraverseResult{}, err
		}
	}

	token := graph.MergeTokens(w.tokens...)
	return TraverseResult{Query: q, Truncations: w.truncations, Edges: w.edges, Token: token}, nil
}

// traversal is the state of a running TraverseQuery.
type traversal struct {
	lister Lister
	ro     graph.ReadOptions
	q      TraverseQuery
	emit   func([]Reached) error
	schema *graph.Schema

	seen     map[graph.Vertex]struct{} // the start and all emitted vertices
	frontier []graph.Vertex            // vertices reached by the last hop

	truncations []Truncation
	edges       int
	reached     int
	tokens      []*graph.Token
	stopped     bool
}

// listCursor is the read position in the list of one frontier vertex.
type listCursor struct {
	operand
	from      *listEntry
	remaining int // edges left under the step's limit
}

// openCursors returns a cursor for each vertex of the frontier to which the step applies.
func (t *traversal) openCursors(step *Step) []listCursor {
	def, _ := t.schema.EdgeTypeByID(step.Type)
	queue := make([]listCursor, 0, len(t.frontier))
	var types []graph.VertexType // the same for all cursors
	for _, v := range t.frontier {
		variants := def.Select(v.Type, step.Dir, step.NeighborType)
		if len(variants) == 0 {
			continue
		}

		if types == nil {
			types = graph.NeighborTypes(variants, step.Dir)
		}
		list := graph.ListKey{Vertex: v, Type: variants[0].ID, Dir: step.Dir}
		queue = append(queue, listCursor{
			operand:   operand{list: list, window: step.Window, types: types},
			remaining: step.Limit,
		})
	}

	return queue
}

// hop advances the breadth-first search by one level. It reads the edge lists of the frontier
// vertices round-robin, so that one long list cannot use up the traversal's limits by itself.
func (t *traversal) hop(ctx context.Context, depth int) error {
	step := t.q.Steps[min(depth, len(t.q.Steps))-1]
	queue := t.openCursors(&step)
	t.frontier = nil
	for len(queue) > 0 && !t.stopped {
		if t.reached == t.q.Limit { // Report truncation without reading on to see if more vertices exist.
			t.stop(VertexLimit, depth, len(queue))
			break
		}

		reads := t.planRound(step.Order, queue)
		if len(reads) == 0 {
			t.stop(EdgeLimit, depth, len(queue))
			break
		}

		runs := make([]graph.ListRun, len(reads))
		token, err := t.lister.ReadLists(ctx, t.ro, reads, runs)
		if err != nil {
			return err
		}

		if t.tokens = append(t.tokens, token); len(t.tokens) > graph.MaxTokenSlots {
			token = graph.MergeTokens(t.tokens...)
			t.tokens = append(t.tokens[:0], token)
		}

		requested := queue[:len(reads)]
		if queue, err = t.processRound(ctx, depth, requested, runs, queue[len(reads):]); err != nil {
			return err
		}
	}

	return nil
}

// A traversal reads many edge lists in one request, called a round. The round's edge limit is
// divided among the lists, and each list gets between minRunEdges and maxRunEdges. Most lists are
// short, so one round per hop is usually enough.
const (
	minRoundEdges = 256 // edges per round when the vertex limit is nearly reached
	minRunEdges   = 16
	maxRunEdges   = 4096
)

// planRound builds the next batch of list reads from the cursors at the front of queue. It returns one read for
// each cursor that fits in the batch.
func (t *traversal) planRound(order graph.Order, queue []listCursor) (reads []graph.ListRead) {
	// Read up to four edges for each vertex that the result still has room for, because some edges
	// lead to vertices that were already visited.
	budget := min(graph.MaxRunEdges, t.q.MaxEdges-t.edges, max(minRoundEdges, 4*(t.q.Limit-t.reached)))
	if t.edges < CheapEdges { // The traversal may not be throttled yet, so this round must be cheap.
		budget = min(budget, max(CheapEdges, minRunEdges*len(queue)))
	}
	perList := min(maxRunEdges, max(minRunEdges, budget/len(queue)))
	for len(reads) < min(len(queue), graph.MaxBatch) && budget > 0 {
		s := &queue[len(reads)]
		run := min(perList, s.remaining, budget)
		reads = append(reads, s.read(order, s.from, run))
		budget -= run
	}
	return reads
}

// processRound handles the results of one batch of list reads. It emits the newly reached vertices
// and requeues the cursors that have more edges to read.
func (t *traversal) processRound(
	ctx context.Context, depth int, requested []listCursor, runs []graph.ListRun, queue []listCursor,
) ([]listCursor, error) {
	var batch []Reached
	for i := range requested {
		s := requested[i]
		run := &runs[i]
		if !run.Done {
			queue = append(queue, s)
			continue
		}

		t.edges += len(run.Neighbors)
		for j := range run.Neighbors {
			x := entryAt(run, s.types, j).neighbor
			if _, ok := t.seen[x]; ok {
				continue
			}
			if t.reached == t.q.Limit {
				t.stop(VertexLimit, depth, len(requested)-i+len(queue))
				return nil, t.emitAll(ctx, batch)
			}

			t.seen[x] = struct{}{}
			t.frontier = append(t.frontier, x)
			t.reached++
			batch = append(batch, Reached{Vertex: x, Depth: depth, From: s.list.Vertex})
		}

		if !run.More {
			continue
		}
		s.remaining -= len(run.Neighbors)
		if s.remaining == 0 {
			t.recordTruncation(StepLimit, depth, 1)
			continue
		}

		if n := len(run.Neighbors); n > 0 {
			last := entryAt(run, s.types, n-1)
			s.from = &last
		}
		queue = append(queue, s)
	}

	return queue, t.emitAll(ctx, batch)
}

func (t *traversal) emitAll(ctx context.Context, batch []Reached) error {
	for part := range slices.Chunk(batch, maxEmitted) {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := t.emit(part); err != nil {
			return err
		}
	}
	return nil
}

func (t *traversal) recordTruncation(by LimitKind, depth, vertices int) {
	if n := len(t.truncations); n > 0 && t.truncations[n-1].By == by && t.truncations[n-1].Depth == depth {
		t.truncations[n-1].Vertices += vertices
		return
	}
	t.truncations = append(t.truncations, Truncation{By: by, Depth: depth, Vertices: vertices})
}

func (t *traversal) stop(by LimitKind, depth, vertices int) {
	t.recordTruncation(by, depth, vertices)
	t.stopped = true
}
