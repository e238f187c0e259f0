package verify

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// maxCountedLists is the maximum number of edge lists whose lengths are compared when Run checks
// a sample.
const maxCountedLists = 100

// MaxNeighbors is the maximum length of an edge list that Run reads from the source to explain a
// difference in edge counts.
const MaxNeighbors = 100_000

// compareSamples checks all counters of the source against Liana, and a sample of its edges.
func (v *verifier) compareSamples(ctx context.Context) error {
	if v.source.Info().HasCounters {
		if err := v.scanSource(ctx, func(edgeRecord, *lianav1.Mutation) error { return nil }); err != nil {
			return err
		}
	}

	if len(v.types) == 0 {
		return nil
	}
	return v.compareEdgeSamples(ctx)
}

// compareEdgeSamples checks random source edges against Liana. It also compares the edge counts of some
// of their vertices, which reveals edges that only Liana has.
func (v *verifier) compareEdgeSamples(ctx context.Context) error {
	rows, err := v.source.Sample(ctx, v.opts.Samples)
	if err != nil {
		return err
	}

	suspects := newSuspectQueue()
	defer suspects.close()

	var ids []edgeID
	sampled := make(map[edgeID]bool)
	err = v.readSource(ctx, rows, func(f edgeRecord, _ *lianav1.Mutation) error {
		if sampled[f.edgeID] {
			return nil
		}
		sampled[f.edgeID] = true
		ids = append(ids, f.edgeID)
		v.tallies[f.typeIndex].addSource(f.edgeID)
		return suspects.add(suspectOf(&f))
	})
	if err != nil {
		return err
	}
	if len(sampled) == 0 {
		return errors.New(
			"nothing was compared, because the random sample has no valid edge; raise --samples or use --full")
	}

	v.report.SourceEdges = uint64(len(sampled))
	if err := v.resolveSuspects(ctx, suspects); err != nil {
		return err
	}
	v.report.Resolved = 0 // resolveSuspects counted matching samples as resolved, but they were never known to differ.
	return v.compareCounts(ctx, ids)
}

// countedList identifies an edge list whose length is compared between the source and Liana.
type countedList struct {
	typeIndex int
	direction lianav1.Direction
	id        string
}

// owner returns the vertex that a list belongs to.
func (v *verifier) owner(l countedList) vertexID {
	if l.direction == lianav1.Direction_IN {
		return vertexID{v.types[l.typeIndex].to, l.id}
	}
	return vertexID{v.types[l.typeIndex].from, l.id}
}

// compareCounts checks that the endpoints of the given edges have equal edge counts in the source and Liana.
func (v *verifier) compareCounts(ctx context.Context, ids []edgeID) error {
	var lists []countedList
	for _, id := range ids {
		for _, l := range []countedList{
			{id.typeIndex, lianav1.Direction_OUT, id.src}, {id.typeIndex, lianav1.Direction_IN, id.dst},
		} {
			if v.types[l.typeIndex].def.Symmetric {
				l.direction = lianav1.Direction_OUT // A symmetric type has one list for both directions.
			}
			if !slices.Contains(lists, l) && len(lists) < maxCountedLists {
				lists = append(lists, l)
			}
		}
	}

	lists, err := withoutInactive(ctx, v.inactive, lists,
		func(l countedList) []vertexID { return []vertexID{v.owner(l)} })
	if err != nil {
		return err
	}

	return compareRepeatedly(ctx, lists, func(lists []countedList, attempt int) (left []countedList, _ error) {
		for _, l := range lists {
			d, err := v.compareCount(ctx, l, attempt == 1)
			if err != nil {
				return nil, err
			}
			if d != nil {
				left = append(left, l)
			}
			if d != nil && attempt == maxRechecks {
				v.addDifference(*d)
			}
		}
		return left, nil
	})
}

// compareCount compares the length of an edge list in the source and Liana. It returns any difference found.
func (v *verifier) compareCount(ctx context.Context, l countedList, first bool) (*Difference, error) {
	m := v.types[l.typeIndex]
	vertex := &lianav1.Vertex{Type: v.owner(l).vertexType, Id: l.id}

	var want uint64
	for _, d := range m.directions(l.direction) {
		n, known, err := v.source.Count(ctx, m.variant(), d, l.id)
		if err != nil {
			return nil, err
		}
		if !known {
			return nil, nil
		}
		want += n
	}
	if first {
		v.report.Counts++
	}

	resp, err := v.target.Graph.CountEdges(ctx,
		&lianav1.CountEdgesRequest{
			Vertex:       vertex,
			Type:         m.name,
			Direction:    l.direction,
			NeighborType: m.neighbor(l.direction),
			Consistency:  &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE},
		})
	if err != nil {
		return nil, err
	}
	if resp.GetCount() == want {
		return nil, nil
	}

	// The source's count is only an upper bound: it includes hidden edges and may count symmetric edges twice.
	if want <= MaxNeighbors {
		if want, err = v.visibleCount(ctx, l); err != nil {
			return nil, err
		}
		if resp.GetCount() == want {
			return nil, nil
		}
	} else if resp.GetCount() < want {
		v.report.Counts--
		v.report.SkippedCounts++
		return nil, nil
	}

	return &Difference{
		"count",
		fmt.Sprintf("%s %s %s (%s)", cli.FormatVertex(vertex), m.name, l.direction, m.neighbor(l.direction)),
		strconv.FormatUint(want, 10), strconv.FormatUint(resp.GetCount(), 10),
	}, nil
}

// neighbor returns the type of the neighbors in a list with direction d.
func (t comparedType) neighbor(d lianav1.Direction) string {
	if d == lianav1.Direction_IN {
		return t.from
	}
	return t.to
}

// directions returns the edge directions in the source that together make up Liana's list in
// direction d. A symmetric edge type needs both directions.
func (t comparedType) directions(d lianav1.Direction) []lianav1.Direction {
	if t.def.Symmetric {
		return []lianav1.Direction{lianav1.Direction_OUT, lianav1.Direction_IN}
	}
	return []lianav1.Direction{d}
}

// sourceList reads edge list l from the source, omitting duplicate and invalid edges.
func (v *verifier) sourceList(ctx context.Context, l countedList) ([]edgeID, error) {
	m := v.types[l.typeIndex]
	var edges []edgeID
	for _, d := range m.directions(l.direction) {
		neighbors, err := v.source.Neighbors(ctx, m.variant(), d, l.id, MaxNeighbors)
		if err != nil {
			return nil, err
		}

		for _, neighbor := range neighbors {
			switch {
			case m.def.Symmetric && neighbor == l.id:
			case d == lianav1.Direction_IN:
				edges = append(edges, v.canonicalID(l.typeIndex, neighbor, l.id))
			default:
				edges = append(edges, v.canonicalID(l.typeIndex, l.id, neighbor))
			}
		}
	}

	slices.SortFunc(edges, edgeID.compare)
	return slices.Compact(edges), nil
}

// visibleCount returns the expected length of edge list l in Liana: the source's edges, minus the expired
// ones and those of hidden or otherwise inactive vertices. If Liana lacks an edge for any other reason,
// visibleCount stops early and returns an upper bound.
func (v *verifier) visibleCount(ctx context.Context, l countedList) (uint64, error) {
	edges, err := v.sourceList(ctx, l)
	if err != nil {
		return 0, err
	}

	count := len(edges)
	for part := range slices.Chunk(edges, lookupBatch) {
		response, err := v.target.Graph.HasEdges(ctx, v.types[l.typeIndex].hasEdgesRequest(part))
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

		unexplained := len(missing)
		if t := &v.types[l.typeIndex]; t.expiry || t.def.TTL > 0 { // The rows may have expired.
			differing, err := v.compareEdges(ctx, missing)
			if err != nil {
				return 0, err
			}
			unexplained = len(differing)
		}

		count -= len(absent) - unexplained
		if unexplained > 0 {
			break
		}
	}
	return uint64(count), nil
}

// compareCounters compares counter values in the source with those in Liana, and rechecks differences.
func (v *verifier) compareCounters(ctx context.Context, rows []*load.CounterRow) error {
	v.report.Counters += uint64(len(rows))
	return compareRepeatedly(ctx, rows, func(rows []*load.CounterRow, attempt int) ([]*load.CounterRow, error) {
		var left []*load.CounterRow
		_, stored, err := v.counters.ReadBoth(ctx, rows)
		if err != nil {
			return nil, err
		}

		for i, row := range rows {
			if row.Err != nil {
				v.report.Counters--
				v.report.Rejected++
			}
			if row.Vanished || row.Err != nil || row.Value == stored[i].GetValue() {
				continue
			}
			left = append(left, row)
			if attempt == maxRechecks {
				v.addDifference(Difference{"counter", row.Name(), strconv.FormatInt(row.Value, 10),
					strconv.FormatInt(stored[i].GetValue(), 10)})
			}
		}
		return left, nil
	})
}
