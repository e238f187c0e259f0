package api

import (
	"cmp"
	"context"
	"fmt"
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
	return writeAlone[pb.AddEdgeResponse](s.prepare(ctx, req))
}

func (s *graphService) UpdateEdge(ctx context.Context, req *pb.UpdateEdgeRequest) (*pb.UpdateEdgeResponse, error) {
	return writeAlone[pb.UpdateEdgeResponse](s.prepare(ctx, req))
}

func (s *graphService) DeleteEdge(ctx context.Context, req *pb.DeleteEdgeRequest) (*pb.DeleteEdgeResponse, error) {
	return writeAlone[pb.DeleteEdgeResponse](s.prepare(ctx, req))
}

func (s *graphService) ToggleEdge(ctx context.Context, req *pb.ToggleEdgeRequest) (*pb.ToggleEdgeResponse, error) {
	return writeAlone[pb.ToggleEdgeResponse](s.prepare(ctx, req))
}

// edgeWriteRequest provides the fields that are common to all requests that write a single edge.
type edgeWriteRequest interface {
	writeRequest
	GetWait() pb.Wait
	GetReturnCount() bool
	GetAllow1970() bool
	GetConditions() []*pb.Condition
}

// edgeWrite is a Write of one edge.
type edgeWrite struct {
	writeState
	service     *graphService
	def         *graph.EdgeTypeDef
	mutation    graph.Mutation
	returnCount bool
	result      graph.MutationResult
}

// prepare decodes a request that writes a single edge.
func (s *graphService) prepare(ctx context.Context, req edgeWriteRequest) (_ Write, err error) {
	w := &edgeWrite{service: s, returnCount: req.GetReturnCount()}
	m := &w.mutation
	edge, err := decodeOperation(m, req)
	if err != nil {
		return nil, err
	}

	if w.session, err = s.sessions.write(req.GetToken()); err != nil {
		return nil, err
	}
	wait, err := decodeWait(req.GetWait())
	if err != nil {
		return nil, err
	}
	if w.returnCount && wait == graph.WaitForward {
		return nil, graph.Invalidf("return_count", "only if wait is BOTH",
			"with wait FORWARD, the write returns before the destination's count is updated")
	}

	if m.ID, err = decodeWriteID(req); err != nil {
		return nil, err
	}
	m.Time = edge.GetTime()
	m.Props, err = decodeAttributes(edge)
	if err = cmp.Or(graph.ValidateTimeUnit("time", m.Time, req.GetAllow1970()), err); err != nil {
		return nil, w.fields().rename(err)
	}

	decode := func(sc schemaCodec) error { return w.decodeNames(sc, edge, req.GetConditions()) }
	validate := func(md *graph.Metadata) error {
		return w.fields().rename(md.NormalizeMutations(md.Schema(), []graph.Mutation{*m}))
	}
	if w.ctx, err = s.ids.write(ctx, decode, validate); err != nil {
		return nil, err
	}

	// Storage swaps the endpoints of a symmetric edge whose source has the larger ID. It would then count the
	// edges of the wrong vertex.
	m.ReturnCount = w.returnCount && !(w.def.Symmetric && m.Src > m.Dst)
	m.Single = true

	owners := s.owners()
	forward, dst := w.def.Locate(m.Src, m.Dst)
	w.class = writeClass{
		schemaRevision: graph.SchemaRevisionFrom(w.ctx),
		shard:          owners.OfSlot(graph.SlotOf(forward.Vertex)).Shard,
		inverseShard:   owners.OfSlot(graph.SlotOf(w.def.InverseList(dst).Vertex)).Shard,
		wait:           wait,
	}
	return w, nil
}

// decodeOperation sets the fields of m that differ between the kinds of request, and returns the request's edge.
func decodeOperation(m *graph.Mutation, req edgeWriteRequest) (*pb.Edge, error) {
	switch req := req.(type) {
	case *pb.AddEdgeRequest:
		m.Op = graph.OpAdd
		if req.GetUpsert() {
			m.Op = graph.OpUpsert
		}
		m.Quota = decodeQuota(req.GetQuota())
		m.AllowOld = req.GetAllowOld()
		return req.GetEdge(), nil

	case *pb.UpdateEdgeRequest:
		m.Op = graph.OpUpdate
		m.AllowOld = req.GetAllowOld()
		return req.GetEdge(), nil

	case *pb.ToggleEdgeRequest:
		m.Op = graph.OpToggle
		m.Quota = decodeQuota(req.GetQuota())
		return req.GetEdge(), nil

	case *pb.DeleteEdgeRequest:
		m.Op = graph.OpDelete
		m.AllowOld = req.GetAllowOld()
		return &pb.Edge{
			Src:    req.GetSrc(),
			Type:   req.GetType(),
			Dst:    req.GetDst(),
			Time:   req.GetTime(),
			Labels: req.GetLabels(),
		}, nil
	}
	return nil, errNoSingleWrite(req)
}

// decodeNames sets the parts of w that depend on the schema.
func (w *edgeWrite) decodeNames(sc schemaCodec, edge *pb.Edge, conditions []*pb.Condition) (err error) {
	m := &w.mutation
	if sc.stringIDs != nil {
		def, ok := sc.EdgeType(edge.GetType())
		sc = sc.creating(ok && needsStableIDs(def, m))
	}

	w.def, m.Src, m.Dst, err = sc.decodeEndpoints(edge.GetType(), edge.GetSrc(), edge.GetDst())
	if err != nil && m.Op != graph.OpDelete {
		return prefixField("edge", err)
	}
	if err != nil {
		return err
	}

	m.Type = w.def.ID
	m.Conditions, err = sc.decodeConditions(w.def, conditions)
	return cmp.Or(checkDeleteTime(w.def, m), err)
}

func (w *edgeWrite) fields() fieldMap {
	if w.mutation.Op == graph.OpDelete {
		return endpointFields
	}
	return edgeFields
}

func (w *edgeWrite) apply(ctx context.Context, batch []Write) error {
	mutations := make([]graph.Mutation, len(batch))
	for i, other := range batch {
		mutations[i] = other.(*edgeWrite).mutation
	}

	results, _, err := w.service.backend.Mutate(ctx, mutations, w.class.wait)
	if err != nil {
		return err
	}

	for i, other := range batch {
		other.(*edgeWrite).result = results[i]
	}
	return nil
}

func (w *edgeWrite) Finish() (any, error) {
	s := w.service
	m := &w.mutation
	r := &w.result
	repeatIfBlameless(w, r.Err)
	if err := w.checkResult(); err != nil {
		return nil, w.fields().rename(err)
	}

	var count *uint64
	if w.returnCount {
		count = s.countAfterWrite(w.ctx, w.def, m.Dst, w.session.Token, r)
	}
	token := w.session.extend(w.ctx, r.Token)
	hint := s.hints.forEdge(w.def, m.Src)

	switch m.Op {
	case graph.OpUpdate:
		return &pb.UpdateEdgeResponse{
			Changed:       r.Changed,
			Token:         token,
			Count:         count,
			Hint:          hint,
			PreviousLabel: r.PreviousLabel,
		}, nil

	case graph.OpDelete:
		return &pb.DeleteEdgeResponse{
			Changed:       r.Changed,
			Token:         token,
			Count:         count,
			Hint:          hint,
			PreviousLabel: r.PreviousLabel,
		}, nil

	case graph.OpToggle:
		return &pb.ToggleEdgeResponse{
			Exists:        r.Created,
			Token:         token,
			Count:         count,
			Hint:          hint,
			PreviousLabel: r.PreviousLabel,
		}, nil
	}

	return &pb.AddEdgeResponse{
		Changed:       r.Changed,
		Created:       r.Created,
		Token:         token,
		Count:         count,
		Hint:          hint,
		PreviousLabel: r.PreviousLabel,
	}, nil
}

// needsStableIDs reports whether a mutation must assign permanent internal IDs to string IDs that
// have none yet. Mutations that may add an edge need them, and so do deletes with a write ID.
// Otherwise, if the edge were added between a delete and its retry, the retry would have different
// internal IDs and would not be recognized as a duplicate. A delete that is remembered needs them too.
func needsStableIDs(def *graph.EdgeTypeDef, m *graph.Mutation) bool {
	return m.Op.MayAdd() || m.ID.IsSet() || def.ConflictWindow > 0
}

// checkResult records the outcome of the write, and returns its error. An edge is stored in its source's list and
// then copied to its destination's list. If the copy is still pending, the error's metadata holds the result.
func (w *edgeWrite) checkResult() error {
	if w.err != nil {
		return w.err
	}

	m := &w.mutation
	r := &w.result
	if m.Op == graph.OpToggle && w.def.Labels != graph.NoLabels { // A toggle also reports a new label as created.
		a, _ := graph.DecodeAttributes(m.Props) // The handler encoded them.
		if len(a.Labels) > 0 && a.Labels[0] != r.PreviousLabel {
			r.Created = true
		}
	}
	w.service.metrics.CountOutcomes([]pb.Outcome{encodeOutcome(r.Outcome)})

	switch r.Outcome {
	case graph.Missing:
		return graph.ErrNoEdge
	case graph.InversePending:
		return rpcerr.WithMetadata(cmp.Or(r.Err, graph.ErrInversePending),
			"changed", strconv.FormatBool(r.Changed),
			"created", strconv.FormatBool(r.Created),
			"token", w.session.extend(w.ctx, r.Token),
			"previous_label", r.PreviousLabel)
	}
	return r.Err
}

// requiresMore reports whether a read of slot that satisfies the token of a write may still be too old for the
// session. A session from another timeline requires nothing, because the write's token replaces it.
func requiresMore(session, write *graph.Token, slot graph.Slot) bool {
	if session == nil || write == nil || session.Timeline != write.Timeline {
		return false
	}
	return !session.Requirement(slot, slot).MetAt(write.Position(slot))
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
		Name:             q.Name,
		Limit:            q.Limit,
		PeriodSeconds:    q.PeriodSeconds,
		UTCOffsetSeconds: int64(q.UtcOffsetSeconds),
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
			return nil, graph.Invalidf(field, "an edge type between the vertex types of the write",
				"%q does not connect %s and %s in that direction; check the field reverse",
				c.GetType(), sc.VertexTypeName(def.From), sc.VertexTypeName(def.To))
		}

		out = append(out, graph.Condition{Type: variants[0].ID, Reverse: dir == graph.In, Absent: c.GetAbsent()})
	}

	return out, nil
}
