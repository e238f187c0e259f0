package query

import (
	"cmp"
	"context"
	"slices"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
)

// ManyQuery intersects A with each of several lists. For example, it finds which of the people that
// a user follows have liked each note in a feed.
type ManyQuery struct {
	A      SetSide
	Lists  []graph.ListKey // 1 to MaxManyLists
	Window graph.Window    // applies to Lists
	Limit  int             // members per list: 1 to MaxManyMembers, or 0 for DefaultManyMembers
	// MaxEdges limits the edges read and is divided evenly among Lists: 1 to MaxSetEdges, or 0 for
	// DefaultSetEdges.
	MaxEdges int
}

// Limits of a ManyQuery.
const (
	MaxManyLists       = 1000
	MaxManyMembers     = 1000
	DefaultManyMembers = 3
	// maxTotalMembers keeps a response under gRPC's default message limit of 4 MiB.
	maxTotalMembers = 100_000
)

// ManyResult is the intersection of ManyQuery.A with one of ManyQuery.Lists. The InB and TimeB
// fields of each member refer to the latter. Members are ordered newest first by their edge times
// in the shorter of the two lists.
type ManyResult struct {
	Members []SetMember
	// More is true if a limit may have truncated Members. Combine can page through all of them.
	More bool
}

// IntersectMany returns one result for each of q.Lists, and a consistency token.
func IntersectMany(
	ctx context.Context, meta *graph.Metadata, lister Lister, ro graph.ReadOptions, q ManyQuery,
) ([]ManyResult, string, error) {
	if err := normalizeManyQuery(meta.Schema(), &q); err != nil {
		return nil, "", err
	}
	m := multiIntersection{meta: meta, lister: lister, ro: ro, q: q, results: make([]ManyResult, len(q.Lists)), budget: max(1, q.MaxEdges/len(q.Lists))}
	short, long, err := m.partition(ctx)
	if err == nil && len(short) > 0 {
		err = m.driveByLists(ctx, short)
	}
	if err == nil && len(long) > 0 {
		err = m.driveByA(ctx, long)
	}
	if err != nil {
		return nil, "", err
	}
	token, err := graph.MergeTokens(meta.Timeline(), m.tokens)
	return m.results, token, err
}

// multiIntersection is the state of a running ManyQuery.
type multiIntersection struct {
	meta    *graph.Metadata
	lister  Lister
	ro      graph.ReadOptions
	q       ManyQuery
	results []ManyResult
	budget  int // maximum number of edges to read from each scanned list
	tokens  []string
}

// partition returns the indexes of the lists that are shorter than A, and those of the others. It
// omits lists whose intersection is trivially empty.
func (m *multiIntersection) partition(ctx context.Context) (short, long []int, err error) {
	var a [1]uint64
	counts := make([]uint64, len(m.q.Lists))
	if _, err := m.lister.CountEdges(ctx, m.ro, []graph.ListKey{m.q.A.List}, m.q.A.Window, a[:]); err != nil {
		return nil, nil, err
	}
	token, err := m.lister.CountEdges(ctx, m.ro, m.q.Lists, m.q.Window, counts)
	if err != nil {
		return nil, nil, err
	}
	m.tokens = append(m.tokens, token) // The results for empty lists depend on this read alone.
	for i, n := range counts {
		switch {
		case n == 0 || a[0] == 0:
		case n < a[0]:
			short = append(short, i)
		default:
			long = append(long, i)
		}
	}
	return short, long, nil
}

// driveByLists scans the given lists and looks up their peers in A.
func (m *multiIntersection) driveByLists(ctx context.Context, indexes []int) error {
	runs, err := m.readShort(ctx, indexes)
	if err != nil {
		return err
	}
	var peers []uint64
	for i := range runs {
		peers = append(peers, runs[i].Peers...)
	}
	slices.Sort(peers)
	peers = slices.Compact(peers)
	times := make(map[uint64]int64)
	for len(peers) > 0 {
		n := min(len(peers), graph.MaxRunEdges)
		var found [1]graph.FoundPeers
		token, err := m.lister.FindPeers(ctx, m.ro, []graph.ListKey{m.q.A.List}, peers[:n], found[:])
		if err != nil {
			return err
		}
		m.tokens = append(m.tokens, token)
		for i, at := range found[0].Indexes {
			if t := found[0].Times[i]; inWindow(m.q.A.Window, t) {
				times[peers[at]] = t
			}
		}
		peers = peers[n:]
	}
	for i, run := range runs {
		res := &m.results[indexes[i]]
		res.More = run.More
		for j, peer := range run.Peers {
			t, ok := times[peer]
			if !ok {
				continue
			}
			if !m.add(res, SetMember{ID: peer, InA: true, TimeA: t, InB: true, TimeB: run.Times[j]}) {
				break
			}
		}
	}
	return nil
}

// readShort reads up to m.budget of the newest edges of each given list, repeating incomplete reads.
func (m *multiIntersection) readShort(ctx context.Context, indexes []int) ([]graph.ListRun, error) {
	runs := make([]graph.ListRun, len(indexes))
	var todo []int
	for i := range indexes {
		todo = append(todo, i)
	}
	for len(todo) > 0 {
		reads := make([]graph.ListRead, len(todo))
		for k, i := range todo {
			reads[k] = graph.ListRead{List: m.q.Lists[indexes[i]], Window: m.q.Window, Limit: min(graph.MaxRunEdges, m.budget-len(runs[i].Peers))}
			if n := len(runs[i].Peers); n > 0 {
				reads[k].From = &edgelist.Key{Time: runs[i].Times[n-1], ID: runs[i].Peers[n-1]}
			}
		}
		got := make([]graph.ListRun, len(todo))
		token, err := m.lister.ReadLists(ctx, m.ro, reads, got)
		if err != nil {
			return nil, err
		}
		m.tokens = append(m.tokens, token)
		requested := todo
		todo = nil
		for k, i := range requested {
			run := &runs[i]
			run.Peers, run.Times = append(run.Peers, got[k].Peers...), append(run.Times, got[k].Times...)
			run.More = got[k].More
			if !got[k].Done || run.More && len(run.Peers) < m.budget {
				todo = append(todo, i)
			}
		}
	}
	return runs, nil
}

// driveByA scans A and looks up its peers in the given lists.
func (m *multiIntersection) driveByA(ctx context.Context, indexes []int) error {
	lists := make([]graph.ListKey, len(indexes))
	for i, j := range indexes {
		lists[i] = m.q.Lists[j]
	}
	c := pageBuilder{meta: m.meta, lister: m.lister, ro: m.ro, budget: m.budget}
	for {
		run, err := c.read(ctx, m.q.A, graph.NewestFirst, min(laterProbeEdges, graph.MaxLookups/len(lists)))
		if err != nil {
			return err
		}
		if err := m.probeLists(ctx, indexes, lists, run); err != nil {
			return err
		}
		last := len(run.Peers) - 1
		if !run.More || c.budget == 0 || last < 0 || m.full(indexes) {
			for _, j := range indexes {
				m.results[j].More = m.results[j].More || run.More
			}
			m.tokens = append(m.tokens, c.tokens...)
			return nil
		}
		c.from = &edgelist.Key{Time: run.Times[last], ID: run.Peers[last]}
	}
}

func (m *multiIntersection) probeLists(ctx context.Context, indexes []int, lists []graph.ListKey, run graph.ListRun) error {
	order := make([]int, len(run.Peers)) // offsets in run, sorted by peer ID
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(a, b int) int { return cmp.Compare(run.Peers[a], run.Peers[b]) })
	peers := make([]uint64, len(order))
	for i, j := range order {
		peers[i] = run.Peers[j]
	}
	found := make([]graph.FoundPeers, len(lists))
	token, err := m.lister.FindPeers(ctx, m.ro, lists, peers, found)
	if err != nil {
		return err
	}
	m.tokens = append(m.tokens, token)
	for i, j := range indexes {
		times := make(map[int]int64, len(found[i].Indexes)) // keyed by offset in run
		var offsets []int
		for k, at := range found[i].Indexes {
			if t := found[i].Times[k]; inWindow(m.q.Window, t) {
				times[order[at]] = t
				offsets = append(offsets, order[at])
			}
		}
		slices.Sort(offsets) // Restore newest-first order.
		for _, k := range offsets {
			if !m.add(&m.results[j], SetMember{ID: run.Peers[k], InA: true, TimeA: run.Times[k], InB: true, TimeB: times[k]}) {
				break
			}
		}
	}
	return nil
}

// add appends a member, or sets More and returns false if the result is full.
func (m *multiIntersection) add(res *ManyResult, x SetMember) bool {
	if len(res.Members) == m.q.Limit {
		res.More = true
		return false
	}
	res.Members = append(res.Members, x)
	return true
}

// full reports whether all the given results have reached the limit.
func (m *multiIntersection) full(indexes []int) bool {
	return !slices.ContainsFunc(indexes, func(j int) bool { return len(m.results[j].Members) < m.q.Limit })
}
