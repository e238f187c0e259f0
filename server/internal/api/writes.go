package api

import (
	"context"
	"strconv"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/batching"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

type mutator interface {
	// Mutate applies ms and returns one result per mutation. Mutations with the same source vertex
	// are applied in order. An error means that nothing was changed.
	Mutate(ctx context.Context, ms []graph.Mutation, wait graph.Wait) ([]graph.MutationResult, *graph.Token, error)
}

func (s *graphService) AddEdge(ctx context.Context, req *pb.AddEdgeRequest) (*pb.AddEdgeResponse, error) {
	return responseAs[pb.AddEdgeResponse](s.writeAlone(ctx, req))
}

func (s *graphService) UpdateEdge(ctx context.Context, req *pb.UpdateEdgeRequest) (*pb.UpdateEdgeResponse, error) {
	return responseAs[pb.UpdateEdgeResponse](s.writeAlone(ctx, req))
}

func (s *graphService) DeleteEdge(ctx context.Context, req *pb.DeleteEdgeRequest) (*pb.DeleteEdgeResponse, error) {
	return responseAs[pb.DeleteEdgeResponse](s.writeAlone(ctx, req))
}

func (s *graphService) ToggleEdge(ctx context.Context, req *pb.ToggleEdgeRequest) (*pb.ToggleEdgeResponse, error) {
	return responseAs[pb.ToggleEdgeResponse](s.writeAlone(ctx, req))
}

func (s *graphService) writeAlone(ctx context.Context, req edgeWriteRequest) (proto.Message, error) {
	g := WriteGroup{edges: s}
	g.begin(ctx, s.ids, s.owners())
	return g.serveOne(ctx, req)
}

// edgeBatch is a WriteBatch of edges. Its slices have one element for each write.
type edgeBatch struct {
	batchState
	wait      graph.Wait
	writes    []edgeWrite
	mutations []graph.Mutation
	results   []graph.MutationResult
	hint      *pb.WriteHint // for the edge type of the first write
}

// edgeWrite is what a response needs besides the mutation and its result.
type edgeWrite struct {
	session     session
	def         *graph.EdgeTypeDef
	dst         uint64 // as in the request, because the backend may swap the endpoints of the mutation
	returnCount bool
}

// addEdge decodes a request that writes a single edge.
func (g *WriteGroup) addEdge(req edgeWriteRequest, alone bool) (batch int, err error) {
	w := edgeWrite{returnCount: req.GetReturnCount()}
	if w.session, err = g.edges.sessions.write(req.GetToken()); err != nil {
		return 0, err
	}
	wait, err := decodeEdgeWait(req)
	if err != nil {
		return 0, err
	}

	var m graph.Mutation
	earlierIDs := g.countStringIDs()
	if err := w.decode(g.codec, req, &m); err != nil {
		return 0, err
	}

	// Resolving a string ID can add it to the dictionary. Validate first, so that an invalid request changes nothing.
	hasStringIDs := g.countStringIDs() > earlierIDs
	if hasStringIDs {
		md := g.ids.dict.Meta()
		if err := md.NormalizeMutations(md.Schema(), []graph.Mutation{m}); err != nil {
			return 0, requestFields(m.Op).rename(err)
		}
	}

	// A batch responds when its slowest write does. Only writes that wait for the same shards may share one.
	forward, dst := w.def.Locate(m.Src, m.Dst)
	key := batchKey{
		shard:        g.owners.OfSlot(graph.SlotOf(forward.Vertex)).Shard,
		inverseShard: g.owners.OfSlot(graph.SlotOf(w.def.InverseList(dst).Vertex)).Shard,
		wait:         wait,
		stringIDs:    hasStringIDs,
	}

	// A write that does not wait for its inverse edge needs that shard's leader only if its destination is new.
	mayNeedMore := hasStringIDs && wait == graph.WaitForward && key.shard != key.inverseShard
	key.alone = alone || mayNeedMore

	batch = g.findBatch(key, func(size int) WriteBatch {
		return &edgeBatch{
			batchState: batchState{group: g},
			wait:       wait,
			writes:     make([]edgeWrite, 0, size),
			mutations:  make([]graph.Mutation, 0, size),
		}
	})

	b := g.batches[batch].(*edgeBatch)
	i := len(b.writes)
	b.writes = append(b.writes, w)
	b.mutations = append(b.mutations, m)
	if hasStringIDs {
		b.decoders = append(b.decoders, func(sc schemaCodec) error {
			return b.writes[i].decode(sc, req, &b.mutations[i])
		})
	}
	return batch, nil
}

// decode sets m and the fields of w that depend on the schema.
func (w *edgeWrite) decode(sc schemaCodec, req edgeWriteRequest, m *graph.Mutation) (err error) {
	if w.def, err = sc.decodeEdgeWrite(req, m); err != nil {
		return err
	}
	w.dst = m.Dst

	// Storage swaps the endpoints of a symmetric edge whose source has the larger ID. It would then count the
	// edges of the wrong vertex.
	swapped := w.def.Symmetric && m.Src > m.Dst
	m.ReturnCount = w.returnCount && !swapped
	m.Single = true
	return nil
}

func (b *edgeBatch) Capacity() int { return cap(b.writes) }

func (b *edgeBatch) Apply(ctx context.Context) {
	s := b.group.edges
	b.apply(ctx, func(ctx context.Context) (err error) {
		b.results, _, err = s.backend.Mutate(ctx, b.mutations, b.wait)
		return err
	})

	if b.err == nil {
		b.hint = s.hints.forEdge(b.writes[0].def, b.mutations[0].Src)
		b.countOutcomes()
	}
}

func (b *edgeBatch) countOutcomes() {
	outcomes := make([]pb.Outcome, 0, len(b.results))
	for i := range b.results {
		if !b.mustRepeat(i) {
			outcomes = append(outcomes, encodeOutcome(b.results[i].Outcome))
		}
	}
	b.group.edges.metrics.CountOutcomes(outcomes)
}

// mustRepeat reports whether write i has had no effect, and may succeed without the others.
func (b *edgeBatch) mustRepeat(i int) bool {
	switch {
	case len(b.writes) == 1:
		return false
	case b.err != nil:
		return batching.MayConcernOneWrite(b.err)
	}
	return batching.MayConcernAnotherWrite(b.results[i].Err)
}

func (b *edgeBatch) Response(ctx context.Context, i int) (proto.Message, error) {
	if b.mustRepeat(i) {
		return nil, ErrRepeatAlone
	}

	fields := requestFields(b.mutations[i].Op)
	if b.err != nil {
		return nil, fields.rename(b.err)
	}

	s := b.group.edges
	m := appliedMutation{edgeWrite: &b.writes[i], mutation: &b.mutations[i], result: &b.results[i]}
	if err := m.resultError(ctx); err != nil {
		return nil, fields.rename(err)
	}

	var count *uint64
	if m.returnCount {
		count = s.countAfterWrite(ctx, m.def, m.dst, m.session.Token, m.result)
	}
	hint := b.hint
	if m.def != b.writes[0].def {
		hint = s.hints.forEdge(m.def, m.mutation.Src)
	}
	return m.response(ctx, count, hint), nil
}

// appliedMutation is one write of an edgeBatch that has results.
type appliedMutation struct {
	*edgeWrite
	mutation *graph.Mutation
	result   *graph.MutationResult
}

// response returns the response to a write that has succeeded. count may be nil.
func (m *appliedMutation) response(ctx context.Context, count *uint64, hint *pb.WriteHint) proto.Message {
	r := m.result
	token := m.session.extend(ctx, r.Token)

	switch m.mutation.Op {
	case graph.OpUpdate:
		return &pb.UpdateEdgeResponse{
			Changed:       r.Changed,
			Token:         token,
			Count:         count,
			Hint:          hint,
			PreviousLabel: r.PreviousLabel,
		}

	case graph.OpDelete:
		return &pb.DeleteEdgeResponse{
			Changed:       r.Changed,
			Token:         token,
			Count:         count,
			Hint:          hint,
			PreviousLabel: r.PreviousLabel,
		}

	case graph.OpToggle:
		return &pb.ToggleEdgeResponse{
			Exists:        m.created(),
			Quota:         encodeQuotaStatus(r.Quota),
			Token:         token,
			Count:         count,
			Hint:          hint,
			PreviousLabel: r.PreviousLabel,
		}
	}

	return &pb.AddEdgeResponse{
		Changed:       r.Changed,
		Created:       m.created(),
		Quota:         encodeQuotaStatus(r.Quota),
		Token:         token,
		Count:         count,
		Hint:          hint,
		PreviousLabel: r.PreviousLabel,
	}
}

// created reports whether the write created the edge. A toggle also reports a new label as created.
func (m *appliedMutation) created() bool {
	if m.result.Created {
		return true
	}
	if m.mutation.Op != graph.OpToggle || m.def.Labels == graph.NoLabels {
		return false
	}

	attributes, _ := graph.DecodeAttributes(m.mutation.Props) // decodeEdgeWrite encoded them.
	return len(attributes.Labels) > 0 && attributes.Labels[0] != m.result.PreviousLabel
}

// resultError returns the error in the write's own result. An edge is stored in its source's list and then
// copied to its destination's list. If the copy is still pending, the error's metadata holds the result.
func (m *appliedMutation) resultError(ctx context.Context) error {
	r := m.result
	switch r.Outcome {
	case graph.Missing:
		return graph.ErrNoEdge
	case graph.InversePending:
		metadata := []string{
			"changed", strconv.FormatBool(r.Changed),
			"created", strconv.FormatBool(m.created()),
			"token", m.session.extend(ctx, r.Token),
			"previous_label", r.PreviousLabel,
		}
		if r.Quota.ResetAt != 0 {
			metadata = append(metadata,
				"remaining", strconv.FormatInt(r.Quota.Remaining, 10),
				"reset_at", strconv.FormatInt(r.Quota.ResetAt, 10))
		}
		if r.Err != nil {
			return rpcerr.WithMetadata(r.Err, metadata...)
		}
		return rpcerr.WithMetadata(graph.ErrInversePending, metadata...)
	}
	return r.Err
}

// requiresMore reports whether a read of slot that satisfies the token of a write may still be too old for the
// session.
func requiresMore(session, write *graph.Token, slot graph.Slot) bool {
	if session == nil || write == nil {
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
		token = graph.MergeTokens(session, write.Token)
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
	opts := graph.ReadOptions{Token: token, PreferLeader: true}
	if _, err := b.run(ctx, opts); err != nil {
		rpcerr.Report(ctx, s.log, err) // This logs bugs and corruption.
		return nil
	}

	return new(sumCounts(b.results))
}
