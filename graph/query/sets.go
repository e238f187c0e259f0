package query

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// SetOp combines the peers of two edge lists.
type SetOp uint8

// The operations.
const (
	Intersect  SetOp = iota + 1 // peers of both
	Difference                  // peers of A that B does not have
	Union                       // peers of either
)

// SetSide is an edge list as a set of its peers, those of a window of time.
type SetSide struct {
	List   graph.ListKey
	Window graph.Window
}

// SetQuery asks for a page of A op B. The peers of both lists are of one type.
type SetQuery struct {
	Op        SetOp
	A, B      SetSide
	PageSize  int // 1 to MaxPageSize; 0: DefaultPageSize
	PageToken string
	// MaxEdges bounds the edges that one page reads: it may then be short, even
	// empty, and still have a Next. 1 to MaxSetEdges; 0: DefaultSetEdges.
	MaxEdges int
}

// Limits of set queries.
const (
	MaxSetEdges     = 1_000_000
	DefaultSetEdges = 100_000
)

// SetMember is a peer, and the times of its edges in the lists that have it.
type SetMember struct {
	ID           uint64
	InA, InB     bool
	TimeA, TimeB int64
}

// SetPage is a page of a set. An empty Next says that this was all.
//
// An intersection is in the order of one list, newest first: of the shorter one when the first
// page was asked for (ByB: it is B), each of whose edges is looked for in the other. A difference
// is in the order of A, newest first. A union ascends by id. A peer that belongs to the set
// during all pages is shown exactly once.
type SetPage struct {
	Members []SetMember
	ByB     bool
	Next    string
	Token   string
}

func Combine(ctx context.Context, meta *graph.Metadata, lister Lister, ro graph.ReadOptions, q SetQuery) (SetPage, error) {
	from, err := setStart(meta, &q)
	if err != nil {
		return SetPage{}, err
	}
	c := pageBuilder{meta: meta, lister: lister, ro: ro, q: q, budget: q.MaxEdges}
	if from != nil {
		c.firstToken, c.page.ByB = from.Token, from.ByB
		c.from = &edgelist.Key{Time: from.Time, ID: from.ID}
		c.addToken(from.Token)
		// Later pages are no older than the first.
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

// pageBuilder is a page of a set in the making.
type pageBuilder struct {
	meta       *graph.Metadata
	lister     Lister
	ro         graph.ReadOptions
	q          SetQuery
	from       *edgelist.Key // the last edge of the driving list, or the last id, that was dealt with
	budget     int           // edges that may be read yet
	firstToken string        // token of the first page; none on that one
	tokens     []string
	page       SetPage
}

func (c *pageBuilder) addToken(token string) { c.tokens = append(c.tokens, token) }

// finish completes the page.
func (c *pageBuilder) finish(more bool) (SetPage, error) {
	meta := c.meta
	var err error
	if c.page.Token, err = graph.MergeTokens(meta.Timeline(), c.tokens); err != nil {
		return SetPage{}, err
	}
	if more {
		first := c.firstToken
		if first == "" {
			first = c.page.Token
		}
		c.page.Next = SetCursor{ByB: c.page.ByB, Time: c.from.Time, ID: c.from.ID, Token: first}.Encode(meta.PageKey(), &c.q)
	}
	return c.page, nil
}

// isBShorter reports whether B is the shorter list.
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

// Edges of a driving list that are read at once.
const (
	firstProbeEdges = 1000
	laterProbeEdges = 8000
)

// probe goes along the driving list and looks for its edges in the other, until the page
// is full or enough is read. more: the list goes on.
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

// member is a peer of the driving list, and of the other where both.
func (c *pageBuilder) member(peer uint64, driving, other int64, both bool) SetMember {
	if c.page.ByB {
		return SetMember{ID: peer, InA: both, TimeA: other, InB: true, TimeB: driving}
	}
	return SetMember{ID: peer, InA: true, TimeA: driving, InB: both, TimeB: other}
}

// read reads a run of a list behind what was dealt with.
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

// find looks for peers in a list and returns the times of those that are in its window.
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
		if t := found[0].Times[i]; InWindow(s.Window, t) {
			times[sorted[at]] = t
		}
	}
	c.addToken(token)
	return times, nil
}

// InWindow reports whether a time lies in the window.
func InWindow(w graph.Window, t int64) bool {
	return t >= w.Since && (t < w.Until || w.Until == graph.AllTime().Until)
}

// merge reads both lists by id and merges them.
func (c *pageBuilder) merge(ctx context.Context) (more bool, err error) {
	n := c.q.PageSize + 1
	c.budget = max(c.budget, 2) // one edge of each, so that every page comes on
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
		// Behind the end of a run that its list goes beyond, nothing is known of it.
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

// normalizeSides checks the lists of a set query and resolves them.
func normalizeSides(s *graph.Schema, q *SetQuery) error {
	var err error
	if q.A.List, err = s.Resolve(q.A.List); err != nil {
		return prefixField("a", err)
	}
	if q.B.List, err = s.Resolve(q.B.List); err != nil {
		return prefixField("b", err)
	}
	a, b := PeerTypeOf(s, q.A.List.Type, q.A.List.Dir), PeerTypeOf(s, q.B.List.Type, q.B.List.Dir)
	if a != b {
		return graph.Invalidf("b.type", "edges whose other ends are of the type that a has, "+s.VertexTypeName(a), "other ends of type %s", s.VertexTypeName(b))
	}
	if err := graph.ValidateWindow(q.A.Window); err != nil {
		return prefixField("a", err)
	}
	if err := graph.ValidateWindow(q.B.Window); err != nil {
		return prefixField("b", err)
	}
	return nil
}

func normalizeSetQuery(s *graph.Schema, q *SetQuery) error {
	if q.Op < Intersect || q.Op > Union {
		return graph.Invalidf("op", "a set operation", "%d", q.Op)
	}
	if err := normalizeSides(s, q); err != nil {
		return err
	}
	if q.Op == Union && !(q.A.Window.IsAll() && q.B.Window.IsAll()) {
		return graph.Invalidf("a.window", "none in a union", "a window of time")
	}
	if err := normalizeLimit("page_size", &q.PageSize, graph.DefaultPageSize, graph.MaxPageSize); err != nil {
		return err
	}
	return normalizeLimit("max_edges", &q.MaxEdges, DefaultSetEdges, MaxSetEdges)
}

// prefixField puts the field of a mistake under a path.
func prefixField(path string, err error) error {
	var invalid *graph.InvalidError
	if !errors.As(err, &invalid) {
		return err
	}
	return &graph.InvalidError{Field: fmt.Sprintf("%s.%s", path, invalid.Field), Limit: invalid.Limit, Msg: invalid.Msg}
}
