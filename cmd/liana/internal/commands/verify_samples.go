package commands

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/lianadb/liana/cmd/liana/internal/retry"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// countedVertices is of how many vertices the edges are counted.
const countedVertices = 100

// maxNeighbors bounds the list that is read from the source to explain a count that differs.
const maxNeighbors = 100_000

// compareSamples looks edges of the source up in Liana, and compares how many edges some
// of their vertices have.
func (v *verification) compareSamples(ctx context.Context) error {
	rows, err := v.side.sample(ctx, v.flags.samples)
	if err != nil {
		return err
	}
	drawn := make(map[edgeID]bool)
	err = v.read(ctx, rows, func(f fact, _ *lianav1.Mutation) error {
		if !drawn[f.edgeID] {
			drawn[f.edgeID] = true
			v.suspects, v.had[f.edgeID] = append(v.suspects, f.edgeID), true // all are looked at
		}
		return nil
	})
	if err != nil {
		return err
	}
	v.verdict.Source = uint64(len(drawn))
	ids := v.suspects
	if err := v.lookAgain(ctx); err != nil {
		return err
	}
	v.verdict.Settled = 0 // they were not known to differ
	return v.compareCounts(ctx, ids)
}

// countedList is an edge list whose length both sides can tell.
type countedList struct {
	kind uint64
	d    lianav1.Direction
	id   uint64
}

// owner returns the vertex that a list belongs to.
func (v *verification) owner(l countedList) vertexID {
	if l.d == lianav1.Direction_IN {
		return vertexID{v.kinds[l.kind].To, l.id}
	}
	return vertexID{v.kinds[l.kind].From, l.id}
}

// compareCounts compares how many edges vertices have, again where that differs.
func (v *verification) compareCounts(ctx context.Context, ids []edgeID) error {
	var lists []countedList
	for _, id := range ids {
		for _, l := range []countedList{{id.kind, lianav1.Direction_OUT, id.src}, {id.kind, lianav1.Direction_IN, id.dst}} {
			if v.kinds[l.kind].symmetric {
				l.d = lianav1.Direction_OUT // both directions are the same list
			}
			if !slices.Contains(lists, l) && len(lists) < countedVertices {
				lists = append(lists, l)
			}
		}
	}
	lists, err := withoutInactive(ctx, v.inactive, lists, func(l countedList) []vertexID { return []vertexID{v.owner(l)} })
	if err != nil {
		return err
	}
	for look := 1; len(lists) > 0; look++ {
		var left []countedList
		for _, l := range lists {
			d, err := v.compareCount(ctx, l, look == 1)
			if err != nil {
				return err
			}
			if d != nil {
				left = append(left, l)
			}
			if d != nil && look == looks {
				v.tell(*d)
			}
		}
		if lists = left; look == looks || len(left) == 0 {
			return nil
		}
		if err := retry.Sleep(ctx, lookPause); err != nil {
			return err
		}
	}
	return nil
}

// compareCount returns how the sides differ on the length of a list, or nil.
func (v *verification) compareCount(ctx context.Context, l countedList, first bool) (*difference, error) {
	m := v.kinds[l.kind]
	vertex := &lianav1.Vertex{Type: v.owner(l).kind, Id: l.id}
	var want uint64
	for _, d := range m.directions(l.d) {
		n, known, err := v.side.count(ctx, m.mapping, d, l.id)
		if err != nil || !known {
			return nil, err
		}
		want += n
	}
	if first {
		v.verdict.Counts++
	}
	answer, err := again(ctx, v.target.Graph.CountEdges, &lianav1.CountEdgesRequest{Vertex: vertex, Type: m.Type, Direction: l.d,
		Consistency: &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE}})
	if err != nil || answer.GetCount() == want {
		return nil, err
	}
	// So far want is an upper bound. It includes hidden edges, and symmetric edges up to twice.
	if want <= maxNeighbors {
		if want, err = v.visibleCount(ctx, l); err != nil || answer.GetCount() == want {
			return nil, err
		}
	} else if answer.GetCount() < want {
		v.verdict.Counts--
		v.verdict.SkippedCounts++
		return nil, nil
	}
	return &difference{"count", fmt.Sprintf("%s %s %s", vertexText(vertex), m.Type, l.d),
		strconv.FormatUint(want, 10), strconv.FormatUint(answer.GetCount(), 10)}, nil
}

// directions returns the lists of the source that together make up Liana's list in direction d.
func (t comparedType) directions(d lianav1.Direction) []lianav1.Direction {
	if t.symmetric {
		return []lianav1.Direction{lianav1.Direction_OUT, lianav1.Direction_IN}
	}
	return []lianav1.Direction{d}
}

// sourceList returns the distinct, valid edges that the source has in a list.
func (v *verification) sourceList(ctx context.Context, l countedList) ([]edgeID, error) {
	m := v.kinds[l.kind]
	var edges []edgeID
	for _, d := range m.directions(l.d) {
		neighbors, err := v.side.neighbors(ctx, m.mapping, d, l.id, maxNeighbors)
		if err != nil {
			return nil, err
		}
		neighbor := m.column("dst")
		if d == lianav1.Direction_IN {
			neighbor = m.column("src")
		}
		for _, text := range neighbors {
			e := &lianav1.Mutation{SrcId: l.id, DstId: l.id}
			if neighbor(e, []byte(text)) == nil && (!m.symmetric || e.SrcId != e.DstId) {
				edges = append(edges, v.identify(l.kind, e.SrcId, e.DstId))
			}
		}
	}
	slices.SortFunc(edges, edgeID.compare)
	return slices.Compact(edges), nil
}

// visibleCount returns how many edges of a list of the source Liana should count. It leaves out
// edges that are absent because a vertex is inactive. Once it finds an edge that is really
// missing, the count differs anyway, and the result is only an upper bound.
func (v *verification) visibleCount(ctx context.Context, l countedList) (uint64, error) {
	edges, err := v.sourceList(ctx, l)
	if err != nil {
		return 0, err
	}
	count := len(edges)
	for part := range slices.Chunk(edges, lookupBatch) {
		request := &lianav1.HasEdgesRequest{Type: v.kinds[l.kind].Type, Consistency: &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE}}
		for _, e := range part {
			request.SrcIds, request.DstIds = append(request.SrcIds, e.src), append(request.DstIds, e.dst)
		}
		response, err := again(ctx, v.target.Graph.HasEdges, request)
		if err != nil {
			return 0, err
		}
		if len(response.GetExists()) != len(part) {
			return 0, fmt.Errorf("the server returned %d results for %d edges", len(response.GetExists()), len(part))
		}
		var absent []edgeID
		for i, exists := range response.GetExists() {
			if !exists {
				absent = append(absent, part[i])
			}
		}
		missing, err := withoutInactive(ctx, v.inactive, absent, v.endpoints)
		if err != nil {
			return 0, err
		}
		if count -= len(absent) - len(missing); len(missing) > 0 {
			break
		}
	}
	return uint64(count), nil
}

// compareCounters compares counters, again those that differ.
func (v *verification) compareCounters(ctx context.Context, rows []*counterRow) error {
	v.verdict.Counters += uint64(len(rows))
	for look := 1; len(rows) > 0; look++ {
		_, have, err := v.counters.compare(ctx, rows)
		if err != nil {
			return err
		}
		var left []*counterRow
		for i, row := range rows {
			if row.gone || row.fault != nil || row.value == have[i].GetValue() {
				continue
			}
			left = append(left, row)
			if look == looks {
				v.tell(difference{"counter", counterText(row.ref), strconv.FormatInt(row.value, 10), strconv.FormatInt(have[i].GetValue(), 10)})
			}
		}
		if rows = left; look == looks {
			return nil
		}
		if len(rows) > 0 {
			if err := retry.Sleep(ctx, lookPause); err != nil {
				return err
			}
		}
	}
	return nil
}
