package api

import (
	"fmt"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// These maps translate the field paths in the backend's validation errors to the field paths of
// requests that write a single edge.
var (
	edgeFields = fieldMap{
		"mutations[0].src_id", "edge.src.id", "mutations[0].dst_id", "edge.dst.id", "mutations[0].quota", "quota",
		"mutations[0].conditions", "conditions", "mutations[0].update_mask", "update_mask",
		"mutations[0]", "edge", "properties", "edge.properties",
		"labels", "edge.labels", "expire_at", "edge.expire_at", "time", "edge.time",
	}
	endpointFields = fieldMap{
		"mutations[0].src_id", "src.id", "mutations[0].dst_id", "dst.id", "mutations[0].type", "type",
		"mutations[0].time", "time", "mutations[0].labels", "labels", "mutations[0].conditions", "conditions",
	}
)

// requestFields returns the field paths of the request that writes a single edge with op.
func requestFields(op graph.Op) fieldMap {
	if op == graph.OpDelete {
		return endpointFields
	}
	return edgeFields
}

// edgeWriteRequest provides the fields that are common to all requests that write a single edge.
type edgeWriteRequest interface {
	writeRequest
	GetWait() pb.Wait
	GetReturnCount() bool
	GetAllow1970() bool
	GetConditions() []*pb.Condition
}

// decodeEdgeWait returns what the write waits for before it responds.
func decodeEdgeWait(req edgeWriteRequest) (graph.Wait, error) {
	wait, err := decodeWait(req.GetWait())
	if err != nil {
		return 0, err
	}
	if req.GetReturnCount() && wait == graph.WaitForward {
		return 0, graph.Invalidf("return_count", "only if wait is BOTH",
			"with wait FORWARD, the write returns before the destination's count is updated")
	}
	return wait, nil
}

// decodeEdgeWrite sets m from req, and returns its edge type. An endpoint with a string ID may get a provisional
// internal ID until sc has resolved it; see requestIDs.resolve.
func (sc schemaCodec) decodeEdgeWrite(req edgeWriteRequest, m *graph.Mutation) (*graph.EdgeTypeDef, error) {
	edge, err := decodeOperation(req, m)
	if err != nil {
		return nil, err
	}
	if m.ID, err = decodeWriteID(req); err != nil {
		return nil, err
	}

	if !m.Keep.Has(graph.FieldTime) {
		m.Time = edge.GetTime()
	}
	if err := graph.ValidateTimeUnit("time", m.Time, req.GetAllow1970()); err != nil {
		return nil, requestFields(m.Op).rename(err)
	}
	if m.Props, err = decodeAttributes(edge); err != nil {
		return nil, requestFields(m.Op).rename(err)
	}

	def, err := sc.decodeNames(edge, m)
	if err != nil {
		return nil, err
	}

	var edgeTime int64
	if req, ok := req.(*pb.DeleteEdgeRequest); ok {
		edgeTime = req.GetEdgeTime()
	}
	if err := resolveDeleteTime(def, m, edgeTime); err != nil {
		return nil, err
	}

	m.Conditions, err = sc.decodeConditions(def, req.GetConditions())
	return def, err
}

// decodeOperation resets m to the fields that differ between the kinds of request, and returns the request's edge.
func decodeOperation(req edgeWriteRequest, m *graph.Mutation) (*pb.Edge, error) {
	switch req := req.(type) {
	case *pb.AddEdgeRequest:
		*m = graph.Mutation{Op: graph.OpAdd, Quota: decodeQuota(req.GetQuota()), AllowOld: req.GetAllowOld()}
		if req.GetUpsert() {
			m.Op = graph.OpUpsert
		}
		return req.GetEdge(), nil

	case *pb.UpdateEdgeRequest:
		keep, err := decodeKeptFields(graph.OpUpdate, req.GetUpdateMask(), req.GetEdge())
		*m = graph.Mutation{Op: graph.OpUpdate, Keep: keep}
		return req.GetEdge(), err

	case *pb.ToggleEdgeRequest:
		*m = graph.Mutation{Op: graph.OpToggle, Quota: decodeQuota(req.GetQuota())}
		return req.GetEdge(), nil

	case *pb.DeleteEdgeRequest:
		*m = graph.Mutation{Op: graph.OpDelete, AllowOld: req.GetAllowOld()}
		edge := &pb.Edge{
			Src:    req.GetSrc(),
			Type:   req.GetType(),
			Dst:    req.GetDst(),
			Time:   req.GetTime(),
			Labels: req.GetLabels(),
		}
		return edge, nil
	}
	return nil, errNoSingleWrite(req)
}

// decodeNames sets the type and the endpoints of m, and returns that type.
func (sc schemaCodec) decodeNames(edge *pb.Edge, m *graph.Mutation) (*graph.EdgeTypeDef, error) {
	if sc.stringIDs != nil {
		def, ok := sc.EdgeType(edge.GetType())
		sc = sc.creating(ok && needsStableIDs(def, m))
	}

	def, src, dst, err := sc.decodeEndpoints(edge.GetType(), edge.GetSrc(), edge.GetDst())
	if err != nil {
		if m.Op != graph.OpDelete { // Only a delete has its endpoints at the top level of the request.
			err = graph.PrefixField("edge", err)
		}
		return nil, err
	}

	m.Type = def.ID
	m.Src = src
	m.Dst = dst
	return def, nil
}

// needsStableIDs reports whether a mutation must assign permanent internal IDs to string IDs that
// have none yet. Mutations that may add an edge need them, and so do deletes with a write ID.
// Otherwise, if the edge were added between a delete and its retry, the retry would have different
// internal IDs and would not be recognized as a duplicate. A delete that is remembered needs them too.
func needsStableIDs(def *graph.EdgeTypeDef, m *graph.Mutation) bool {
	return m.Op.MayAdd() || m.ID.IsSet() || def.ConflictWindow > 0
}

func decodeQuota(q *pb.Quota) *graph.Quota {
	if q == nil {
		return nil
	}
	return &graph.Quota{
		Name:             q.Name,
		Limit:            q.Limit,
		PeriodSeconds:    q.PeriodSeconds,
		UTCOffsetSeconds: int64(q.UtcOffsetSeconds),
		TimeZone:         q.TimeZone,
	}
}

// encodeQuotaStatus returns nil for the result of a write without a quota.
func encodeQuotaStatus(s graph.QuotaStatus) *pb.QuotaStatus {
	if s.ResetAt == 0 {
		return nil
	}
	return &pb.QuotaStatus{Remaining: s.Remaining, ResetAt: s.ResetAt}
}

// resolveDeleteTime rejects a time that would be ignored. If the type resolves conflicts by time, it gives a delete
// without a time that of the caller's edge.
func resolveDeleteTime(def *graph.EdgeTypeDef, m *graph.Mutation, edgeTime int64) error {
	switch isDelete := m.Op == graph.OpDelete; {
	case !isDelete && edgeTime != 0:
		return graph.Invalidf("edge_time", "0 unless op is DELETE", "set the field time instead")
	case isDelete && m.Time != 0 && def.ConflictWindow == 0:
		return graph.Invalidf("time", "0 with DELETE", "DELETE removes the edge regardless of its time; "+
			"omit the time, or declare conflicts.by_time for edge type %q", def.Name)
	case m.Time == 0 && edgeTime != 0 && def.ConflictWindow > 0:
		// An edge that the caller has read can be older than the window. Unlike an add, a delete of any age is
		// safe, because it needs no tombstone to tell whether it wins.
		m.Time = edgeTime
		m.AllowOld = true
	}
	return nil
}

// decodeConditions converts the conditions of a write of an edge of type def.
func (sc schemaCodec) decodeConditions(def *graph.EdgeTypeDef, in []*pb.Condition) (out []graph.Condition, _ error) {
	if len(in) > graph.MaxConditions {
		return nil, graph.Invalidf("conditions", fmt.Sprintf("at most %d", graph.MaxConditions), "got %d", len(in))
	}

	for i, c := range in {
		field := elementPath("conditions", i) + ".type"
		dir := graph.Out
		if c.GetReverse() {
			dir = graph.In
		}
		other, dir, err := sc.decodeDirectedType(field, c.GetType(), dir)
		if err != nil {
			return nil, err
		}

		variants := other.Select(def.From, dir, def.To)
		if len(variants) == 0 {
			return nil, &graph.InvalidError{
				Field: field,
				Limit: "an edge type between the vertex types of the write",
				Msg: fmt.Sprintf("%q does not connect %s and %s in that direction; check the field reverse, "+
					"which an inverse name implies",
					c.GetType(), sc.VertexTypeName(def.From), sc.VertexTypeName(def.To)),
				Cause: graph.WrongDirection,
			}
		}

		out = append(out, graph.Condition{Type: variants[0].ID, Reverse: dir == graph.In, Absent: c.GetAbsent()})
	}

	return out, nil
}
