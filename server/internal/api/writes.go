package api

import (
	"context"
	"strconv"
	"time"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

type mutator interface {
	// Mutate applies ms and returns one result per mutation. Mutations with the same source vertex
	// are applied in order. An error means that nothing was changed.
	Mutate(ctx context.Context, ms []graph.Mutation, wait graph.Wait) ([]graph.MutationResult, *graph.Token, error)
}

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

// preparedMutation is a Prepared that writes one edge.
type preparedMutation struct {
	batchMember
	service     *graphService
	def         *graph.EdgeTypeDef
	mutation    graph.Mutation
	returnCount bool
	result      graph.MutationResult // set by apply
}

// prepare decodes a request that writes a single edge.
func (s *graphService) prepare(ctx context.Context, req edgeWriteRequest) (Prepared, error) {
	session, err := s.sessions.write(req.GetToken())
	if err != nil {
		return nil, err
	}
	wait, err := decodeEdgeWait(req)
	if err != nil {
		return nil, err
	}
	request, err := decodeEdgeWrite(req)
	if err != nil {
		return nil, err
	}

	// The context records which schema gave the names their meaning, so that the shard can reject an outdated one.
	ctx, sc, err := s.ids.beginWrite(ctx)
	if err != nil {
		return nil, err
	}
	def, m, err := s.resolveMutation(ctx, sc, &request)
	if err != nil {
		return nil, err
	}

	// Storage swaps the endpoints of a symmetric edge whose source has the larger ID. It would then count the
	// edges of the wrong vertex.
	swapped := def.Symmetric && m.Src > m.Dst
	m.ReturnCount = req.GetReturnCount() && !swapped
	m.Single = true

	// A batch responds when its slowest write does. Only writes that wait for the same shards may share one.
	owners := s.owners()
	forward, dst := def.Locate(m.Src, m.Dst)
	key := batchKey{
		schemaVersion: graph.SchemaVersionFrom(ctx),
		shard:         owners.OfSlot(graph.SlotOf(forward.Vertex)).Shard,
		inverseShard:  owners.OfSlot(graph.SlotOf(def.InverseList(dst).Vertex)).Shard,
		wait:          wait,
	}

	return &preparedMutation{
		batchMember: batchMember{
			ctx:     ctx,
			key:     key,
			session: session,
		},
		service:     s,
		def:         def,
		mutation:    m,
		returnCount: req.GetReturnCount(),
	}, nil
}

// resolveMutation returns the edge type of a request, and its mutation with the final IDs of both endpoints.
func (s *graphService) resolveMutation(
	ctx context.Context, sc schemaCodec, request *unresolvedMutation,
) (*graph.EdgeTypeDef, graph.Mutation, error) {
	def, m, err := request.decodeNames(sc)
	if err != nil {
		return nil, graph.Mutation{}, err
	}
	if !sc.hasStringIDs() {
		return def, m, nil
	}

	// Resolving a string ID can add it to the dictionary. Validate first, so that an invalid request changes nothing.
	md := s.ids.dict.Meta()
	if err := md.NormalizeMutations(md.Schema(), []graph.Mutation{m}); err != nil {
		return nil, graph.Mutation{}, requestFields(m.Op).rename(err)
	}

	changed, err := sc.stringIDs.resolve(ctx, graph.ReadOptions{Level: graph.Linearizable})
	if err != nil {
		return nil, graph.Mutation{}, err
	}
	if !changed {
		return def, m, nil
	}

	// m holds a provisional ID. The codec now returns the final ones.
	return request.decodeNames(sc)
}

func (m *preparedMutation) apply(ctx context.Context, batch []Prepared) error {
	mutations := make([]graph.Mutation, len(batch))
	for i, other := range batch {
		mutations[i] = other.(*preparedMutation).mutation
	}

	results, _, err := m.service.backend.Mutate(ctx, mutations, m.key.wait)
	if err != nil {
		return err
	}

	for i, other := range batch {
		other.(*preparedMutation).result = results[i]
	}
	return nil
}

func (m *preparedMutation) Finish() (any, error) {
	retryAloneIfNeeded(m, m.result.Err)

	fields := requestFields(m.mutation.Op)
	if m.err != nil {
		return nil, fields.rename(m.err)
	}
	m.service.metrics.CountOutcomes([]pb.Outcome{encodeOutcome(m.result.Outcome)})
	if err := m.resultError(); err != nil {
		return nil, fields.rename(err)
	}

	var count *uint64
	if m.returnCount {
		count = m.service.countAfterWrite(m.ctx, m.def, m.mutation.Dst, m.session.Token, &m.result)
	}
	return m.response(count), nil
}

// response returns the response to a write that has succeeded. count may be nil.
func (m *preparedMutation) response(count *uint64) any {
	r := &m.result
	token := m.session.extend(m.ctx, r.Token)
	hint := m.service.hints.forEdge(m.def, m.mutation.Src)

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
func (m *preparedMutation) created() bool {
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
func (m *preparedMutation) resultError() error {
	r := &m.result
	switch r.Outcome {
	case graph.Missing:
		return graph.ErrNoEdge
	case graph.InversePending:
		metadata := []string{
			"changed", strconv.FormatBool(r.Changed),
			"created", strconv.FormatBool(m.created()),
			"token", m.session.extend(m.ctx, r.Token),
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
