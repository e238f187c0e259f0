package query

import (
	"context"
	"errors"
	"fmt"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// Step is one hop of a traversal: which edges it follows from each vertex.
type Step struct {
	Type   graph.EdgeType
	Dir    graph.Direction
	Order  graph.Order
	Window graph.Window
	Limit  int // edges of one vertex, the first in Order; 0: DefaultStepLimit
}

// TraverseQuery asks for the vertices that can be reached from Start.
type TraverseQuery struct {
	Start graph.Vertex
	// Steps are the hops, one after the other; the last is repeated up to Depth.
	Steps    []Step
	Depth    int // hops, 1 to MaxDepth; 0: one for each step
	Limit    int // vertices, 1 to MaxReached; 0: DefaultReached
	MaxEdges int // edges read, 1 to MaxTraverseEdges; 0: DefaultTraverseEdges
}

// Limits of a traversal. What it holds in memory is bounded by the vertices it reaches.
const (
	MaxDepth             = 16
	MaxReached           = 100_000
	DefaultReached       = 10_000
	MaxStepLimit         = 100_000
	DefaultStepLimit     = 1_000
	MaxTraverseEdges     = 10_000_000
	DefaultTraverseEdges = 1_000_000
)

// Reached is a vertex that a traversal reached, at its least depth, and a vertex one step
// before it.
type Reached struct {
	Vertex graph.Vertex
	Depth  int
	From   graph.Vertex
}

// LimitKind says which limit cut a traversal.
type LimitKind uint8

// The limits. After StepLimit the traversal goes on, after the others it ends.
const (
	StepLimit   LimitKind = iota + 1 // edges of one vertex
	VertexLimit                      // vertices
	EdgeLimit                        // edges read
)

// Truncation says that a limit kept vertices of a depth out.
type Truncation struct {
	By    LimitKind
	Depth int
	// Vertices are those whose lists were not read to their end.
	Vertices int
}

// TraverseResult is what became of a traversal: nothing was cut where Cuts is empty. Query
// has the limits that were in force.
type TraverseResult struct {
	Query       TraverseQuery
	Truncations []Truncation
	Edges       int // edges read
	Token       string
}

func Traverse(ctx context.Context, meta *graph.Metadata, lister Lister, ro graph.ReadOptions, q TraverseQuery, emit func([]Reached) error) (TraverseResult, error) {
	schema := meta.Schema()
	if err := normalizeTraverseQuery(schema, &q); err != nil {
		return TraverseResult{}, err
	}
	w := traversal{
		lister: lister, timeline: meta.Timeline(), ro: ro, q: q, emit: emit, schema: schema,
		seen: map[graph.Vertex]struct{}{q.Start: {}}, frontier: []uint64{q.Start.ID}, frontierType: q.Start.Type,
	}
	for depth := 1; depth <= q.Depth && len(w.frontier) > 0 && !w.stopped; depth++ {
		if err := w.hop(ctx, depth); err != nil {
			return TraverseResult{}, err
		}
	}
	token, err := graph.MergeTokens(meta.Timeline(), w.tokens)
	return TraverseResult{Query: q, Truncations: w.truncations, Edges: w.edges, Token: token}, err
}

func normalizeTraverseQuery(s *graph.Schema, q *TraverseQuery) error {
	if len(q.Steps) == 0 || len(q.Steps) > MaxDepth {
		return graph.Invalidf("steps", fmt.Sprintf("1 to %d", MaxDepth), "%d steps", len(q.Steps))
	}
	if err := normalizeLimit("depth", &q.Depth, len(q.Steps), MaxDepth); err != nil {
		return err
	}
	if q.Depth < len(q.Steps) {
		return graph.Invalidf("depth", "at least the number of steps", "%d, and %d steps", q.Depth, len(q.Steps))
	}
	if err := normalizeLimit("limit", &q.Limit, DefaultReached, MaxReached); err != nil {
		return err
	}
	if err := normalizeLimit("max_edges", &q.MaxEdges, DefaultTraverseEdges, MaxTraverseEdges); err != nil {
		return err
	}
	at := q.Start
	for i := range q.Depth {
		st := &q.Steps[min(i, len(q.Steps)-1)]
		if _, err := s.Resolve(graph.ListKey{Vertex: at, Type: st.Type, Dir: st.Dir}); err != nil {
			return stepError(i, len(q.Steps), err)
		}
		if err := normalizeLimit("limit", &st.Limit, DefaultStepLimit, MaxStepLimit); err != nil {
			return stepError(i, len(q.Steps), err)
		}
		if err := graph.ValidateOrder(st.Order, st.Window); err != nil {
			return stepError(i, len(q.Steps), err)
		}
		at.Type = PeerTypeOf(s, st.Type, st.Dir)
	}
	return nil
}

// normalizeLimit checks a number that is 0 where the default is meant.
func normalizeLimit(field string, n *int, defaultValue, upperBound int) error {
	if *n < 0 || *n > upperBound {
		return graph.Invalidf(field, fmt.Sprintf("1 to %d, or 0 for %d", upperBound, defaultValue), "%d", *n)
	}
	if *n == 0 {
		*n = defaultValue
	}
	return nil
}

// stepError names the step that a mistake is in.
func stepError(i, steps int, err error) error {
	var invalid *graph.InvalidError
	if !errors.As(err, &invalid) {
		return err
	}
	switch {
	case invalid.Field == "vertex.id":
		return &graph.InvalidError{Field: "start.id", Limit: invalid.Limit, Msg: invalid.Msg}
	case i == 0 && invalid.Field == "vertex.type":
		return &graph.InvalidError{Field: "start.type", Limit: invalid.Limit, Msg: invalid.Msg}
	case invalid.Field == "vertex.type":
		return &graph.InvalidError{Field: fmt.Sprintf("steps[%d].type", min(i, steps-1)), Limit: invalid.Limit, Msg: fmt.Sprintf("hop %d: %s", i+1, invalid.Msg)}
	}
	return &graph.InvalidError{Field: fmt.Sprintf("steps[%d].%s", min(i, steps-1), invalid.Field), Limit: invalid.Limit, Msg: invalid.Msg}
}

// PeerTypeOf is the type of the vertices at the other end of lists.
func PeerTypeOf(s *graph.Schema, t graph.EdgeType, d graph.Direction) graph.VertexType {
	def, _ := s.EdgeTypeByID(t)
	if d == graph.In {
		return def.From
	}
	return def.To
}

// traversal is a traversal under way.
type traversal struct {
	lister   Lister
	timeline uint64
	ro       graph.ReadOptions
	q        TraverseQuery
	emit     func([]Reached) error
	schema   *graph.Schema

	seen         map[graph.Vertex]struct{} // the start, and what was told
	frontier     []uint64                  // what the last hop reached, all of type at
	frontierType graph.VertexType

	truncations []Truncation
	edges       int
	reached     int
	tokens      []string
	stopped     bool
}

// listCursor is a list that a hop reads, from its place on.
type listCursor struct {
	id        uint64
	from      *edgelist.Key
	remaining int // edges that the step allows yet
}

// hop goes one step from all ends. Lists are read in rounds: first the beginning of each,
// so that a total limit is not used up by the first of them.
func (w *traversal) hop(ctx context.Context, depth int) error {
	step := w.q.Steps[min(depth, len(w.q.Steps))-1]
	from := w.frontierType
	w.frontierType = PeerTypeOf(w.schema, step.Type, step.Dir)
	queue := make([]listCursor, len(w.frontier))
	for i, id := range w.frontier {
		queue[i] = listCursor{id: id, remaining: step.Limit}
	}
	w.frontier = nil
	for len(queue) > 0 && !w.stopped {
		if w.reached == w.q.Limit { // whether there are more would be known by reading them
			w.stop(VertexLimit, depth, len(queue))
			break
		}
		n, reads := w.planRound(step, from, queue)
		if n == 0 {
			w.stop(EdgeLimit, depth, len(queue))
			break
		}
		runs := make([]graph.ListRun, n)
		token, err := w.lister.ReadLists(ctx, w.ro, reads, runs)
		if err != nil {
			return err
		}
		if w.tokens = append(w.tokens, token); len(w.tokens) > graph.MaxTokenSlots {
			if token, err = graph.MergeTokens(w.timeline, w.tokens); err != nil {
				return err
			}
			w.tokens = append(w.tokens[:0], token)
		}
		requested := queue[:n]
		queue = queue[n:]
		if queue, err = w.processRound(depth, from, requested, runs, queue); err != nil {
			return err
		}
	}
	return nil
}

// Edges that are read at once. The lists of a hop share what a round may read, between minRunEdges
// and maxRunEdges each: most lists are short, and so one round is enough for them.
const (
	MinRoundEdges = 256 // however few vertices are wanted yet
	minRunEdges   = 16
	maxRunEdges   = 4096
)

// planRound makes a round of reads for the first strands of a queue.
func (w *traversal) planRound(step Step, from graph.VertexType, queue []listCursor) (n int, reads []graph.ListRead) {
	// A round reads no more than the limits let it use: of edges read at once some may lead
	// to what was seen already.
	budget := min(graph.MaxRunEdges, w.q.MaxEdges-w.edges, max(MinRoundEdges, 4*(w.q.Limit-w.reached)))
	perList := min(maxRunEdges, max(minRunEdges, budget/len(queue)))
	for n < len(queue) && n < graph.MaxBatch && budget > 0 {
		s := &queue[n]
		run := min(perList, s.remaining, budget)
		reads = append(reads, graph.ListRead{
			List:  graph.ListKey{Vertex: graph.Vertex{Type: from, ID: s.id}, Type: step.Type, Dir: step.Dir},
			Order: step.Order, Window: step.Window, From: s.from, Limit: run,
		})
		budget -= run
		n++
	}
	return n, reads
}

// processRound takes what a round has read, tells what is new in it, and returns the queue with
// the strands that are to be read on.
func (w *traversal) processRound(depth int, from graph.VertexType, requested []listCursor, runs []graph.ListRun, queue []listCursor) ([]listCursor, error) {
	var batch []Reached
	for i := range requested {
		s, run := requested[i], &runs[i]
		if !run.Done {
			queue = append(queue, s)
			continue
		}
		w.edges += len(run.Peers)
		for _, peer := range run.Peers {
			x := graph.Vertex{Type: w.frontierType, ID: peer}
			if _, ok := w.seen[x]; ok {
				continue
			}
			if w.reached == w.q.Limit {
				w.stop(VertexLimit, depth, len(requested)-i+len(queue))
				return nil, w.emitIfAny(batch)
			}
			w.seen[x] = struct{}{}
			w.frontier = append(w.frontier, peer)
			w.reached++
			batch = append(batch, Reached{Vertex: x, Depth: depth, From: graph.Vertex{Type: from, ID: s.id}})
		}
		if !run.More {
			continue
		}
		if s.remaining -= len(run.Peers); s.remaining == 0 {
			w.recordTruncation(StepLimit, depth, 1)
			continue
		}
		if n := len(run.Peers); n > 0 {
			s.from = &edgelist.Key{Time: run.Times[n-1], ID: run.Peers[n-1]}
		}
		queue = append(queue, s)
	}
	return queue, w.emitIfAny(batch)
}

func (w *traversal) emitIfAny(batch []Reached) error {
	if len(batch) == 0 {
		return nil
	}
	return w.emit(batch)
}

func (w *traversal) recordTruncation(by LimitKind, depth, vertices int) {
	if n := len(w.truncations); n > 0 && w.truncations[n-1].By == by && w.truncations[n-1].Depth == depth {
		w.truncations[n-1].Vertices += vertices
		return
	}
	w.truncations = append(w.truncations, Truncation{By: by, Depth: depth, Vertices: vertices})
}

func (w *traversal) stop(by LimitKind, depth, vertices int) {
	w.recordTruncation(by, depth, vertices)
	w.stopped = true
}
