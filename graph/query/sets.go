package query

import (
	"cmp"
	"context"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// SetOp combines the peers of two edge lists.
type SetOp uint8

// Set operations.
const (
	Intersect  SetOp = iota + 1 // peers in both lists
	Difference                  // peers in A but not in B
	Union                       // peers in either list
)

// SetSide is an operand of a set operation: the peers of a list's edges in a time window.
type SetSide struct {
	List   graph.ListKey
	Window graph.Window
}

// SetQuery requests one page of A op B. The peers of both lists must have the same vertex type.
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
	ID           uint64
	InA, InB     bool
	TimeA, TimeB int64
}

// SetPage is one page of a set operation. Next is empty on the last page.
//
// An intersection is ordered newest first by the list that was shorter at the first page. ByB is
// true if that list is B. A difference is ordered newest first by A, and a union by ascending ID. A
// peer that stays in the set throughout pagination is returned exactly once.
type SetPage struct {
	Members []SetMember
	ByB     bool
	Next    string
	Token   string
}

// Combine returns one page of the intersection, difference or union of two lists.
func Combine(ctx context.Context, meta *graph.Metadata, lister Lister, ro graph.ReadOptions, q SetQuery) (SetPage, error) {
	if err := normalizeSetQuery(meta.Schema(), &q); err != nil {
		return SetPage{}, err
	}
	from, err := parseSetCursor(meta.PageKey(), &q)
	if err != nil {
		return SetPage{}, err
	}
	c := pageBuilder{meta: meta, lister: lister, ro: ro, q: q, budget: q.MaxEdges}
	if from != nil {
		c.firstToken, c.page.ByB = from.Token, from.ByB
		c.from = &edgelist.Key{Time: from.Time, ID: from.ID}
		c.addToken(from.Token)
		// Later pages must be at least as fresh as the first.
		if c.ro.Token, err = graph.MergeTokens(meta.Timeline(), []string{ro.Token, from.Token}); err != nil {
			return SetPage{}, err
		}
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
	return c.finish(more)
}

// pageBuilder computes one SetPage.
type pageBuilder struct {
	meta       *graph.Metadata
	lister     Lister
	ro         graph.ReadOptions
	q          SetQuery
	from       *edgelist.Key // last edge processed in the scanned list; a union sets only the ID
	budget     int           // number of edges that may still be read
	firstToken string        // consistency token of the first page; empty while building that page
	tokens     []string
	page       SetPage
}

func (c *pageBuilder) addToken(token string) { c.tokens = append(c.tokens, token) }

// finish sets the consistency token and page token and returns the page.
func (c *pageBuilder) finish(more bool) (SetPage, error) {
	meta := c.meta
	var err error
	if c.page.Token, err = graph.MergeTokens(meta.Timeline(), c.tokens); err != nil {
		return SetPage{}, err
	}
	if more {
		first := cmp.Or(c.firstToken, c.page.Token)
		c.page.Next = setCursor{ByB: c.page.ByB, Time: c.from.Time, ID: c.from.ID, Token: first}.Encode(meta.PageKey(), &c.q)
	}
	return c.page, nil
}

func (c *pageBuilder) isBShorter(ctx context.Context) (bool, error) {
	a, b := c.q.A, c.q.B
	lists, n := [...]graph.ListKey{a.List, b.List}, [2]uint64{}
	if a.Window == b.Window {
		_, err := c.lister.CountEdges(ctx, c.ro, lists[:], a.Window, n[:])
		return n[1] < n[0], err
	}
	_, err := c.lister.CountEdges(ctx, c.ro, lists[:1], a.Window, n[:1])
	if err == nil {
		_, err = c.lister.CountEdges(ctx, c.ro, lists[1:], b.Window, n[1:])
	}
	return n[1] < n[0], err
}

// These are the numbers of edges that probe reads in its first request and in each later one.
const (
	firstProbeEdges = 1000
	laterProbeEdges = 8000
)

// probe scans one list and looks up its peers in the other list until the page is full or MaxEdges
// edges have been read. It reports whether the scanned list has more edges.
func (c *pageBuilder) probe(ctx context.Context) (more bool, err error) {
	drive, other := c.q.A, c.q.B
	if c.page.ByB {
		drive, other = other, drive
	}
	for n := firstProbeEdges; ; n = laterProbeEdges {
		run, err := c.read(ctx, drive, graph.NewestFirst, n)
		if err != nil {
			return false, err
		}
		found, err := c.find(ctx, other, run.Peers)
		if err != nil {
			return false, err
		}
		for i, peer := range run.Peers {
			t, ok := found[peer]
			if ok == (c.q.Op == Difference) {
				continue
			}
			if len(c.page.Members) == c.q.PageSize {
				return true, nil
			}
			c.page.Members = append(c.page.Members, c.member(peer, run.Times[i], t, ok))
			c.from = &edgelist.Key{Time: run.Times[i], ID: peer}
		}
		if last := len(run.Peers) - 1; last >= 0 {
			c.from = &edgelist.Key{Time: run.Times[last], ID: run.Peers[last]}
		}
		if !run.More || c.budget == 0 {
			return run.More, nil
		}
	}
}

// member builds a SetMember from a peer's edge times in the scanned (driving) list and in the other list.
func (c *pageBuilder) member(peer uint64, driving, other int64, both bool) SetMember {
	if c.page.ByB {
		return SetMember{ID: peer, InA: both, TimeA: other, InB: true, TimeB: driving}
	}
	return SetMember{ID: peer, InA: true, TimeA: driving, InB: both, TimeB: other}
}

// read reads up to n edges after c.from and charges them to the budget.
func (c *pageBuilder) read(ctx context.Context, s SetSide, o graph.Order, n int) (graph.ListRun, error) {
	reads := [1]graph.ListRead{{List: s.List, Order: o, Window: s.Window, From: c.from, Limit: min(n, c.budget)}}
	var runs [1]graph.ListRun
	token, err := c.lister.ReadLists(ctx, c.ro, reads[:], runs[:])
	if err != nil {
		return graph.ListRun{}, err
	}
	c.budget -= len(runs[0].Peers)
	c.addToken(token)
	return runs[0], nil
}

// find looks up peers in a list and returns the edge times of those in its window.
func (c *pageBuilder) find(ctx context.Context, s SetSide, peers []uint64) (map[uint64]int64, error) {
	if len(peers) == 0 {
		return nil, nil
	}
	sorted := slices.Clone(peers)
	slices.Sort(sorted)
	var found [1]graph.FoundPeers
	token, err := c.lister.FindPeers(ctx, c.ro, []graph.ListKey{s.List}, sorted, found[:])
	if err != nil {
		return nil, err
	}
	times := make(map[uint64]int64, len(found[0].Indexes))
	for i, at := range found[0].Indexes {
		if t := found[0].Times[i]; inWindow(s.Window, t) {
			times[sorted[at]] = t
		}
	}
	c.addToken(token)
	return times, nil
}

func inWindow(w graph.Window, t int64) bool {
	return t >= w.Since && (t < w.Until || w.Until == graph.AllTime().Until)
}

// merge computes a page of a union by merging both lists in ID order.
func (c *pageBuilder) merge(ctx context.Context) (more bool, err error) {
	n := c.q.PageSize + 1
	c.budget = max(c.budget, 2) // Reading one edge of each list guarantees progress.
	half := min(n, c.budget/2)
	var reads [2]graph.ListRead
	var runs [2]graph.ListRun
	for i, l := range [...]graph.ListKey{c.q.A.List, c.q.B.List} {
		reads[i] = graph.ListRead{List: l, Order: graph.IDAscending, Window: graph.AllTime(), From: c.from, Limit: half}
	}
	for first := 0; first < len(runs); {
		token, err := c.lister.ReadLists(ctx, c.ro, reads[first:], runs[first:])
		if err != nil {
			return false, err
		}
		c.addToken(token)
		for first < len(runs) && runs[first].Done {
			first++
		}
	}
	a, b := &runs[0], &runs[1]
	for i, j := 0, 0; ; {
		// Stop when a partially read list runs out of fetched edges, because its next ID is unknown.
		switch endA, endB := i == len(a.Peers), j == len(b.Peers); {
		case endA && endB:
			return a.More || b.More, nil
		case endA && a.More || endB && b.More, len(c.page.Members) == c.q.PageSize:
			return true, nil
		case endB || !endA && a.Peers[i] < b.Peers[j]:
			c.add(SetMember{ID: a.Peers[i], InA: true, TimeA: a.Times[i]})
			i++
		case endA || b.Peers[j] < a.Peers[i]:
			c.add(SetMember{ID: b.Peers[j], InB: true, TimeB: b.Times[j]})
			j++
		default:
			c.add(SetMember{ID: a.Peers[i], InA: true, TimeA: a.Times[i], InB: true, TimeB: b.Times[j]})
			i, j = i+1, j+1
		}
	}
}

func (c *pageBuilder) add(m SetMember) {
	c.page.Members = append(c.page.Members, m)
	c.from = &edgelist.Key{ID: m.ID}
}
