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
// An intersection is ordered by edge time, newest first. It uses the times in whichever list was
// shorter when the first page was read; ByB is true if that was list B. A difference is ordered
// newest first by the edge times in A, and a union by ascending vertex ID. A vertex that stays in
// the set throughout pagination is returned exactly once.
type SetPage struct {
	Members []SetMember
	ByB     bool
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
		c.page.ByB = from.ByB
		c.from = &listEntry{neighbor: graph.Vertex{Type: from.Type, ID: from.ID}, time: from.Time}
		// Later pages must be at least as fresh as the first.
		c.ro.Token = graph.MergeTokens(ro.Token, from.Token)
		c.addToken(c.ro.Token)
	} else if q.Op == Intersect {
		if c.page.ByB, err = c.isBShorter(ctx); err != nil {
			return SetPage{}, err
		}
	}

	more := false
	if q.Op == Union {
		more, err = c.merge(ctx)
	} else {
		more, err = c.probe(ctx)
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
	from       *listEntry   // last edge processed in the scanned list; a union sets only the neighbor
	budget     int          // number of edges that may still be read
	firstToken *graph.Token // consistency token of the first page; nil while building that page
	page       SetPage
}

func (p *pageBuilder) addToken(token *graph.Token) { p.tokens = append(p.tokens, token) }

// finish sets the consistency token and page token and returns the page.
func (p *pageBuilder) finish(more bool) SetPage {
	p.page.Token = graph.MergeTokens(p.tokens...)
	if more {
		first := cmp.Or(p.firstToken, p.page.Token)
		next := setCursor{
			ByB:   p.page.ByB,
			Time:  p.from.time,
			ID:    p.from.neighbor.ID,
			Type:  p.from.neighbor.Type,
			Token: first,
		}
		p.page.Next = next.Encode(p.meta.PageKey(), &p.q)
	}
	return p.page
}

func (p *pageBuilder) isBShorter(ctx context.Context) (bool, error) {
	if p.a.window == p.b.window {
		n, err := p.count(ctx, p.a, p.b)
		return err == nil && n[1] < n[0], err
	}
	a, err := p.count(ctx, p.a)
	if err != nil {
		return false, err
	}
	b, err := p.count(ctx, p.b)
	return err == nil && b[0] < a[0], err
}

// These are the numbers of edges that probe reads in its first request and in each later one.
const (
	firstProbeEdges = 1000
	laterProbeEdges = 8000
)

// probe scans one list and checks whether each of its vertices is also in the other list. It stops when the
// page is full or MaxEdges edges have been read, and reports whether the scanned list has more edges.
func (p *pageBuilder) probe(ctx context.Context) (more bool, err error) {
	drive := p.a
	other := p.b
	if p.page.ByB {
		drive, other = other, drive
	}

	for n := firstProbeEdges; ; n = laterProbeEdges {
		edges, more, err := p.scan(ctx, &drive, p.from, min(n, p.budget))
		if err != nil {
			return false, err
		}
		p.budget -= len(edges)

		found, err := p.find(ctx, edges, drive.types, other)
		if err != nil {
			return false, err
		}

		for i, e := range edges {
			t, ok := found[0][e.neighbor]
			if ok == (p.q.Op == Difference) {
				continue
			}
			if len(p.page.Members) == p.q.PageSize {
				return true, nil
			}
			p.page.Members = append(p.page.Members, newMember(e, p.page.ByB, t, ok))
			p.from = &edges[i]
		}

		if len(edges) > 0 {
			p.from = &edges[len(edges)-1]
		}
		if !more || p.budget == 0 {
			return more, nil
		}
	}
}

// newMember builds the SetMember for edge e, which comes from list B if ofB is true and from list A
// otherwise. The both flag means that the other list also contains the vertex, with edge time otherTime.
func newMember(e listEntry, ofB bool, otherTime int64, both bool) SetMember {
	if ofB {
		return SetMember{
			Type:  e.neighbor.Type,
			ID:    e.neighbor.ID,
			InA:   both,
			TimeA: otherTime,
			InB:   true,
			TimeB: e.time,
		}
	}
	return SetMember{Type: e.neighbor.Type, ID: e.neighbor.ID, InA: true, TimeA: e.time, InB: both, TimeB: otherTime}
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
		p.addToken(token)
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
		case len(p.page.Members) == p.q.PageSize:
			return true, nil
		case endB || aIsSmaller:
			p.add(newMember(a[i], false, 0, false))
			i++
		case endA || a[i].neighbor != b[j].neighbor:
			p.add(newMember(b[j], true, 0, false))
			j++
		default:
			p.add(newMember(a[i], false, b[j].time, true))
			i, j = i+1, j+1
		}
	}
}

func (p *pageBuilder) add(m SetMember) {
	p.page.Members = append(p.page.Members, m)
	p.from = &listEntry{neighbor: graph.Vertex{Type: m.Type, ID: m.ID}}
}
