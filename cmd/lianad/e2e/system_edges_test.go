package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// mutationToggle stands for ToggleEdge, which batches do not support.
const mutationToggle pb.MutationOp = -1

type edgeMutation struct {
	op       pb.MutationOp
	edge     modelEdge
	value    edgeValue
	src, dst *pb.Vertex // the ends in the order of the request
	quota    *pb.Quota
}

func (m edgeMutation) String() string {
	return fmt.Sprintf("%v %v %v %v", m.op, m.edge, m.value, m.quota)
}

func (m edgeMutation) mayCreate() bool {
	return m.op != pb.MutationOp_DELETE && m.op != pb.MutationOp_UPDATE
}

// needsRequestID reports whether repeating the mutation could have a different effect.
func (m edgeMutation) needsRequestID() bool {
	return m.op == mutationToggle || m.quota != nil || m.edge.kind.maxOutDegree > 0
}

// edgeWrite holds the arguments that are the same in all attempts of a request.
type edgeWrite struct {
	mutations   []edgeMutation
	wait        pb.Wait
	requestID   string
	returnCount bool
}

// edgeResult is the result of one mutation. Only single writes report created and EDGE_NOT_FOUND.
type edgeResult struct {
	changed, created bool
	rejection        string // an error reason
}

type edgeResponse struct {
	results []edgeResult
	single  bool
	count   *uint64
	token   string
}

// edgeSender makes one attempt of a write.
type edgeSender func(context.Context, *daemon, edgeWrite) (edgeResponse, error)

func isLimitReason(reason string) bool {
	return reason == "QUOTA_EXCEEDED" || reason == "DEGREE_LIMIT_EXCEEDED"
}

func (c *systemClient) mayWrite(e modelEdge) bool {
	return !c.inDoubt[e] && !c.inDoubt[e.source()] && !c.inDoubt[e.destination()]
}

// drawMutations returns up to n mutations. Their edges differ, which makes a batch idempotent.
func (c *systemClient) drawMutations(n int, types ...modelEdgeType) (ms []edgeMutation) {
	for range n {
		m := edgeMutation{
			op: drawFrom(c.rng, pb.MutationOp_ADD, pb.MutationOp_ADD, pb.MutationOp_DELETE,
				drawFrom(c.rng, pb.MutationOp_UPDATE, pb.MutationOp_UPSERT)),
			edge:  c.drawEdge(types...),
			value: edgeValue{time: c.drawTime()},
		}
		if n == 1 && c.rng.Intn(3) == 0 {
			m.edge = c.drawRecentEdge()
		}
		if n == 1 && c.rng.Intn(5) == 0 {
			m.op = mutationToggle
		}
		if m.edge.dst%4 == 1 { // Only some edges get properties, because such lists bypass the cache.
			m.value.tag = drawFrom(c.rng, "", "a", "b")
		}
		if m.op == pb.MutationOp_DELETE {
			m.value = edgeValue{}
		}
		m.src, m.dst = c.drawEnds(m.edge)
		duplicate := slices.ContainsFunc(ms, func(o edgeMutation) bool { return o.edge == m.edge })
		if !duplicate && c.mayWrite(m.edge) && (!m.mayCreate() || !c.model.isHidden(m.edge)) {
			ms = append(ms, m)
		}
	}
	return ms
}

// drawQuota returns nil or a quota whose period does not end during the test.
func (c *systemClient) drawQuota(maxLimit int64) *pb.Quota {
	const hour, period = 3600, 366 * 24 * 3600
	if c.rng.Intn(2) == 0 {
		return nil
	}
	q := &pb.Quota{Name: drawFrom(c.rng, "a", "a", "b"), Limit: 1 + c.rng.Int63n(maxLimit), PeriodSeconds: period}
	if (c.s.started.Unix()+6*hour)%period < 12*hour {
		q.UtcOffsetSeconds = 18 * hour
	}
	return q
}

// drawWrite returns a write with a write ID and quotas in some cases.
func (c *systemClient) drawWrite(ms []edgeMutation) edgeWrite {
	w := edgeWrite{mutations: ms}
	if c.rng.Intn(3) == 0 || slices.ContainsFunc(ms, edgeMutation.needsRequestID) {
		w.requestID = c.newWriteID()
		for i, m := range ms {
			if m.mayCreate() && !m.edge.kind.symmetric {
				ms[i].quota = c.drawQuota(8)
			}
		}
	}
	return w
}

// writeEdges sends mutations with a random wait mode and checks their results.
func (c *systemClient) writeEdges(w edgeWrite, send edgeSender) error {
	if len(w.mutations) == 0 {
		return nil
	}
	w.wait = drawFrom(c.rng, pb.Wait_WAIT_UNSPECIFIED, pb.Wait_BOTH, pb.Wait_FORWARD, pb.Wait_FORWARD)
	w.returnCount = w.wait != pb.Wait_FORWARD && c.rng.Intn(2) == 0
	c.logf("  %v %q %v", w.wait, w.requestID, w.mutations)
	var keys []any
	c.recent = nil
	for _, m := range w.mutations {
		keys, c.recent = append(keys, m.edge), append(c.recent, m.edge)
	}
	var resp edgeResponse
	repeated, err := c.write(keys, func(ctx context.Context, d *daemon) (_ string, err error) {
		resp, err = send(ctx, d, w)
		return resp.token, err
	})
	if err = cmp.Or(err, checkOneOf("outcomes", len(resp.results), len(w.mutations))); err != nil {
		return err
	}
	for i := range w.mutations {
		err = errors.Join(err, c.applyMutation(w, resp, i, repeated))
	}
	if m := w.mutations[0]; resp.count != nil {
		c.s.count("return_count")
		l, v := modelList{m.edge.kind, vertexOf(m.dst).id, true}, c.view(pb.ReadLevel_MINIMIZE_LATENCY)
		v.covered = map[any]bool{m.edge: true}
		err = errors.Join(err, v.peers(l, nil).checkCount(l, *resp.count))
	}
	if w.requestID != "" {
		resend := func(ctx context.Context, d *daemon) error {
			again, err := send(ctx, d, w)
			return cmp.Or(err, checkOneOf(w.mutations, fmt.Sprint(again.results), fmt.Sprint(resp.results)))
		}
		c.replays = append(c.replays, replay{w.requestID, false, time.Now(), resend})
	}
	return err
}

// applyMutation applies mutation i to the model and compares its result with the response.
func (c *systemClient) applyMutation(w edgeWrite, resp edgeResponse, i int, repeated bool) error {
	m, got := w.mutations[i], resp.results[i]
	if reasons := c.model.exceededLimits(m); len(reasons) > 0 {
		c.s.count("edge " + got.rejection)
		delete(c.covered, m.edge)
		return checkOneOf(m, got.rejection, reasons...)
	}
	want := c.model.mutate(m, w.wait != pb.Wait_FORWARD && c.token != "")
	if !resp.single {
		want = edgeResult{changed: want.changed}
	}
	if want.changed && !c.model.isHidden(m.edge) {
		// A read that sees this change also sees the earlier changes of both lists.
		for _, l := range m.edge.lists() {
			c.covered[l] = true
		}
	}
	if repeated && w.requestID == "" {
		return checkOneOf(m, got, want, edgeResult{rejection: want.rejection})
	}
	return checkOneOf(m, got, want)
}

func (c *systemClient) mutateEdge() error {
	return c.writeEdges(c.drawWrite(c.drawMutations(1)), c.sendSingle)
}

func (c *systemClient) sendSingle(ctx context.Context, d *daemon, w edgeWrite) (_ edgeResponse, err error) {
	m, resp := w.mutations[0], edgeResponse{results: make([]edgeResult, 1), single: true}
	e, result := &pb.Edge{
		Src: m.src, Type: m.edge.kind.name, Dst: m.dst, Time: m.value.time, Properties: m.value.properties(),
	}, &resp.results[0]
	switch m.op {
	case mutationToggle:
		var r *pb.ToggleEdgeResponse
		req := &pb.ToggleEdgeRequest{
			Edge: e, Wait: w.wait, Token: c.token, RequestId: w.requestID, ReturnCount: w.returnCount, Quota: m.quota,
		}
		if r, err = d.graph.ToggleEdge(ctx, req); err == nil {
			result.changed, result.created, resp.count, resp.token = true, r.Exists, r.Count, r.Token
		}
	case pb.MutationOp_DELETE:
		var r *pb.DeleteEdgeResponse
		req := &pb.DeleteEdgeRequest{
			Src: e.Src, Type: e.Type, Dst: e.Dst, Wait: w.wait, Token: c.token, RequestId: w.requestID,
			ReturnCount: w.returnCount,
		}
		if r, err = d.graph.DeleteEdge(ctx, req); err == nil {
			result.changed, resp.count, resp.token = r.Changed, r.Count, r.Token
		}
	case pb.MutationOp_UPDATE:
		var r *pb.UpdateEdgeResponse
		req := &pb.UpdateEdgeRequest{
			Edge: e, Wait: w.wait, Token: c.token, RequestId: w.requestID, ReturnCount: w.returnCount,
		}
		if r, err = d.graph.UpdateEdge(ctx, req); err == nil {
			result.changed, resp.count, resp.token = r.Changed, r.Count, r.Token
		}
	default:
		var r *pb.AddEdgeResponse
		req := &pb.AddEdgeRequest{
			Edge: e, Wait: w.wait, Token: c.token, RequestId: w.requestID, ReturnCount: w.returnCount, Quota: m.quota,
			Upsert: m.op == pb.MutationOp_UPSERT,
		}
		if r, err = d.graph.AddEdge(ctx, req); err == nil {
			result.changed, result.created, resp.count, resp.token = r.Changed, r.Created, r.Count, r.Token
		}
	}
	if reason, _ := reasonOf(err); isLimitReason(reason) || reason == "EDGE_NOT_FOUND" {
		result.rejection, err = reason, nil
	}
	return resp, err
}

func (c *systemClient) encodeMutations(ms []edgeMutation) (out []*pb.Mutation) {
	for i, m := range ms {
		out = append(out, &pb.Mutation{
			Op: m.op, Type: m.edge.kind.name, SrcId: m.src.Id, DstId: m.dst.Id, Time: m.value.time,
			Properties: m.value.properties(), Quota: m.quota,
		})
		if m.edge.kind != c.model.schema.edgeType(m.edge.kind.name) { // The first type is the default.
			out[i].DstType = m.dst.Type
		}
	}
	return out
}

// batchResults returns the results of a batch, or an error if any mutation did not complete.
func batchResults(outcomes []pb.Outcome, failures []*pb.MutationError, err error) (results []edgeResult, _ error) {
	for _, o := range outcomes {
		results = append(results, edgeResult{changed: o == pb.Outcome_CHANGED})
	}
	for _, f := range failures {
		switch failed := outcomes[f.GetIndex()] == pb.Outcome_FAILED; {
		case failed && isLimitReason(f.GetReason()):
			results[f.GetIndex()].rejection = f.GetReason()
		case failed && !f.GetRetryable() && f.GetReason() != "DEADLINE_EXCEEDED" && f.GetReason() != "CANCELED":
			return nil, fmt.Errorf("mutation failed: %v", f)
		default:
			err = fmt.Errorf("%w: %v", errTransient, f)
		}
	}
	return results, err
}

func (c *systemClient) mutateEdges() error {
	types := drawFrom(c.rng, nil, nil, c.model.schema.unlimitedEdgeTypes())
	return c.writeEdges(c.drawWrite(c.drawMutations(drawFrom(c.rng, 3, 12, 120), types...)), c.sendBatch)
}

func (c *systemClient) sendBatch(ctx context.Context, d *daemon, w edgeWrite) (edgeResponse, error) {
	resp, err := d.graph.MutateEdges(ctx, &pb.MutateEdgesRequest{
		Mutations: c.encodeMutations(w.mutations), Wait: w.wait, Token: c.token, RequestId: w.requestID,
	})
	results, err := batchResults(resp.GetOutcomes(), resp.GetErrors(), err)
	return edgeResponse{results: results, token: resp.GetToken()}, err
}

// readYourWrite follows a write at once with a batch read that carries its token. The read races
// with replication and with the delivery of the inverse edges.
func (c *systemClient) readYourWrite() error {
	t := drawFrom(c.rng, c.model.schema.variants("like")...)
	if err := c.writeEdges(c.drawWrite(c.drawMutations(drawFrom(c.rng, 4, 10, 60), t)), c.sendBatch); err != nil {
		return err
	}
	lists := shuffledCopy(c.rng, c.model.listsLike(modelList{kind: t, in: true}))
	v := c.view(pb.ReadLevel_AT_LEAST_AS_FRESH)
	c.logf("  count all likes {%v}", v.consistency)
	return c.call(func(ctx context.Context, d *daemon) error { return v.checkCounts(ctx, d, lists, nil) })
}

// streamMutations sends the same batch twice on one stream. The second batch must change nothing.
func (c *systemClient) streamMutations() error {
	ms := c.drawMutations(8, c.model.schema.unlimitedEdgeTypes()...)
	return c.writeEdges(edgeWrite{mutations: ms},
		func(ctx context.Context, d *daemon, w edgeWrite) (out edgeResponse, _ error) {
			stream, err := d.graph.StreamMutations(ctx)
			if err != nil {
				return out, err
			}
			var results [2][]edgeResult
			for i := range results {
				// Recv reports why a send failed.
				_ = stream.Send(&pb.StreamMutationsRequest{
					Sequence: uint64(i), Mutations: c.encodeMutations(ms), Wait: w.wait, Token: c.token,
				})
			}
			for i := range results {
				resp, err := stream.Recv()
				if results[i], err = batchResults(resp.GetOutcomes(), resp.GetErrors(), err); isTransient(err) {
					// Drop the status: it describes one batch, and the other may have been applied.
					return out, fmt.Errorf("%w: %s", errTransient, err.Error())
				}
				if err := errors.Join(err, checkOneOf("sequence", resp.GetSequence(), uint64(i))); err != nil {
					return out, err
				}
				out = edgeResponse{results: results[0], token: resp.GetToken()}
			}
			return out, checkOneOf("repeated batch changed an edge",
				slices.Contains(results[1], edgeResult{changed: true}), false)
		})
}

// replay repeats a completed write that had a write ID, and compares the result with the original.
type replay struct {
	requestID  string
	superseded bool // the call's writer has begun a later call
	completed  time.Time
	send       nodeCall
}

// replayWrite repeats an earlier write, possibly of an earlier round. The model does not change.
func (c *systemClient) replayWrite() error {
	c.replays = slices.DeleteFunc(c.replays, func(r replay) bool { return time.Since(r.completed) > time.Minute })
	if len(c.replays) == 0 {
		return nil
	}
	r := drawFrom(c.rng, c.replays...)
	c.logf("  %q", r.requestID)
	if r.superseded {
		return c.replaySuperseded(r)
	}
	c.s.count("replay")
	return c.call(r.send)
}
