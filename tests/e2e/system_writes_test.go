package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// clientOp is a public operation. It draws its arguments, sends the request, compares the response
// with the model and updates the model.
type clientOp struct {
	name   string // the RPCs that it exercises, separated by spaces, or a description
	weight int
	run    func(*systemClient) error
}

func systemWrites() []clientOp {
	return []clientOp{
		{"Graph.AddEdge Graph.UpdateEdge Graph.DeleteEdge Graph.ToggleEdge", 24, (*systemClient).mutateEdge},
		{"replay a write", 4, (*systemClient).replayWrite},
		{"read your write", 8, (*systemClient).readYourWrite},
		{"Graph.MutateEdges", 6, (*systemClient).mutateEdges},
		{"Graph.HideVertex Graph.UnhideVertex Graph.DeleteVertex Graph.GetVertexJob", 2, (*systemClient).changeVertex},
		{"job for a list of vertices", 1, (*systemClient).changeVertices},
		{"Graph.ClearEdges", 1, (*systemClient).clearEdges},
		{"add an edge to a hidden vertex", 1, (*systemClient).addToHiddenVertex},
		{"rate as a hidden user", 2, (*systemClient).rateAsHiddenUser},
		{"Counters.IncrBy Counters.BatchIncrBy", 5, (*systemClient).increment},
		{"increment metrics with periods", 4, (*systemClient).incrementPeriods},
		{"increment a deleted vertex", 1, (*systemClient).incrementDeletedVertex},
		{"change an edge of a sum", 4, (*systemClient).changeSummedEdge},
		{"Counters.Set", 1, (*systemClient).setCounter},
		{"Counters.Delete", 1, (*systemClient).deleteCounter},
		{"RESP write", 3, (*systemClient).writeRESP},
		{"competing writers", 4, (*systemClient).compete},
		{"competing vertex job", 1, (*systemClient).competeForVertex},
		{"expiring counter", 4, (*systemClient).useExpiringCounter},
		{"writes without times", 4, (*systemClient).writeWithoutTimes},
	}
}

// drawVertex returns a random vertex. It prefers hidden ones, so that they are soon unhidden or deleted.
func (c *systemClient) drawVertex() vertexName {
	for _, v := range c.model.vertices("user", "note", "post") {
		if c.model.hidden[v] && c.rng.Intn(3) == 0 {
			return v
		}
	}
	return c.drawList().vertex()
}

func (c *systemClient) mayChangeVertex(v vertexName) bool {
	for key := range c.inDoubt {
		e, ok := key.(modelEdge)
		isItsEdge := ok && (e.source() == v || e.destination() == v)
		if key == v || isItsEdge {
			return false
		}
	}
	return !slices.ContainsFunc(c.model.writableCounters(),
		func(n counterName) bool { return n.vertex == v && !c.mayWriteCounter(n) })
}

func (c *systemClient) changeVertex() error {
	v, op := c.drawVertex(), vertexDelete
	switch {
	case !c.mayChangeVertex(v):
		return nil
	case c.rng.Intn(4) == 0:
	case c.model.hidden[v]:
		op = vertexUnhide
	default:
		op = vertexHide
	}
	return c.runVertexJob(op, v)
}

func (c *systemClient) runVertexJob(op vertexOp, v vertexName) error {
	if _, err := c.startVertexJob(op, v); err != nil {
		return err
	}
	err := c.awaitVertexJob(op, v)
	c.recent = c.model.changeVertex(op, v)
	slices.SortFunc(c.recent, func(a, b modelEdge) int { return strings.Compare(a.String(), b.String()) })
	return err
}

func (c *systemClient) unhideAll() error {
	for _, v := range c.model.vertices("user", "note", "post") {
		if !c.model.hidden[v] {
			continue
		}
		if err := c.runVertexJob(vertexUnhide, v); err != nil {
			return err
		}
	}
	return nil
}

// changeVertices hides, unhides or deletes several vertices with one call.
func (c *systemClient) changeVertices() error {
	op := drawFrom(c.rng, vertexHide, vertexUnhide, vertexUnhide, vertexDelete)
	var vertices []vertexName
	var keys []any
	var batch *pb.VertexBatch
	for range 3 {
		if v := c.drawVertex(); c.mayChangeVertex(v) {
			vertices = append(vertices, v)
			keys = append(keys, v)
			batch = batch.Append(v.ref())
		}
	}
	if batch == nil {
		return nil
	}

	c.logf("  %s %v", op, vertices)
	_, err := c.write(keys, func(ctx context.Context, d *daemon) (string, error) {
		return "", op.start(ctx, d, nil, batch)
	})
	if err != nil {
		return err
	}

	for _, v := range vertices {
		err = errors.Join(err, c.awaitVertexJob(op, v))
	}
	for _, v := range vertices {
		c.recent = c.model.changeVertex(op, v)
	}
	slices.SortFunc(c.recent, func(a, b modelEdge) int { return strings.Compare(a.String(), b.String()) })
	return err
}

// start starts the job of v or of batch.
func (op vertexOp) start(ctx context.Context, d *daemon, v *pb.Vertex, batch *pb.VertexBatch) (err error) {
	switch op {
	case vertexDelete:
		_, err = d.graph.DeleteVertex(ctx, &pb.DeleteVertexRequest{Vertex: v, Vertices: batch})
	case vertexHide:
		_, err = d.graph.HideVertex(ctx, &pb.HideVertexRequest{Vertex: v, Vertices: batch})
	default:
		_, err = d.graph.UnhideVertex(ctx, &pb.UnhideVertexRequest{Vertex: v, Vertices: batch})
	}
	return err
}

func (c *systemClient) startVertexJob(op vertexOp, v vertexName) (repeated bool, _ error) {
	c.logf("  %s %v", op, v)
	return c.write([]any{v}, func(ctx context.Context, d *daemon) (string, error) {
		return "", op.start(ctx, d, v.ref(), nil)
	})
}

func (c *systemClient) awaitVertexJob(op vertexOp, v vertexName) error {
	want := pb.VertexState_VERTEX_ACTIVE
	if op == vertexHide {
		want = pb.VertexState_VERTEX_HIDDEN
	}
	return c.s.eventually(c.rng, func(ctx context.Context, d *daemon) error {
		job, err := d.graph.GetVertexJob(ctx, &pb.GetVertexJobRequest{Vertex: v.ref()})
		return errors.Join(err, checkOneOf(v, job.GetState(), want), checkOneOf(job, job.GetClearing(), false))
	})
}

// clearEdges deletes all edges of a list, or those in a period.
func (c *systemClient) clearEdges() error {
	l := c.drawList()
	if !l.in {
		l.kind.to = ""
	}
	v, k := l.vertex(), l.selector()
	if !c.mayChangeVertex(v) {
		return nil
	}
	req := &pb.ClearEdgesRequest{
		Vertex: v.ref(), Type: k.Type, Direction: k.Direction, Until: drawFrom(c.rng, 0, c.drawTime(), c.drawTime()),
	}
	// The model does not remember cleared periods. TestClearsByTimeIgnoreOrder covers those.
	if since := c.drawTime(); since < req.Until && !l.kind.byTime {
		req.Since = since
	}
	c.logf("  %v", req)
	if _, err := c.write([]any{v}, func(ctx context.Context, d *daemon) (string, error) {
		_, err := d.graph.ClearEdges(ctx, req)
		return "", err
	}); err != nil {
		return err
	}
	op := vertexUnhide
	if c.model.hidden[v] {
		op = vertexHide
	}
	err := c.awaitVertexJob(op, v) // The state of the vertex must not change.
	c.recent = c.model.clearEdges(l, req.Since, cmp.Or(req.Until, time.Now().UnixMicro()))
	if len(c.recent) > 0 {
		c.s.count("cleared edges")
	}
	return err
}

// addToHiddenVertex checks that adding an edge from a hidden source fails. It does not try a hidden destination,
// because a node that has not yet learned that vertex's state may accept the edge and hide it later.
func (c *systemClient) addToHiddenVertex() error {
	v := c.drawVertex()
	e := c.model.schema.edgeType("like").edge(v.id, c.drawID("note"))
	if !c.model.hidden[e.source()] || c.model.stored[e].exists() || !c.mayWrite(e) {
		return nil
	}
	_, err := c.write([]any{e}, func(ctx context.Context, d *daemon) (string, error) {
		_, err := d.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: like(e.src, e.dst)})
		return "", err
	})
	if !hasReason(err, "VERTEX_HIDDEN") {
		return fmt.Errorf("adding %v: got error %v, want VERTEX_HIDDEN", e, err)
	}
	return nil
}

// rateAsHiddenUser adds an edge from a hidden source, which a type that resolves conflicts by time stores as hidden.
// It avoids a hidden destination for the same reason as addToHiddenVertex.
func (c *systemClient) rateAsHiddenUser() error {
	kinds := slices.DeleteFunc(c.model.schema.edgeTypes(), func(t modelEdgeType) bool { return !t.byTime })
	kind := drawFrom(c.rng, kinds...)

	for _, user := range c.model.vertices("user") {
		e := kind.edge(user.id, c.drawID(kind.to))
		if !c.model.hidden[user] || c.model.hidden[e.destination()] || !c.mayWrite(e) {
			continue
		}

		c.s.count("add of a hidden source")
		m := c.drawMutationOf(e, pb.MutationOp_ADD, pb.MutationOp_UPSERT)
		return c.writeEdges(c.drawWrite([]edgeMutation{m}), drawFrom[edgeSender](c.rng, c.sendSingle, c.sendBatch))
	}
	return nil
}

func (c *systemClient) mayWriteCounter(n counterName) bool {
	return !c.inDoubt[n] && !c.inDoubt[n.vertex] && !c.model.counters[n].uncertain()
}

// drawCounters returns up to n different counters that may be written.
func (c *systemClient) drawCounters(n int) []counterName {
	return slices.DeleteFunc(shuffledCopy(c.rng, c.model.writableCounters())[:n],
		func(n counterName) bool { return !c.mayWriteCounter(n) })
}

// drawExpiry randomly returns 0, meaning no expiry, or an expiry time far in the future.
func (c *systemClient) drawExpiry() int64 {
	return drawFrom(c.rng, 0, 0, 0, 0, 0, time.Date(2200+c.rng.Intn(9), 1, 1, 0, 0, 0, 0, time.UTC).UnixMicro())
}

// drawExpiryOf is like drawExpiry, but returns 0 for a metric, which cannot expire.
func (c *systemClient) drawExpiryOf(n counterName) int64 {
	if n.key == "" {
		return 0
	}
	return c.drawExpiry()
}

func (c *systemClient) increment() error {
	return c.incrementCounters(c.drawCounters(drawFrom(c.rng, 1, 6)))
}

// incrementCounters sends random increments. It uses a write ID, so the results must be exact despite retries.
func (c *systemClient) incrementCounters(names []counterName) error {
	if len(names) == 0 {
		return nil
	}
	req := &pb.BatchIncrByRequest{RequestId: c.newWriteID()}
	var keys []any
	for _, n := range names {
		keys = append(keys, n)
		req.Increments = append(req.Increments, &pb.Increment{
			Counter: n.ref(), Delta: drawFrom[int64](c.rng, -7, -1, 1, 2, 6), ExpireAt: c.drawExpiryOf(n),
			Min: drawFrom(c.rng, nil, nil, proto.Int64(-5)), Max: drawFrom(c.rng, nil, nil, proto.Int64(5)),
		})
		in := req.Increments[len(keys)-1]
		if in.Delta > 0 && isPermanent(n.metric) {
			in.Quota = c.drawQuota(10)
		}
		in.Receipt = map[int64]string{-7: "other", -1: "import", 2: "import"}[in.Delta]
		in.Time = c.drawIncrementTime(n)
	}
	c.logf("  %v", req)
	var resp *pb.BatchIncrByResponse
	_, err := c.write(keys, func(ctx context.Context, d *daemon) (_ string, err error) {
		resp, err = c.sendIncrements(ctx, d, req)
		return resp.GetToken(), err
	})
	if err != nil {
		return err
	}
	for i, n := range names {
		err = errors.Join(err, c.applyIncrement(n, req.Increments[i], resp.Results[i], resp.ErrorAt(i)))
	}
	c.replays = append(c.replays, replay{req.RequestId, false, time.Now(), func(ctx context.Context, d *daemon) error {
		again, err := c.sendIncrements(ctx, d, req)
		return cmp.Or(err, checkOneOf(req,
			fmt.Sprint(again.GetResults(), again.GetErrors()), fmt.Sprint(resp.Results, resp.Errors)))
	}})
	return err
}

// sendIncrements uses IncrBy for a batch of one.
func (c *systemClient) sendIncrements(
	ctx context.Context, d *daemon, req *pb.BatchIncrByRequest,
) (*pb.BatchIncrByResponse, error) {
	if len(req.Increments) == 1 {
		resp, err := d.counters.IncrBy(ctx,
			&pb.IncrByRequest{Increment: req.Increments[0], RequestId: req.RequestId, Token: c.token})
		result := &pb.IncrementResult{Value: resp.GetValue(), Changed: resp.GetChanged(), Quota: resp.GetQuota()}
		batch := &pb.BatchIncrByResponse{Results: []*pb.IncrementResult{result}, Token: resp.GetToken()}
		if reason, _ := reasonOf(err); isRejection(reason) {
			batch.Errors, err = []*pb.ItemError{{Reason: reason}}, nil
		}
		return batch, err
	}
	req.Token = c.token
	resp, err := d.counters.BatchIncrBy(ctx, req)
	for _, failure := range resp.GetErrors() {
		if !isRejection(failure.Reason) {
			err = fmt.Errorf("%w: %v", errTransient, failure)
		}
		failure.Message = "" // The wording may differ in a replay.
	}
	return resp, err
}

// applyIncrement applies an increment to the model and compares its result with the response.
func (c *systemClient) applyIncrement(
	n counterName, in *pb.Increment, got *pb.IncrementResult, failure *pb.ItemError,
) error {
	if c.precedesDeletion(n, in) {
		c.s.count("increment older than a deletion")
		return errors.Join(checkOneOf(n, failure.GetReason(), ""), checkOneOf(n, got.Changed, false),
			checkOneOf(n, got.Value, c.model.counters[n].latest().value),
			checkOneOf(in, got.Quota.GetRemaining(), c.model.remainingQuota(n, in.Quota)))
	}

	receipt := receiptName{n, in.Receipt}
	if c.model.receipts[receipt] {
		c.s.count("repeated receipt")
		delete(c.covered, n)
		return checkOneOf(receipt, failure.GetReason(), "CONDITION_FAILED")
	}
	want, changed := c.model.incremented(n, in)
	// If the increment exceeds both a bound and its quota, the server may report either.
	if c.model.exceedsQuota(n, in.Quota, in.Delta) && (changed || failure != nil) {
		c.s.count("counter QUOTA_EXCEEDED")
		delete(c.covered, n)
		return checkOneOf(n, failure.GetReason(), "QUOTA_EXCEEDED")
	}
	if changed {
		want = c.model.withIncrement(n, want, in, clusterTimeSince(c.writeStarted))
	}
	c.model.setCounter(n, want)
	if changed {
		c.model.consumeQuota(n, in.Quota, in.Delta)
		if in.Receipt != "" {
			c.model.receipts[receipt] = true
		}
	}
	return errors.Join(checkOneOf(n, failure.GetReason(), ""), checkOneOf(n, got.Value, want.value),
		checkOneOf(n, got.Changed, changed),
		checkOneOf(in, got.Quota.GetRemaining(), c.model.remainingQuota(n, in.Quota)))
}

func (c *systemClient) setCounter() (err error) {
	for _, n := range slices.DeleteFunc(c.drawCounters(1), c.model.schema.hasPeriods) { // Those cannot be set.
		v := counterValue{true, c.rng.Int63n(10), c.drawExpiryOf(n), c.model.counters[n].latest().increments}
		c.logf("  %v = %v", n, v)
		_, err = c.write([]any{n}, func(ctx context.Context, d *daemon) (string, error) {
			resp, err := d.counters.Set(ctx,
				&pb.SetCounterRequest{Counter: n.ref(), Value: v.value, ExpireAt: v.expireAt, Token: c.token})
			return resp.GetToken(), err
		})
		c.model.setCounter(n, v)
	}
	return err
}

func (c *systemClient) deleteCounter() error {
	names := c.drawCounters(1)
	if len(names) == 0 {
		return nil
	}
	n := names[0]
	c.logf("  %v", n)
	var resp *pb.DeleteCounterResponse
	repeated, err := c.write([]any{n}, func(ctx context.Context, d *daemon) (_ string, err error) {
		resp, err = d.counters.Delete(ctx, &pb.DeleteCounterRequest{Counter: n.ref(), Token: c.token})
		return resp.GetToken(), err
	})
	existed := c.model.counters[n].latest().exists
	c.model.setCounter(n, counterValue{})
	return errors.Join(err, checkOneOf(n, resp.GetChanged(), existed, existed && !repeated))
}

// respCommandOn returns a command on a key, or the corresponding hash command on a metric.
func respCommandOn(n counterName, command string, args ...string) []string {
	if n.key != "" {
		return append([]string{command, n.key}, args...)
	}
	return append([]string{"H" + command, n.vertex.kind + ":" + n.vertex.publicID(), n.metric}, args...)
}

// writeRESP writes a random counter over RESP. It does not retry, because RESP has no request IDs.
// After a failure, the model allows both the old and the new value until the round ends.
func (c *systemClient) writeRESP() error {
	names := c.drawCounters(1)
	if len(names) == 0 || !isPermanent(names[0].metric) { // A restore must be able to resolve the outcome.
		return nil
	}
	n := names[0]
	in := &pb.Increment{Delta: 3}
	want, ok := c.model.incremented(n, in)
	command := respCommandOn(n, "INCRBY", "3")
	if !ok || c.rng.Intn(4) == 0 {
		want, command = counterValue{}, respCommandOn(n, "DEL")
	}
	c.logf("  %v", command)
	_, err := c.write([]any{n}, func(ctx context.Context, d *daemon) (string, error) {
		commands := [][]string{command, {"LIANA.TOKEN"}}
		if c.token != "" {
			commands = slices.Insert(commands, 0, []string{"LIANA.TOKEN", c.token})
		}
		replies, err := respCommands(ctx, d, commands...)
		if want.exists {
			applied := clusterTimeSince(c.writeStarted)
			if err != nil { // The command may still be in transit.
				applied.latest += systemTimeout.Microseconds()
			}
			want = c.model.withIncrement(n, want, in, applied)
		}
		if isTransient(err) {
			c.logf("  outcome unknown: %v", err)
			c.model.counters[n] = append(c.model.counters[n], revision[counterValue]{value: want})
			return "", nil
		}
		if err != nil {
			return "", err
		}
		c.model.setCounter(n, want)
		replies = replies[len(replies)-2:]
		if want.exists {
			err = checkOneOf(n, replies[0].text, fmt.Sprint(want.value))
		}
		return replies[1].text, err
	})
	return err
}
