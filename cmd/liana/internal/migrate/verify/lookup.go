package verify

import (
	"context"
	"maps"
	"slices"

	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// compareEdges reads the given edges from the source and from Liana, and returns those that differ. A larger
// batch costs less per edge, because more of its edges share a table.
//
// It first asks only the tables in edgeState.tables. If their rows equal Liana's edge, rows in other tables
// cannot change that, unless they have changed and get a comparison of their own. If Liana lacks the edge, any of its
// rows may add it. In all other cases the row may have moved, or another table may have a row that takes precedence,
// so compareEdges asks every table. The key sharded_by rules that out.
func (v *verifier) compareEdges(ctx context.Context, ids []edgeID) ([]mismatch, error) {
	// These rows may already have been counted as rejected, so undo any change to that count on return.
	defer func(n uint64) { v.report.Rejected = n }(v.report.Rejected)

	stored, err := v.getEdges(ctx, ids)
	if err != nil {
		return nil, err
	}
	source, err := v.lookupRows(ctx, ids, knownTables)
	if err != nil {
		return nil, err
	}

	inconclusive := slices.DeleteFunc(slices.Clone(ids), func(id edgeID) bool {
		return v.isConclusive(id, source[id], stored[id])
	})
	everywhere, err := v.lookupRows(ctx, inconclusive, allTables)
	if err != nil {
		return nil, err
	}
	for _, id := range inconclusive {
		delete(source, id)
	}
	maps.Copy(source, everywhere)

	var out []mismatch
	for _, id := range ids {
		row := v.mergeRows(source[id], stored[id])
		if d := v.describeDifference(id, row, stored[id]); d != nil {
			out = append(out, mismatch{*d, id, stored[id], v.repairMutation(id, row, stored[id])})
		}
	}
	return out, v.keepErased(ctx, out)
}

// hasFixedTable reports whether all rows of an edge are always in the same table. The rows of a symmetric edge
// are not, because they may have its IDs in either order.
func (v *verifier) hasFixedTable(id edgeID) bool {
	return v.shardedBy != "" && !v.types[id.typeIndex].def.Symmetric
}

// isConclusive reports whether the rows from edgeState.tables are enough to compare an edge. See compareEdges.
func (v *verifier) isConclusive(id edgeID, rows []sourceEdge, stored *lianav1.Edge) bool {
	switch {
	case len(v.state(id).tables) == 0 || v.hasFixedTable(id):
		return true
	case len(rows) == 0:
		return false
	case stored == nil:
		return !v.hasExpired(v.mergeRows(rows, nil))
	}
	return v.differenceKind(*v.mergeRows(rows, stored), v.recordOf(id.typeIndex, stored)) == ""
}

// lookupScope says which tables a lookup asks.
type lookupScope int

const (
	// knownTables are those in edgeState.tables, or all tables for an edge that has none.
	knownTables lookupScope = iota
	allTables
)

// lookupRows reads the valid rows of edges.
func (v *verifier) lookupRows(ctx context.Context, ids []edgeID, scope lookupScope) (map[edgeID][]sourceEdge, error) {
	lookups := make([][]datasource.EdgeLookup, len(v.types))
	for _, id := range ids {
		var tables []int
		if scope == knownTables {
			tables = v.state(id).tables
		}

		i := id.typeIndex
		lookups[i] = append(lookups[i], datasource.EdgeLookup{Src: id.src, Dst: id.dst, Tables: tables})
		if v.types[i].def.Symmetric {
			lookups[i] = append(lookups[i], datasource.EdgeLookup{Src: id.dst, Dst: id.src, Tables: tables})
		}
	}

	found := make(map[edgeID][]sourceEdge)
	for typeIndex, t := range v.types {
		if len(lookups[typeIndex]) == 0 {
			continue
		}

		rows, err := v.source.Lookup(ctx, t.variant(), lookups[typeIndex])
		if err != nil {
			return nil, err
		}
		err = v.readSource(ctx, rows, func(f edgeRecord, row *lianav1.Mutation) error {
			if f.typeIndex == typeIndex {
				found[f.edgeID] = append(found[f.edgeID], sourceEdge{&f, row.SrcId != f.src})
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return found, nil
}

// getEdges reads edges from Liana. It omits those that do not exist or are overdue.
func (v *verifier) getEdges(ctx context.Context, ids []edgeID) (map[edgeID]*lianav1.Edge, error) {
	stored := make(map[edgeID]*lianav1.Edge)
	for typeIndex, t := range v.types {
		ofType := slices.DeleteFunc(slices.Clone(ids), func(id edgeID) bool { return id.typeIndex != typeIndex })
		for part := range slices.Chunk(ofType, lookupBatch) {
			if err := v.getEdgesOfType(ctx, t, part, stored); err != nil {
				return nil, err
			}
		}
	}
	return stored, nil
}

// getEdgesOfType reads edges of type m from Liana into stored. It omits those that do not exist or are overdue.
func (v *verifier) getEdgesOfType(
	ctx context.Context, m comparedType, ids []edgeID, stored map[edgeID]*lianav1.Edge,
) error {
	req := m.hasEdgesRequest(ids)
	req.IncludeDetails = true

	resp, err := v.target.Graph.HasEdges(ctx, req)
	details := resp.GetDetails()
	for i, exists := range resp.GetExists() {
		if !exists {
			continue
		}

		d := details[0]
		details = details[1:]
		if datasource.HasExpired(&m.def, 0, d.ExpireAt) {
			continue
		}

		id := ids[i]
		stored[id] = &lianav1.Edge{
			Src:        &lianav1.Vertex{Type: m.from, Id: id.src},
			Type:       m.name,
			Dst:        &lianav1.Vertex{Type: m.to, Id: id.dst},
			Time:       d.Time,
			Properties: d.Properties,
			Labels:     d.Labels,
			ExpireAt:   d.ExpireAt,
		}
	}
	return err
}

// hasEdgesRequest returns a linearizable request for edges of the type.
func (t comparedType) hasEdgesRequest(ids []edgeID) *lianav1.HasEdgesRequest {
	req := &lianav1.HasEdgesRequest{
		Type:        t.name,
		DstType:     t.to,
		Consistency: &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE},
	}
	for _, id := range ids {
		req.SrcIds = append(req.SrcIds, id.src)
		req.DstIds = append(req.DstIds, id.dst)
	}
	return req
}
