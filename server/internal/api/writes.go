package api

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

type edgeWriter interface {
	// Mutate applies ms and returns one result per mutation. Mutations with the same source vertex
	// are applied in order. An error means that nothing was changed.
	Mutate(ctx context.Context, ms []graph.Mutation, wait graph.Wait) ([]graph.MutationResult, *graph.Token, error)
}

// These maps translate the field paths in the backend's validation errors to the field paths of
// requests that write a single edge.
var (
	edgeFields = fieldMap{
		"mutations[0].src_id", "edge.src.id", "mutations[0].dst_id", "edge.dst.id", "mutations[0].quota", "quota",
		"mutations[0].conditions", "conditions", "mutations[0]", "edge", "properties", "edge.properties",
		"labels", "edge.labels", "expire_at", "edge.expire_at", "time", "edge.time",
	}
	endpointFields = fieldMap{
		"mutations[0].src_id", "src.id", "mutations[0].dst_id", "dst.id", "mutations[0].type", "type",
		"mutations[0].time", "time", "mutations[0].labels", "labels", "mutations[0].conditions", "conditions",
	}
)

func (s *graphService) AddEdge(ctx context.Context, req *pb.AddEdgeRequest) (*pb.AddEdgeResponse, error) {
	op := graph.OpAdd
	if req.GetUpsert() {
		op = graph.OpUpsert
	}
	r, err := s.writeEdge(ctx, op, req.GetEdge(), req.GetQuota(), req)
	if err != nil {
		return nil, err
	}
	return &pb.AddEdgeResponse{
		Changed: r.Changed, Created: r.Created, Token: r.token, Count: r.Count, Hint: r.hint,
		PreviousLabel: r.PreviousLabel,
	}, nil
}

func (s *graphService) UpdateEdge(ctx context.Context, req *pb.UpdateEdgeRequest) (*pb.UpdateEdgeResponse, error) {
	r, err := s.writeEdge(ctx, graph.OpUpdate, req.GetEdge(), nil, req)
	if err != nil {
		return nil, err
	}
	return &pb.UpdateEdgeResponse{
		Changed: r.Changed, Token: r.token, Count: r.Count, Hint: r.hint, PreviousLabel: r.PreviousLabel,
	}, nil
}

func (s *graphService) DeleteEdge(ctx context.Context, req *pb.DeleteEdgeRequest) (*pb.DeleteEdgeResponse, error) {
	e := &pb.Edge{
		Src: req.GetSrc(), Type: req.GetType(), Dst: req.GetDst(), Time: req.GetTime(), Labels: req.GetLabels(),
	}
	r, err := s.writeEdge(ctx, graph.OpDelete, e, nil, req)
	if err != nil {
		return nil, err
	}
	return &pb.DeleteEdgeResponse{
		Changed: r.Changed, Token: r.token, Count: r.Count, Hint: r.hint, PreviousLabel: r.PreviousLabel,
	}, nil
}

func (s *graphService) ToggleEdge(ctx context.Context, req *pb.ToggleEdgeRequest) (*pb.ToggleEdgeResponse, error) {
	r, err := s.writeEdge(ctx, graph.OpToggle, req.GetEdge(), req.GetQuota(), req)
	if err != nil {
		return nil, err
	}
	return &pb.ToggleEdgeResponse{
		Exists: r.Created, Token: r.token, Count: r.Count, Hint: r.hint, PreviousLabel: r.PreviousLabel,
	}, nil
}

// edgeWriteOptions provides the fields that are common to all requests that write a single edge.
type edgeWriteOptions interface {
	GetToken() string
	GetWait() pb.Wait
	identified
	GetReturnCount() bool
	GetAllow1970() bool
	GetConditions() []*pb.Condition
}

type edgeWriteResult struct {
	graph.MutationResult
	token string
	hint  *pb.WriteHint
}

func (s *graphService) writeEdge(
	ctx context.Context, op graph.Op, e *pb.Edge, quota *pb.Quota, opts edgeWriteOptions,
) (r edgeWriteResult, err error) {
	fields := edgeFields
	if op == graph.OpDelete {
		fields = endpointFields
	}
	session, err := s.sessions.write(opts.GetToken())
	if err != nil {
		return r, err
	}
	wait, err := decodeWait(opts.GetWait())
	if err != nil {
		return r, err
	}
	if opts.GetReturnCount() && wait == graph.WaitForward {
		return r, graph.Invalidf("return_count", "only if wait is BOTH",
			"with wait FORWARD, the write returns before the destination's count is updated")
	}
	m := graph.Mutation{Op: op, Time: e.GetTime(), Quota: decodeQuota(quota)}
	if o, ok := opts.(interface{ GetAllowOld() bool }); ok { // A toggle lacks the field.
		m.AllowOld = o.GetAllowOld()
	}
	if m.ID, err = decodeWriteID(opts); err != nil {
		return r, err
	}
	m.Props, err = decodeAttributes(e)
	if err = cmp.Or(graph.ValidateTimeUnit("time", m.Time, opts.GetAllow1970()), err); err != nil {
		return r, fields.rename(err)
	}
	var def *graph.EdgeTypeDef
	ctx, err = s.ids.write(ctx, func(sc schemaCodec) (err error) {
		def, _ = sc.EdgeType(e.GetType())
		sc = sc.creating(def != nil && needsStableIDs(def, &m))
		def, m.Src, m.Dst, err = sc.decodeEndpoints(e.GetType(), e.GetSrc(), e.GetDst())
		if err != nil && op != graph.OpDelete {
			return prefixField("edge", err)
		}
		if err == nil {
			m.Conditions, err = sc.decodeConditions(def, opts.GetConditions())
			err = cmp.Or(checkDeleteTime(def, &m), err)
		}
		return err
	}, func(md *graph.Metadata) error {
		m.Type = def.ID
		return fields.rename(md.NormalizeMutations(md.Schema(), []graph.Mutation{m}))
	})
	if err != nil {
		return r, err
	}
	// Storage swaps the endpoints of a symmetric edge whose source has the larger ID. It would then count the
	// edges of the wrong vertex.
	m.Type, m.ReturnCount = def.ID, opts.GetReturnCount() && !(def.Symmetric && m.Src > m.Dst)
	if r.MutationResult, err = s.mutateOne(ctx, &session, def, m, wait); err != nil {
		return r, fields.rename(err)
	}
	if opts.GetReturnCount() {
		r.Count = s.countAfterWrite(ctx, def, m.Dst, session.Token, &r.MutationResult)
	}
	r.token, r.hint = session.extend(ctx, r.Token), s.hints.forEdge(def, m.Src)
	return r, nil
}

// needsStableIDs reports whether a mutation must assign permanent internal IDs to string IDs that
// have none yet. Mutations that may add an edge need them, and so do deletes with a write ID.
// Otherwise, if the edge were added between a delete and its retry, the retry would have different
// internal IDs and would not be recognized as a duplicate. A delete that is remembered needs them too.
func needsStableIDs(def *graph.EdgeTypeDef, m *graph.Mutation) bool {
	return m.Op.MayAdd() || m.ID.IsSet() || def.ConflictWindow > 0
}

// mutateOne applies a single mutation. An edge is stored in its source's list and then copied to
// its destination's list. If the backend reports that the copy is still pending, mutateOne returns
// an error and puts the mutation's result in the error's metadata.
func (s *graphService) mutateOne(
	ctx context.Context, session *session, def *graph.EdgeTypeDef, m graph.Mutation, wait graph.Wait,
) (graph.MutationResult, error) {
	r, err := s.combiner.mutate(ctx, def, m, wait)
	if err != nil {
		return r, err
	}
	if m.Op == graph.OpToggle && def.Labels != graph.NoLabels { // A toggle also reports a new label as created.
		a, _ := graph.DecodeAttributes(m.Props) // The handler encoded them.
		if len(a.Labels) > 0 && a.Labels[0] != r.PreviousLabel {
			r.Created = true
		}
	}
	s.metrics.CountOutcomes([]pb.Outcome{encodeOutcome(r.Outcome)})
	switch r.Outcome {
	case graph.Missing:
		return r, graph.ErrNoEdge
	case graph.InversePending:
		return r, rpcerr.WithMetadata(cmp.Or(r.Err, graph.ErrInversePending),
			"changed", strconv.FormatBool(r.Changed), "created", strconv.FormatBool(r.Created), "token",
			session.extend(ctx, r.Token), "previous_label", r.PreviousLabel)
	}
	return r, r.Err
}

// requiresMore reports whether a read of slot that satisfies the token of a write may still be too old for the
// session. A session from another timeline requires nothing, because the write's token replaces it.
func requiresMore(session, write *graph.Token, slot graph.Slot) bool {
	if session == nil || write == nil || session.Timeline != write.Timeline {
		return false
	}
	pending := slices.ContainsFunc(session.Pending, func(p graph.PendingInverse) bool { return p.Dst == slot })
	return pending || session.Overflow || max(session.Position(slot), session.Floor(slot)) > write.Position(slot)
}

// countAfterWrite returns the number of edges to dst after a write. The count reflects the write and everything
// in the session's token, which may be nil. If counting fails, countAfterWrite returns nil instead of an error,
// so that the successful write is not reported as failed. Counting may use only half of the time until ctx's
// deadline, so that the write's response is still sent in time.
func (s *graphService) countAfterWrite(
	ctx context.Context, def *graph.EdgeTypeDef, dst uint64, session *graph.Token, write *graph.MutationResult,
) *uint64 {
	token := write.Token
	if requiresMore(session, token, graph.SlotOf(def.InverseList(dst).Vertex)) {
		token = &graph.Token{Timeline: session.Timeline}
		token.Merge(session)
		token.Merge(write.Token)
	} else if write.Count != nil {
		return write.Count
	}
	timeout := graph.LeaderTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	b := s.lookups.newBatch()
	defer b.release()
	b.addList(listLookup{kind: graph.LookupCount, dir: graph.In}, []*graph.EdgeTypeDef{def}, dst)
	opts := graph.ReadOptions{Level: graph.AtLeastAsFresh, Token: token, PreferLeader: true}
	if _, err := b.run(ctx, opts); err != nil {
		rpcerr.Report(ctx, s.log, err) // This logs bugs and corruption.
		return nil
	}
	return new(sumCounts(b.results))
}

func decodeQuota(q *pb.Quota) *graph.Quota {
	if q == nil {
		return nil
	}
	return &graph.Quota{
		Name: q.Name, Limit: q.Limit, PeriodSeconds: q.PeriodSeconds, UTCOffsetSeconds: int64(q.UtcOffsetSeconds),
	}
}

// checkDeleteTime rejects a delete whose time would be ignored.
func checkDeleteTime(def *graph.EdgeTypeDef, m *graph.Mutation) error {
	if m.Op == graph.OpDelete && m.Time != 0 && def.ConflictWindow == 0 {
		return graph.Invalidf("time", "0 with DELETE", "DELETE removes the edge regardless of its time; "+
			"omit the time, or declare conflicts.by_time for edge type %q", def.Name)
	}
	return nil
}

// decodeConditions converts the conditions of a write of an edge of type def.
func (sc schemaCodec) decodeConditions(def *graph.EdgeTypeDef, in []*pb.Condition) (out []graph.Condition, _ error) {
	if len(in) > graph.MaxConditions {
		return nil, graph.Invalidf("conditions", fmt.Sprintf("at most %d", graph.MaxConditions), "got %d", len(in))
	}
	for i, c := range in {
		field, dir := elementPath("conditions", i)+".type", graph.Out
		if c.GetReverse() {
			dir = graph.In
		}
		other, dir, err := sc.decodeDirectedType(field, c.GetType(), dir)
		if err != nil {
			return nil, err
		}
		variants := other.Select(def.From, dir, def.To)
		if len(variants) == 0 {
			return nil, graph.Invalidf(field, "an edge type between the vertex types of the write",
				"%q does not connect %s and %s in that direction; check the field reverse",
				c.GetType(), sc.VertexTypeName(def.From), sc.VertexTypeName(def.To))
		}
		out = append(out, graph.Condition{Type: variants[0].ID, Reverse: dir == graph.In, Absent: c.GetAbsent()})
	}
	return out, nil
}
