package query

import (
	"context"
	"slices"

	"github.com/lianadb/liana/graph"
)

// ManyQuery intersects A with each of several lists. For example, it finds which of the people that
// a user follows have liked each note in a feed.
type ManyQuery struct {
	A      SetSide
	Lists  []graph.ListKey // 1 to MaxManyLists; each stands for all of its variants
	Window graph.Window    // applies to Lists
	Limit  int             // members per list: 1 to MaxManyMembers, or 0 for DefaultManyMembers
	// MaxEdges limits the edges read: 1 to MaxSetEdges, or 0 for DefaultSetEdges. It is divided among the Lists that
	// need it, and each of those gets at least one edge.
	MaxEdges int
	// IncludeCounts requests the size of each intersection. The query then cannot stop after Limit members.
	IncludeCounts bool
}

// Limits of a ManyQuery.
const (
	MaxManyLists       = 1000
	MaxManyMembers     = 1000
	DefaultManyMembers = 3
	// maxTotalMembers limits the memory that the results take.
	maxTotalMembers = 100_000
)

// ManyResult is the intersection of ManyQuery.A with one element of ManyQuery.Lists, which acts as list B
// in each SetMember. Members are ordered newest first by their edge times in A.
type ManyResult struct {
	Members []SetMember
	// More is true if a limit may have truncated Members. Use Combine to page through the full intersection.
	More bool
	// Count is the size of the intersection, or a lower bound if LimitReached is true. Both are set only if the query
	// has IncludeCounts.
	Count        int
	LimitReached bool
}

// IntersectMany returns one result for each of q.Lists, and a consistency token.
func IntersectMany(
	ctx context.Context, meta *graph.Metadata, lister Lister, ro graph.ReadOptions, q ManyQuery,
) ([]ManyResult, *graph.Token, error) {
	schema := meta.Schema()
	a, lists, err := normalizeManyQuery(schema, &q)
	if err != nil {
		return nil, nil, err
	}

	m := multiIntersection{
		operandReader: operandReader{schema: schema, lister: lister, ro: ro},
		q:             q,
		a:             a,
		lists:         lists,
		results:       make([]ManyResult, len(lists)),
		budget:        q.MaxEdges,
	}

	short, long, err := m.partition(ctx)
	if err == nil && len(short) > 0 {
		err = m.driveByLists(ctx, short)
	}
	if err == nil && len(long) > 0 {
		err = m.driveByA(ctx, long)
	}
	if err != nil {
		return nil, nil, err
	}

	return m.results, graph.MergeTokens(m.tokens...), nil
}

// multiIntersection is the state of a running ManyQuery.
type multiIntersection struct {
	operandReader
	a       operand
	lists   []operand
	q       ManyQuery
	results []ManyResult
	share   int // maximum number of edges to read from each short list
	budget  int // edges that remain for the long lists
}

// partition divides the indexes of m.lists into two groups: the lists that are shorter than the query's
// list A and can be read completely, and the rest. It omits lists whose intersection with A is already known
// to be empty.
func (m *multiIntersection) partition(ctx context.Context) (short, long []int, err error) {
	a, err := m.count(ctx, m.a)
	if err != nil {
		return nil, nil, err
	}
	counts, err := m.count(ctx, m.lists...)
	if err != nil {
		return nil, nil, err
	}

	// Scanning the shorter of two lists completes their intersection.
	needs := make([]uint64, len(counts))
	for i, n := range counts {
		needs[i] = min(n, a[0])
	}
	m.share = fairShare(m.budget, needs)

	for i, n := range counts {
		switch {
		case needs[i] == 0:
		case n < a[0] && n <= uint64(m.share):
			short = append(short, i)
			m.budget -= int(n)
		default:
			long = append(long, i)
		}
	}

	return short, long, nil
}

// fairShare returns the most that one consumer may take from budget, if those that need less leave the rest to the
// others. The result is at least 1.
func fairShare(budget int, needs []uint64) int {
	remaining := budget
	for i, need := range slices.Sorted(slices.Values(needs)) {
		if share := remaining / (len(needs) - i); need > uint64(share) {
			return max(1, share)
		}
		remaining -= int(need)
	}
	return budget
}

// driveByLists computes the intersections by scanning the lists at the given indexes and looking up
// their vertices in the query's list A.
func (m *multiIntersection) driveByLists(ctx context.Context, indexes []int) error {
	edges, err := m.readShort(ctx, indexes)
	if err != nil {
		return err
	}
	found, err := m.find(ctx, slices.Concat(edges...), m.a.types, m.a)
	if err != nil {
		return err
	}

	for _, i := range indexes {
		if m.results[i].More {
			// The list has outgrown its share, and its unread edges may match the newest edges of A.
			m.markUnfinished(&m.results[i])
			continue
		}

		inB := timesOf(edges[i])
		inA := make(map[graph.Vertex]int64)
		for _, e := range edges[i] {
			if t, ok := found[0][e.neighbor]; ok {
				inA[e.neighbor] = t
			}
		}
		m.addMatches(&m.results[i], newestFirst(inA, nil), inB)
	}
	return nil
}

// readShort reads up to m.share of the newest edges of each list whose index is in todo, using
// several requests if needed. The result is indexed like m.lists. readShort sets ManyResult.More
// for each list that it did not read to the end.
func (m *multiIntersection) readShort(ctx context.Context, todo []int) ([][]listEntry, error) {
	edges := make([][]listEntry, len(m.lists))
	for len(todo) > 0 {
		reads := make([]graph.ListRead, len(todo))
		for k, i := range todo {
			reads[k] = m.lists[i].read(graph.NewestFirst, lastEdge(edges[i]),
				min(graph.MaxRunEdges, m.share-len(edges[i])))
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
			edges[i] = m.lists[i].appendEdges(edges[i], &got[k])
			m.results[i].More = got[k].More
			wantsMore := got[k].More && len(edges[i]) < m.share
			if !got[k].Done || wantsMore {
				todo = append(todo, i)
			}
		}
	}

	return edges, nil
}

func lastEdge(edges []listEntry) *listEntry {
	if len(edges) == 0 {
		return nil
	}
	return &edges[len(edges)-1]
}

// driveByA computes the intersections by scanning the query's list A and looking up its vertices in
// the lists at the given indexes. Each lookup costs one edge of the budget. It overwrites indexes.
func (m *multiIntersection) driveByA(ctx context.Context, indexes []int) error {
	var from *listEntry
	for n := firstProbe(m.q.Limit, m.q.IncludeCounts); ; n = nextProbe(n) {
		edges, more, err := m.scan(ctx, &m.a, from, min(n, m.maxProbe(len(indexes))))
		if err != nil {
			return err
		}
		if err := m.probe(ctx, edges, indexes); err != nil {
			return err
		}
		if from = lastEdge(edges); !more || from == nil {
			return nil
		}

		// A list that is known to have more members than fit leaves its part of the budget to the others.
		m.budget -= len(edges) * len(indexes)
		if !m.q.IncludeCounts {
			indexes = slices.DeleteFunc(indexes, func(i int) bool { return m.results[i].More })
		}

		if m.budget < len(indexes) || m.isSatisfied(indexes) {
			for _, i := range indexes {
				m.markUnfinished(&m.results[i])
			}
			return nil
		}
	}
}

// maxProbe returns how many edges of A the next round may look up in each of the given number of lists.
func (m *multiIntersection) maxProbe(lists int) int {
	share := m.budget / lists
	if lists > 1 && !m.q.IncludeCounts && 2*m.budget > m.q.MaxEdges {
		share /= 2 // The lists that fill early must have something left to give to the others.
	}
	return max(1, min(share, graph.MaxSearches/lists))
}

// probe looks up edges of A in the lists at the given indexes, and adds the matches to their results.
func (m *multiIntersection) probe(ctx context.Context, edges []listEntry, indexes []int) error {
	lists := make([]operand, len(indexes))
	for i, j := range indexes {
		lists[i] = m.lists[j]
	}

	found, err := m.find(ctx, edges, m.a.types, lists...)
	if err != nil {
		return err
	}

	for i, j := range indexes {
		m.addMatches(&m.results[j], edges, found[i])
	}
	return nil
}

// addMatches appends a member to res for each edge of A whose vertex is a key of found. It sets
// res.More if a match does not fit within the query's limit.
func (m *multiIntersection) addMatches(res *ManyResult, edges []listEntry, found map[graph.Vertex]int64) {
	for i, left := 0, len(found); i < len(edges) && left > 0; i++ {
		t, ok := found[edges[i].neighbor]
		if !ok {
			continue
		}

		left--
		if len(res.Members) < m.q.Limit {
			res.Members = append(res.Members, newMember(edges[i], t, true))
		} else {
			res.More = true
		}

		if m.q.IncludeCounts {
			res.Count++
		} else if res.More {
			return
		}
	}
}

// markUnfinished records that the query has not examined all candidates for res.
func (m *multiIntersection) markUnfinished(res *ManyResult) {
	res.More = true
	res.LimitReached = m.q.IncludeCounts
}

// isSatisfied reports whether further matches could add nothing to the results at the given indexes.
func (m *multiIntersection) isSatisfied(indexes []int) bool {
	hasRoom := func(i int) bool { return len(m.results[i].Members) < m.q.Limit }
	return !m.q.IncludeCounts && !slices.ContainsFunc(indexes, hasRoom)
}
