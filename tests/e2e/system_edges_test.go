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
	op         pb.MutationOp
	edge       modelEdge
	value      edgeValue  // a delete may have a time or labels
	src, dst   *pb.Vertex // the ends in the order of the request
	quota      *pb.Quota
	mask       []pb.EdgeField
	conditions []modelCondition
	allowOld   bool // the same for all mutations of a request
}

func (m edgeMutation) String() string {
	return fmt.Sprintf("%v %v %v %v %v %v %t",
		m.op, m.mask, m.edge, m.value, m.quota, m.encodeConditions(), m.allowOld)
}

func (m edgeMutation) mayCreate() bool {
	return m.op != pb.MutationOp_DELETE && m.op != pb.MutationOp_UPDATE
}

// needsRequestID reports whether repeating the mutation could have a different effect.
func (m edgeMutation) needsRequestID() bool {
	return m.op == mutationToggle || m.quota != nil || m.edge.kind.maxOutDegree > 0 || len(m.conditions) > 0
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
	changed, created bool   // for a toggle, created means that the edge or label now exists
	rejection        string // an error reason
	previousLabel    string
	remaining        int64 // of the quota; 0 for a rejection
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

// isRejection reports whether an error reason of an edge write is one that the model predicts.
func isRejection(reason string) bool {
	return isLimitReason(reason) || reason == "CONDITION_FAILED" || reason == "LABEL_LIMIT_EXCEEDED" ||
		reason == "WRITE_TOO_OLD"
}

func (c *systemClient) mayWrite(e modelEdge) bool {
	return !c.inDoubt[e] && !c.inDoubt[e.source()] && !c.inDoubt[e.destination()] && !c.model.expiringEdges[e].exists()
}

// drawMutations returns up to n mutations. Their edges differ, which makes a batch idempotent.
func (c *systemClient) drawMutations(n int, types ...modelEdgeType) (ms []edgeMutation) {
	for range n {
		e, op := c.drawEdge(types...), drawFrom(c.rng, pb.MutationOp_ADD, pb.MutationOp_ADD, pb.MutationOp_DELETE,
			drawFrom(c.rng, pb.MutationOp_UPDATE, pb.MutationOp_UPSERT))
		if n == 1 && c.rng.Intn(3) == 0 {
			e = c.drawRecentEdge()
		}
		if n == 1 && c.rng.Intn(5) == 0 {
			op = mutationToggle
		}
		m := c.drawMutationOf(e, op)
		// Only some edges get properties or an expiry, because such lists bypass the cache.
		if e.dst%4 == 1 && m.op != pb.MutationOp_DELETE {
			m.value.expireAt = c.drawExpiry()
			if !e.kind.byTime {
				m.value.tag = drawFrom(c.rng, "", "a", "b")
			}
		}
		duplicate := slices.ContainsFunc(ms, func(o edgeMutation) bool { return o.edge == m.edge })
		if !duplicate && c.mayWrite(m.edge) && (!m.mayCreate() || !c.model.isHidden(m.edge)) {
			ms = append(ms, m)
		}
	}
	return ms
}

// drawMutationOf returns a mutation of a given edge.
func (c *systemClient) drawMutationOf(e modelEdge, ops ...pb.MutationOp) edgeMutation {
	m := edgeMutation{op: drawFrom(c.rng, ops...), edge: e}
	if e.kind.byTime && (m.op == mutationToggle || m.op == pb.MutationOp_UPDATE) { // The server rejects both.
		m.op = pb.MutationOp_ADD
	}
	m.src, m.dst = c.drawEnds(e)
	if m.op != pb.MutationOp_DELETE || e.kind.byTime {
		m.value.time = c.drawTime()
	}
	if old := c.model.stored[e]; e.kind.byTime && old.exists() && c.rng.Intn(3) == 0 {
		m.value.time = old.time
	} else if e.kind.byTime && c.rng.Intn(10) == 0 {
		m.value.time -= conflictWindow.Microseconds()
	}
	if c.model.losesAtDestination(m) { // addExpiringEdges sends such adds.
		m.op = pb.MutationOp_DELETE
	}
	m.value.labels = c.drawLabels(e.kind, m.op)
	return m
}

// deleteOf returns a mutation that deletes an edge with all its labels.
func (c *systemClient) deleteOf(e modelEdge) edgeMutation {
	m := edgeMutation{op: pb.MutationOp_DELETE, edge: e, allowOld: true}
	m.src, m.dst = c.drawEnds(e)
	if e.kind.byTime {
		m.value.time = c.model.stored[e].time
	}
	return m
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

// drawWrite returns a write with a write ID, update masks and quotas in some cases.
func (c *systemClient) drawWrite(ms []edgeMutation) edgeWrite {
	w, allowOld := edgeWrite{mutations: ms}, c.rng.Intn(3) == 0
	for i := range ms {
		ms[i].allowOld = allowOld
		if ms[i].op == pb.MutationOp_UPDATE {
			ms[i].mask = shuffledCopy(c.rng, allEdgeFields())[:c.rng.Intn(4)]
		}
	}
	if c.rng.Intn(3) == 0 || slices.ContainsFunc(ms, edgeMutation.needsRequestID) {
		w.requestID = c.newWriteID()
		for i, m := range ms {
			if m.mayCreate() && !m.edge.kind.symmetric && !m.edge.kind.byTime {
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
	m := w.mutations[0]
	if resp.count != nil {
		c.s.count("return_count")
		l, v := modelList{kind: m.edge.kind, id: vertexOf(m.dst).id, in: true}, c.view(pb.ReadLevel_MINIMIZE_LATENCY)
		v.covered = c.covered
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
	if reasons := c.model.rejections(m); len(reasons) > 0 {
		c.s.count("edge " + got.rejection)
		delete(c.covered, m.edge)
		return checkOneOf(m, got.rejection, reasons...)
	}
	c.countCases(m)
	want := c.model.mutate(m, w.wait != pb.Wait_FORWARD && c.token != "")
	want.remaining = c.model.remainingQuota(m.edge.source(), m.quota)
	again := edgeResult{rejection: want.rejection, previousLabel: m.previousLabel(c.model.stored[m.edge])}
	want.created = want.created && resp.single
	if !resp.single {
		want.rejection, again.rejection = "", ""
	} else if want.rejection != "" {
		want.previousLabel, again.previousLabel = "", ""
	}
	if want.changed && !c.model.isHidden(m.edge) {
		// A read that sees this change also sees the earlier changes of both lists.
		for _, l := range m.edge.lists() {
			c.covered[l] = true
		}
	}
	if repeated && w.requestID == "" {
		return checkOneOf(m, got, want, again)
	}
	return checkOneOf(m, got, want)
}

// countCases records the cases that a mutation reaches, before the model applies it.
func (c *systemClient) countCases(m edgeMutation) {
	old, isAdd := c.model.stored[m.edge], m.edge.kind.byTime && m.mayCreate()
	for name, reached := range map[string]bool{
		"condition holds":         len(m.conditions) > 0,
		"partial update":          len(m.mask) > 0 && old.exists(),
		"previous label":          m.previousLabel(old) != "",
		"tied adds":               isAdd && m.value.time == old.time && m.value != old,
		"add older than a delete": isAdd && !old.exists() && m.value.time <= c.model.lastDelete(m.edge),
	} {
		if reached {
			c.s.count(name)
		}
	}
}

func (c *systemClient) mutateEdge() error {
	return c.writeEdges(c.drawWrite(c.withConditions(c.drawMutations(1))), c.sendSingle)
}

func (c *systemClient) sendSingle(ctx context.Context, d *daemon, w edgeWrite) (_ edgeResponse, err error) {
	m, resp := w.mutations[0], edgeResponse{results: make([]edgeResult, 1), single: true}
	e, result := &pb.Edge{
		Src: m.src, Type: m.edge.kind.name, Dst: m.dst, Time: m.value.time, Properties: m.value.properties(),
		Labels: m.value.labels.list(), ExpireAt: m.value.expireAt,
	}, &resp.results[0]
	switch m.op {
	case mutationToggle:
		var r *pb.ToggleEdgeResponse
		req := &pb.ToggleEdgeRequest{
			Edge: e, Wait: w.wait, Token: c.token, RequestId: w.requestID, ReturnCount: w.returnCount, Quota: m.quota,
			Conditions: m.encodeConditions(),
		}
		if r, err = d.graph.ToggleEdge(ctx, req); err == nil {
			result.changed, result.created, resp.count, resp.token = true, r.Exists, r.Count, r.Token
			result.remaining = r.Quota.GetRemaining()
			result.previousLabel = r.PreviousLabel
		}
	case pb.MutationOp_DELETE:
		var r *pb.DeleteEdgeResponse
		req := &pb.DeleteEdgeRequest{
			Src: e.Src, Type: e.Type, Dst: e.Dst, Wait: w.wait, Token: c.token, RequestId: w.requestID,
			ReturnCount: w.returnCount, Time: e.Time, Labels: e.Labels, Conditions: m.encodeConditions(),
			AllowOld: m.allowOld,
		}
		if r, err = d.graph.DeleteEdge(ctx, req); err == nil {
			result.changed, resp.count, resp.token = r.Changed, r.Count, r.Token
			result.previousLabel = r.PreviousLabel
		}
	case pb.MutationOp_UPDATE:
		var r *pb.UpdateEdgeResponse
		req := &pb.UpdateEdgeRequest{
			Edge: e, Wait: w.wait, Token: c.token, RequestId: w.requestID, ReturnCount: w.returnCount,
			Conditions: m.encodeConditions(), UpdateMask: m.mask,
		}
		if r, err = d.graph.UpdateEdge(ctx, req); err == nil {
			result.changed, resp.count, resp.token = r.Changed, r.Count, r.Token
			result.previousLabel = r.PreviousLabel
		}
	default:
		var r *pb.AddEdgeResponse
		req := &pb.AddEdgeRequest{
			Edge: e, Wait: w.wait, Token: c.token, RequestId: w.requestID, ReturnCount: w.returnCount, Quota: m.quota,
			Upsert: m.op == pb.MutationOp_UPSERT, Conditions: m.encodeConditions(), AllowOld: m.allowOld,
		}
		if r, err = d.graph.AddEdge(ctx, req); err == nil {
			result.changed, result.created, resp.count, resp.token = r.Changed, r.Created, r.Count, r.Token
			result.remaining = r.Quota.GetRemaining()
			result.previousLabel = r.PreviousLabel
		}
	}
	if reason, _ := reasonOf(err); isRejection(reason) || reason == "EDGE_NOT_FOUND" {
		result.rejection, err = reason, nil
	}
	return resp, err
}

func (c *systemClient) encodeMutations(ms []edgeMutation) (out []*pb.Mutation) {
	for i, m := range ms {
		out = append(out, &pb.Mutation{
			Op: m.op, Type: m.edge.kind.name, SrcId: m.src.Id, DstId: m.dst.Id, Time: m.value.time,
			Properties: m.value.properties(), Labels: m.value.labels.list(), ExpireAt: m.value.expireAt,
			Quota: m.quota, Conditions: m.encodeConditions(), UpdateMask: m.mask,
		})
		if m.edge.kind != c.model.schema.edgeType(m.edge.kind.name) { // The first type is the default.
			out[i].DstType = m.dst.Type
		}
	}
	return out
}

// batchResults returns the results of a batch, or an error if any mutation did not complete.
func batchResults(resp *pb.MutateEdgesResponse, err error) (results []edgeResult, _ error) {
	for i, o := range resp.GetOutcomes() {
		results = append(results, edgeResult{
			changed:       o == pb.Outcome_CHANGED,
			previousLabel: resp.GetPreviousLabels()[uint32(i)],
			remaining:     resp.GetQuotas()[uint32(i)].GetRemaining(),
		})
	}
	for _, f := range resp.GetErrors() {
		switch failed := resp.GetOutcomes()[f.GetIndex()] == pb.Outcome_FAILED; {
		case failed && isRejection(f.GetReason()):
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
	ms := c.drawMutations(drawFrom(c.rng, 3, 12, 120), types...)
	if types == nil { // The other batches need no request ID.
		ms = c.withConditions(ms)
	}
	return c.writeEdges(c.drawWrite(ms), drawFrom[edgeSender](c.rng, c.sendBatch, c.sendBatch, c.sendAfterBadValues))
}

// sendAfterBadValues is like sendBatch, but starts the batch with two invalid mutations, which must not affect the
// others. The first node rejects one of them, and a shard the other.
func (c *systemClient) sendAfterBadValues(ctx context.Context, d *daemon, w edgeWrite) (edgeResponse, error) {
	future := edgeMutation{op: pb.MutationOp_UPSERT, edge: w.mutations[0].edge}
	future.src, future.dst = w.mutations[0].src, w.mutations[0].dst
	future.value.time = c.s.started.Add(365 * 24 * time.Hour).UnixMicro()

	withoutID := future
	withoutID.src = &pb.Vertex{Type: future.src.Type}

	bad := []edgeMutation{withoutID, future}
	resp, err := d.graph.MutateEdges(ctx, &pb.MutateEdgesRequest{
		Mutations: c.encodeMutations(slices.Concat(bad, w.mutations)), Wait: w.wait, Token: c.token,
		RequestId: w.requestID, AllowOld: w.mutations[0].allowOld,
	})
	if err != nil {
		return edgeResponse{}, err
	}

	reported := len(resp.Errors)
	resp.Errors = slices.DeleteFunc(resp.Errors, func(f *pb.ItemError) bool {
		return int(f.Index) < len(bad) && f.Reason == "INVALID_FIELD"
	})
	results, err := batchResults(resp, nil)
	if err != nil {
		return edgeResponse{}, err
	}

	c.s.count("bad values in a batch")
	return edgeResponse{results: results[len(bad):], token: resp.Token},
		checkOneOf("invalid mutations", reported-len(resp.Errors), len(bad))
}

func (c *systemClient) sendBatch(ctx context.Context, d *daemon, w edgeWrite) (edgeResponse, error) {
	resp, err := d.graph.MutateEdges(ctx, &pb.MutateEdgesRequest{
		Mutations: c.encodeMutations(w.mutations), Wait: w.wait, Token: c.token, RequestId: w.requestID,
		AllowOld: w.mutations[0].allowOld,
	})
	results, err := batchResults(resp, err)
	return edgeResponse{results: results, token: resp.GetToken()}, err
}

// readYourWrite follows a write at once with a batch read that carries its token. The read races
// with replication and with the delivery of the inverse edges.
func (c *systemClient) readYourWrite() error {
	t := drawFrom(c.rng, c.model.schema.variants(drawFrom(c.rng, "like", "like", "react", "rate"))...)
	if err := c.writeEdges(c.drawWrite(c.drawMutations(drawFrom(c.rng, 4, 10, 60), t)), c.sendBatch); err != nil {
		return err
	}
	l := modelList{kind: t, in: true}
	if t.labels != "" {
		l.label = c.drawLabel(t)
	}
	lists := shuffledCopy(c.rng, c.model.listsLike(l))
	v := c.view(pb.ReadLevel_AT_LEAST_AS_FRESH)
	c.logf("  count all lists like %v {%v}", l, v.consistency)
	return c.call(func(ctx context.Context, d *daemon) error { return v.checkCounts(ctx, d, lists, nil) })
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
