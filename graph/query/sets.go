package query

import (
	"cmp"
	"context"

	"github.com/lianadb/liana/graph"
)

// SetOp is a set operation on two edge lists. It treats each list as the set of vertices (neighbors)
// that its edges lead to.
type SetOp uint8

// Set operations.
const (
	Intersect  SetOp = iota + 1 // neighbors in both lists
	Difference                  // neighbors in A but not in B
	Union                       // neighbors in either list
)

// SetSide is an operand of a set operation. It is the set of vertices that the edges of List lead
// to, counting only the edges in Window.
type SetSide struct {
	List   graph.ListKey
	Window graph.Window
	// NeighborType restricts List to the edges that lead to vertices of this type. Zero selects all types.
	NeighborType graph.VertexType
}

// SetQuery requests one page of the result of applying Op to A and B. The two lists must lead to at
// least one common vertex type.
type SetQuery struct {
	Op        SetOp
	A, B      SetSide
	PageSize  int // 1 to graph.MaxPageSize, or 0 for graph.DefaultPageSize
	PageToken string
	// MaxEdges limits the edges read for one page: 1 to MaxSetEdges, or 0 for DefaultSetEdges. A
	// page that reaches the limit can be short or empty and still have a next page.
	MaxEdges int
	// CountOnly requests the number of members instead of the members. Such a page ignores PageSize, and
	// ends only at MaxEdges. A union does not support it.
	CountOnly bool
}

// Limits of set queries.
const (
	MaxSetEdges     = 1_000_000
	DefaultSetEdges = 100_000
)

// SetMember is a vertex in the result of a set operation. InA and InB report which lists contain
// the vertex. TimeA and TimeB are the timestamps of its edges in those lists.
type SetMember struct {
	Type         graph.VertexType
	ID           uint64
	InA, InB     bool
	TimeA, TimeB int64
}

// SetPage is one page of the result of a set operation. Next is empty on the last page.
//
// An intersection or difference is ordered newest first by the edge times in A, and a union by ascending
// vertex ID. A vertex that keeps its place in that order throughout pagination is returned exactly once.
type SetPage struct {
	Members []SetMember
	Count   int // set instead of Members if the query has CountOnly
	Next    string
	Token   *graph.Token
}

// Combine returns one page of the intersection, difference or union of two lists.
func Combine(
	ctx context.Context, meta *graph.Metadata, lister Lister, ro graph.ReadOptions, q SetQuery,
) (SetPage, error) {
	schema := meta.Schema()
	a, b, err := normalizeSetQuery(schema, &q)
	if err != nil {
		return SetPage{}, err
	}
	from, err := parseSetCursor(meta.PageKey(), &q)
	if err != nil {
		return SetPage{}, err
	}

	c := pageBuilder{
		operandReader: operandReader{schema: schema, lister: lister, ro: ro},
		meta:          meta,
		q:             q,
		a:             a,
		b:             b,
		budget:        q.MaxEdges,
	}

	if from != nil {
		c.firstToken = from.Token
		c.from = &listEntry{neighbor: graph.Vertex{Type: from.NeighborType, ID: from.ID}, time: from.Time}
		// Later pages must be at least as fresh as the first.
		c.ro.Token = graph.MergeTokens(ro.Token, from.Token)
		c.tokens = append(c.tokens, c.ro.Token)
	}

	var more bool
	switch q.Op {
	case Intersect:
		more, err = c.intersect(ctx)
	case Difference:
		more, err = c.subtract(ctx)
	case Union:
		more, err = c.merge(ctx)
	}
	if err != nil {
		return SetPage{}, err
	}

	return c.finish(more), nil
}

// pageBuilder computes one SetPage.
type pageBuilder struct {
	operandReader
	meta       *graph.Metadata
	a, b       operand
	q          SetQuery
	from       *listEntry   // last edge processed in A; a union sets only the neighbor
	budget     int          // number of edges that may still be read
	firstToken *graph.Token // consistency token of the first page; nil while building that page
	page       SetPage
}

// finish sets the consistency token and page token and returns the page.
func (p *pageBuilder) finish(more bool) SetPage {
	p.page.Token = graph.MergeTokens(p.tokens...)
	if more {
		first := cmp.Or(p.firstToken, p.page.Token)
		next := graph.PageCursor{
			Time:         p.from.time,
			ID:           p.from.neighbor.ID,
			NeighborType: p.from.neighbor.Type,
			Token:        first,
		}
		p.page.Next = encodeSetCursor(p.meta.PageKey(), &p.q, next)
	}
	return p.page
}

func (p *pageBuilder) isFull() bool { return len(p.page.Members) == p.q.PageSize }

// lengths returns the numbers of edges in A and B.
func (p *pageBuilder) lengths(ctx context.Context) ([]uint64, error) {
	if p.a.window == p.b.window {
		return p.count(ctx, p.a, p.b)
	}

	a, err := p.count(ctx, p.a)
	if err != nil {
		return nil, err
	}
	b, err := p.count(ctx, p.b)
	return append(a, b...), err
}

// maxEdgesB returns how many edges scanB reads. They must fit in one read, and leave one edge of the budget so that
// the page advances even if B has grown.
func (p *pageBuilder) maxEdgesB() int { return min(p.budget-1, graph.MaxRunEdges) }

// isShortB reports whether B is shorter than A, and whether scanB can read all of it.
func (p *pageBuilder) isShortB(lengths []uint64) bool {
	return lengths[1] < min(lengths[0], uint64(p.maxEdgesB()))
}

// scanB reads B from its start, and reports whether it has more edges than the page may read.
func (p *pageBuilder) scanB(ctx context.Context) (edges []listEntry, truncated bool, err error) {
	edges, truncated, err = p.scan(ctx, &p.b, nil, p.maxEdgesB())
	p.budget -= len(edges)
	return edges, truncated, err
}

// intersect computes a page of an intersection, and reports whether more members may follow.
func (p *pageBuilder) intersect(ctx context.Context) (more bool, err error) {
	lengths, err := p.lengths(ctx)
	if err != nil {
		return false, err
	}

	if !p.isShortB(lengths) {
		return p.probe(ctx, p.budget)
	}

	// Each page would read all of B, whereas a scan of A stops when the page is full. If B is long, the page first
	// scans as many edges of A. It thus reads at most twice as many edges as the cheaper way would. A count
	// never fills its page.
	lengthB := int(lengths[1])
	if trial := min(lengthB, p.budget-1-lengthB); lengthB > firstProbeEdges && trial > 0 && !p.q.CountOnly {
		if more, err := p.probe(ctx, trial); err != nil || !more || p.isFull() {
			return more, err
		}
	}

	edgesB, truncated, err := p.scanB(ctx)
	if err != nil {
		return false, err
	}
	if truncated { // B has grown since it was counted, and its unread edges may match the newest edges of A.
		return p.probe(ctx, p.budget)
	}

	found, err := p.find(ctx, edgesB, p.b.types, p.a)
	if err != nil {
		return false, err
	}
	return p.addMembers(newestFirst(found[0], p.from), timesOf(edgesB)), nil
}

// A scan of A first reads a few edges for each member that it needs, and then more with each request. Its work thus
// follows the part of A that has the members.
const (
	probeEdgesPerMember = 4
	probeGrowth         = 8
	firstProbeEdges     = 1000 // the most edges in the first request, unless the scan counts
	laterProbeEdges     = 8000 // the most edges in any request
)

// firstProbe returns the number of edges in the first request of a scan that looks for the given number of members.
// A scan that counts needs all of them.
func firstProbe(members int, counts bool) int {
	if counts {
		return laterProbeEdges
	}
	return min(probeEdgesPerMember*(members+1), firstProbeEdges)
}

// nextProbe returns the number of edges in the request that follows one for n edges.
func nextProbe(n int) int { return min(probeGrowth*n, laterProbeEdges) }

// probe scans A and checks whether each of its vertices is also in B. It stops when the page is full or it has
// read limit edges, and reports whether A has more edges.
func (p *pageBuilder) probe(ctx context.Context, limit int) (more bool, err error) {
	for n := firstProbe(p.q.PageSize, p.q.CountOnly); ; n = nextProbe(n) {
		edges, more, err := p.scan(ctx, &p.a, p.from, min(n, limit))
		if err != nil {
			return false, err
		}
		p.budget -= len(edges)
		limit -= len(edges)

		found, err := p.find(ctx, edges, p.a.types, p.b)
		if err != nil {
			return false, err
		}

		if p.addMembers(edges, found[0]) {
			return true, nil
		}
		if !more || limit == 0 {
			return more, nil
		}
	}
}

// addMembers advances over edges of A, and adds those that the operation selects. inB has the times of their
// vertices in B. addMembers reports whether it has stopped at a member for which the page has no room.
func (p *pageBuilder) addMembers(edges []listEntry, inB map[graph.Vertex]int64) (more bool) {
	for i, e := range edges {
		if t, ok := inB[e.neighbor]; ok == (p.q.Op == Intersect) {
			switch {
			case p.q.CountOnly:
				p.page.Count++
			case p.isFull():
				return true
			default:
				p.page.Members = append(p.page.Members, newMember(e, t, ok))
			}
		}
		p.from = &edges[i]
	}
	return false
}

// newMember builds the SetMember for edge e of list A. If inB is true, list B also contains the vertex, with
// the edge time timeB.
func newMember(e listEntry, timeB int64, inB bool) SetMember {
	return SetMember{Type: e.neighbor.Type, ID: e.neighbor.ID, InA: true, TimeA: e.time, InB: inB, TimeB: timeB}
}

// merge computes a page of a union by merging both lists in ID order.
func (p *pageBuilder) merge(ctx context.Context) (more bool, err error) {
	n := p.q.PageSize + 1
	p.budget = max(p.budget, 2) // Reading one edge of each list guarantees progress.
	half := min(n, p.budget/2)
	reads := [...]graph.ListRead{p.a.read(graph.IDAscending, p.from, half), p.b.read(graph.IDAscending, p.from, half)}
	var runs [2]graph.ListRun

	for first := 0; first < len(runs); {
		token, err := p.lister.ReadLists(ctx, p.ro, reads[first:], runs[first:])
		if err != nil {
			return false, err
		}
		p.tokens = append(p.tokens, token)
		for first < len(runs) && runs[first].Done {
			first++
		}
	}

	a, b := p.a.appendEdges(nil, &runs[0]), p.b.appendEdges(nil, &runs[1])
	for i, j := 0, 0; ; {
		endA := i == len(a)
		endB := j == len(b)
		// Stop if a list has more edges but its fetched edges are used up. Its next ID is unknown, so
		// the merge cannot continue in order.
		mustFetchA := endA && runs[0].More
		mustFetchB := endB && runs[1].More
		if mustFetchA || mustFetchB {
			return true, nil
		}

		aIsSmaller := !endA && !endB && compareNeighbors(a[i].neighbor, b[j].neighbor) < 0
		switch {
		case endA && endB:
			return false, nil
		case p.isFull():
			return true, nil
		case endB || aIsSmaller:
			p.add(newMember(a[i], 0, false))
			i++
		case endA || a[i].neighbor != b[j].neighbor:
			p.add(SetMember{Type: b[j].neighbor.Type, ID: b[j].neighbor.ID, InB: true, TimeB: b[j].time})
			j++
		default:
			p.add(newMember(a[i], b[j].time, true))
			i, j = i+1, j+1
		}
	}
}

func (p *pageBuilder) add(m SetMember) {
	p.page.Members = append(p.page.Members, m)
	p.from = &listEntry{neighbor: graph.Vertex{Type: m.Type, ID: m.ID}}
}
