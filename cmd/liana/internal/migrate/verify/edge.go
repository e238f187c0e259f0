package verify

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/export"
	"github.com/lianadb/liana/cmd/liana/internal/load"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/bulk"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

func (v *verifier) recordOf(typeIndex int, e *lianav1.Edge) edgeRecord {
	props, _ := load.EncodeAttributes(e) // The server has validated them.
	id := v.canonicalID(typeIndex, e.GetSrc().GetId(), e.GetDst().GetId())
	return edgeRecord{edgeID: id, time: e.GetTime(), props: string(props)}
}

func (r *edgeRecord) edge() edgelist.Edge { return edgelist.Edge{Time: r.time, Props: []byte(r.props)} }

// hasTime reports whether an edge of the source has a time of its own.
func (v *verifier) hasTime(r *edgeRecord) bool { return r.time != 0 && r.time != v.defaultTime }

func (v *verifier) hasExpired(r *edgeRecord) bool {
	return datasource.HasExpired(&v.types[r.typeIndex].def, r.time, r.edge().ExpireAt())
}

// ownExpiry returns the expiry of an edge, or 0 if it only follows from the ttl.
func (t *comparedType) ownExpiry(edgeTime, expireAt int64) int64 {
	if expireAt == edgeTime+t.def.TTL.Microseconds() {
		return 0
	}
	return expireAt
}

// merge combines two rows of an edge as an import does. kept may be nil.
func (v *verifier) merge(kept, next *edgeRecord) *edgeRecord {
	if kept == nil {
		return next
	}
	e, outcome := bulk.Merge(&v.types[next.typeIndex].def.EdgeOptions, kept.edge(), next.edge(),
		v.opts.Duplicates == "last", time.Now().UnixMicro())
	if outcome == graph.RejectedLabels {
		v.report.Rejected++
	}

	merged := &edgeRecord{edgeID: next.edgeID, time: e.Time, props: string(e.Props)}
	merged.unfindable = kept.unfindable && next.unfindable
	if kept.table == next.table {
		merged.table = next.table
	}
	return merged
}

// sourceEdge is a row of the source. reversed is true if it has the vertices of a symmetric edge swapped.
type sourceEdge struct {
	*edgeRecord
	reversed bool
}

// mergeRows returns the edge that the rows describe, or nil if there are none. If a symmetric edge has
// rows in both directions and their order decides, it prefers the direction that matches Liana's edge.
// The import may have read either row first, because Redis scans are unordered.
func (v *verifier) mergeRows(rows []sourceEdge, stored *lianav1.Edge) (all *edgeRecord) {
	byDirection := make(map[bool]*edgeRecord)
	for _, r := range rows {
		all = v.merge(all, r.edgeRecord)
		byDirection[r.reversed] = v.merge(byDirection[r.reversed], r.edgeRecord)
	}
	for _, r := range byDirection { // any order: a match has no difference to report
		if t := &v.types[r.typeIndex]; stored != nil && t.def.Labels != graph.ManyLabels && t.def.ConflictWindow == 0 &&
			v.differenceKind(*r, v.recordOf(r.typeIndex, stored)) == "" {
			return r
		}
	}
	return all
}

// differenceKind returns what differs between two versions of an edge, or "" if they match. It ignores
// the time of an edge with one row per label, because that edge keeps its time if its first row is deleted.
func (v *verifier) differenceKind(source, stored edgeRecord) string {
	t := &v.types[source.typeIndex]
	near := func(a, b int64) bool { return max(a-b, b-a) <= v.opts.Tolerance.Microseconds() }
	a, b := edgelist.ParseAttributes([]byte(source.props)), edgelist.ParseAttributes([]byte(stored.props))
	switch {
	case v.hasTime(&source) && !t.rowPerLabel && !near(source.time, stored.time):
		return "time"
	case t.properties && !bytes.Equal(a.Data, b.Data):
		return "properties"
	case t.labels && !slices.Equal(a.Labels, b.Labels):
		return "labels"
	case t.expiry && !near(a.ExpireAt, b.ExpireAt) &&
		(t.ownExpiry(source.time, a.ExpireAt) != 0 || t.ownExpiry(stored.time, b.ExpireAt) != 0):
		return "expire_at"
	}
	return ""
}

// describeDifference describes how an edge differs between the source and Liana. It returns nil if they agree.
func (v *verifier) describeDifference(id edgeID, source *edgeRecord, stored *lianav1.Edge) *Difference {
	if stored == nil {
		return v.describeRecords(id, source, nil)
	}
	return v.describeRecords(id, source, new(v.recordOf(id.typeIndex, stored)))
}

// describeRecords is like describeDifference for the record of a stored edge.
func (v *verifier) describeRecords(id edgeID, source, stored *edgeRecord) *Difference {
	d := &Difference{Item: v.formatEdge(id), Source: "-", Liana: "-"}
	switch {
	case stored == nil && (source == nil || v.hasExpired(source)):
		return nil
	case stored == nil:
		d.Kind = "missing"
	case source == nil:
		d.Kind = "extra"
	default:
		d.Kind = v.differenceKind(*source, *stored)
		if d.Kind == "" {
			return nil
		}
	}

	if source != nil {
		d.Source = formatValue(d.Kind, source, v.hasTime(source))
	} else if v.state(id).mayHaveRow() {
		d.Source = "not found on recheck"
	}
	if stored != nil {
		d.Liana = formatValue(d.Kind, stored, true)
	}
	return d
}

// formatValue returns the part of an edge that a kind of difference shows.
func formatValue(kind string, r *edgeRecord, hasTime bool) string {
	switch a := edgelist.ParseAttributes([]byte(r.props)); {
	case kind == "labels":
		return cmp.Or(export.FormatLabels(a.Labels), "none")
	case kind == "expire_at" && a.ExpireAt == 0:
		return "none"
	case kind == "expire_at":
		return cli.FormatTime(a.ExpireAt)
	case !hasTime:
		return "present"
	}
	return cli.FormatTime(r.time)
}

// repairMutation returns the mutation that makes Liana match the source, or nil. It preserves the time
// and the attributes that are not compared.
func (v *verifier) repairMutation(id edgeID, source *edgeRecord, stored *lianav1.Edge) *lianav1.Mutation {
	t := &v.types[id.typeIndex]
	m := &lianav1.Mutation{Op: lianav1.MutationOp_ADD, Type: t.name, SrcId: id.src, DstType: t.to, DstId: id.dst}
	switch {
	case source == nil && v.state(id).mayHaveRow():
		// The row is invalid, or has an ID such as 007 instead of 7, so the lookup says nothing about it.
		return nil
	case source == nil:
		m.Op = lianav1.MutationOp_DELETE
		if t.def.ConflictWindow > 0 {
			m.Time = stored.GetTime() // A later time would also defeat newer adds that are still on their way.
		}
		return m
	case stored != nil && t.rowPerLabel && v.state(id).hasInvalidRow: // The update would remove the label of that row.
		return nil
	}

	a, _ := graph.DecodeAttributes([]byte(source.props)) // readSource has encoded them.
	m.Time = source.time
	m.Properties = a.Properties
	m.Labels = a.Labels
	m.ExpireAt = t.ownExpiry(source.time, a.ExpireAt)
	if stored == nil {
		return m
	}

	if t.def.ConflictWindow > 0 { // Such a type rejects updates.
		m.Op = lianav1.MutationOp_UPSERT
	} else {
		m.Op = lianav1.MutationOp_UPDATE
		m.UpdateMask = []lianav1.EdgeField{lianav1.EdgeField_ALL_FIELDS}
	}

	if !v.hasTime(source) || t.rowPerLabel {
		m.Time = stored.GetTime()
	}
	if !t.properties {
		m.Properties = stored.GetProperties()
	}
	if !t.labels {
		m.Labels = stored.GetLabels()
	}
	if !t.expiry {
		m.ExpireAt = t.ownExpiry(stored.GetTime(), stored.GetExpireAt())
	}
	return m
}
