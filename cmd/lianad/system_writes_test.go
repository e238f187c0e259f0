package main

import (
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
		{"Graph.AddEdge Graph.UpdateEdge Graph.DeleteEdge", 24, (*systemClient).mutateEdge},
		{"read your write", 8, (*systemClient).readYourWrite},
		{"Graph.MutateEdges", 6, (*systemClient).mutateEdges},
		{"Graph.StreamMutations", 2, (*systemClient).streamMutations},
		{"Graph.HideVertex Graph.RestoreVertex Graph.DeleteVertex Graph.GetVertexJob", 2, (*systemClient).changeVertex},
		{"add an edge to a hidden vertex", 1, (*systemClient).addToHiddenVertex},
		{"Counters.IncrBy Counters.IncrByBatch", 5, (*systemClient).increment},
		{"Counters.Set", 1, (*systemClient).setCounter},
		{"Counters.Delete", 1, (*systemClient).deleteCounter},
		{"RESP write", 3, (*systemClient).writeRESP},
	}
}

type edgeMutation struct {
	op    pb.MutationOp
	edge  modelEdge
	value edgeValue
}

func (m edgeMutation) String() string { return fmt.Sprintf("%v %v %v", m.op, m.edge, m.value) }

func (c *systemClient) mayWrite(e modelEdge) bool {
	return !c.inDoubt[e] && !c.inDoubt[e.source()] && !c.inDoubt[e.destination()]
}

// drawMutations returns up to n mutations. Their edges differ, which makes a batch idempotent.
func (c *systemClient) drawMutations(n int, types ...modelEdgeType) (ms []edgeMutation) {
	for range n {
		m := edgeMutation{
			op:    drawFrom(c.rng, pb.MutationOp_ADD, pb.MutationOp_ADD, pb.MutationOp_DELETE, pb.MutationOp_UPDATE),
			edge:  c.drawEdge(types...),
			value: edgeValue{time: c.drawTime()},
		}
		if n == 1 && c.rng.Intn(3) == 0 {
			m.edge = c.drawRecentEdge()
		}
		if m.edge.dst%4 == 0 { // Only some edges get properties, because such lists bypass the cache.
			m.value.tag = drawFrom(c.rng, "", "a", "b")
		}
		if m.op == pb.MutationOp_DELETE {
			m.value = edgeValue{}
		}
		duplicate := slices.ContainsFunc(ms, func(o edgeMutation) bool { return o.edge == m.edge })
		if !duplicate && c.mayWrite(m.edge) && (m.op != pb.MutationOp_ADD || !c.model.isHidden(m.edge)) {
			ms = append(ms, m)
		}
	}
	return ms
}

// writeEdges sends mutations with a random wait mode and checks which of them changed an edge.
func (c *systemClient) writeEdges(ms []edgeMutation, send func(context.Context, *daemon, pb.Wait) (changed []bool, token string, err error)) error {
	if len(ms) == 0 {
		return nil
	}
	wait := drawFrom(c.rng, pb.Wait_WAIT_UNSPECIFIED, pb.Wait_BOTH, pb.Wait_FORWARD, pb.Wait_FORWARD)
	c.logf("  %v %v", wait, ms)
	var keys []any
	c.recent = nil
	for _, m := range ms {
		keys, c.recent = append(keys, m.edge), append(c.recent, m.edge)
	}
	var changed []bool
	repeated, err := c.write(keys, func(ctx context.Context, d *daemon) (token string, err error) {
		changed, token, err = send(ctx, d, wait)
		return token, err
	})
	if err != nil || len(changed) != len(ms) {
		return errors.Join(err, checkOneOf("outcomes", len(changed), len(ms)))
	}
	for i, m := range ms {
		want := c.model.mutate(m, wait != pb.Wait_FORWARD && c.token != "")
		err = errors.Join(err, checkOneOf(m.String()+": changed", changed[i], want, want && !repeated))
		if want && !c.model.isHidden(m.edge) {
			// A read that sees this change also sees the earlier changes of both lists.
			for _, l := range m.edge.lists() {
				c.covered[l] = true
			}
		}
	}
	return err
}

func (c *systemClient) mutateEdge() error {
	ms := c.drawMutations(1)
	return c.writeEdges(ms, func(ctx context.Context, d *daemon, wait pb.Wait) (_ []bool, _ string, err error) {
		m := ms[0]
		src, dst := c.drawEnds(m.edge)
		e := &pb.Edge{Src: src, Type: m.edge.kind.name, Dst: dst, Time: m.value.time, Properties: m.value.properties()}
		var resp interface {
			GetChanged() bool
			GetToken() string
		}
		switch m.op {
		case pb.MutationOp_ADD:
			resp, err = d.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: e, Wait: wait})
		case pb.MutationOp_DELETE:
			resp, err = d.graph.DeleteEdge(ctx, &pb.DeleteEdgeRequest{Src: src, Type: e.Type, Dst: dst, Wait: wait})
		default:
			resp, err = d.graph.UpdateEdge(ctx, &pb.UpdateEdgeRequest{Edge: e, Wait: wait})
			if missing := hasReason(err, "EDGE_NOT_FOUND"); missing || err == nil {
				err = checkOneOf("edge found", !missing, c.model.visible[m.edge].latest().exists())
			}
		}
		return []bool{resp.GetChanged()}, resp.GetToken(), err
	})
}

func (c *systemClient) encodeMutations(ms []edgeMutation) (out []*pb.Mutation) {
	for _, m := range ms {
		src, dst := c.drawEnds(m.edge)
		out = append(out, &pb.Mutation{Op: m.op, Type: m.edge.kind.name, SrcId: src.Id, DstId: dst.Id, Time: m.value.time, Properties: m.value.properties()})
	}
	return out
}

// batchOutcomes returns which mutations changed an edge, or an error if any did not complete.
func batchOutcomes(outcomes []pb.Outcome, failures []*pb.MutationError, err error) (changed []bool, _ error) {
	for _, f := range failures {
		if outcomes[f.GetIndex()] == pb.Outcome_FAILED && !f.GetRetryable() && f.GetReason() != "DEADLINE_EXCEEDED" && f.GetReason() != "CANCELED" {
			return nil, fmt.Errorf("mutation failed: %v", f)
		}
		err = fmt.Errorf("%w: %v", errTransient, f)
	}
	for _, o := range outcomes {
		changed = append(changed, o == pb.Outcome_CHANGED)
	}
	return changed, err
}

func (c *systemClient) mutateEdges() error {
	return c.sendBatch(c.drawMutations(drawFrom(c.rng, 3, 12, 120)))
}

func (c *systemClient) sendBatch(ms []edgeMutation) error {
	return c.writeEdges(ms, func(ctx context.Context, d *daemon, wait pb.Wait) ([]bool, string, error) {
		resp, err := d.graph.MutateEdges(ctx, &pb.MutateEdgesRequest{Mutations: c.encodeMutations(ms), Wait: wait})
		changed, err := batchOutcomes(resp.GetOutcomes(), resp.GetErrors(), err)
		return changed, resp.GetToken(), err
	})
}

// readYourWrite follows a write at once with a batch read that carries its token. The read races
// with replication and with the delivery of the inverse edges.
func (c *systemClient) readYourWrite() error {
	if err := c.sendBatch(c.drawMutations(drawFrom(c.rng, 4, 10, 60), c.model.schema.edgeType("like"))); err != nil {
		return err
	}
	lists := shuffledCopy(c.rng, c.model.listsLike(modelList{kind: c.model.schema.edgeType("like"), in: true}))
	v := c.view(pb.ReadLevel_AT_LEAST_AS_FRESH)
	c.logf("  count all likes {%v}", v.consistency)
	return c.call(func(ctx context.Context, d *daemon) error { return v.checkCounts(ctx, d, lists, nil) })
}

// streamMutations sends the same batch twice on one stream. The second batch must change nothing.
func (c *systemClient) streamMutations() error {
	ms := c.drawMutations(8)
	return c.writeEdges(ms, func(ctx context.Context, d *daemon, wait pb.Wait) (_ []bool, token string, _ error) {
		stream, err := d.graph.StreamMutations(ctx)
		if err != nil {
			return nil, "", err
		}
		var changed [2][]bool
		for i := range changed {
			// Recv reports why a send failed.
			_ = stream.Send(&pb.StreamMutationsRequest{Sequence: uint64(i), Mutations: c.encodeMutations(ms), Wait: wait})
		}
		for i := range changed {
			resp, err := stream.Recv()
			if changed[i], err = batchOutcomes(resp.GetOutcomes(), resp.GetErrors(), err); isTransient(err) {
				// Drop the status: it describes one batch, and the other may have been applied.
				return nil, "", fmt.Errorf("%w: %s", errTransient, err.Error())
			}
			if err := errors.Join(err, checkOneOf("sequence", resp.GetSequence(), uint64(i))); err != nil {
				return nil, "", err
			}
			token = resp.GetToken()
		}
		return changed[0], token, checkOneOf("repeated batch changed an edge", slices.Contains(changed[1], true), false)
	})
}

// drawVertex returns a random vertex. It prefers hidden ones, so that they are soon restored or deleted.
func (c *systemClient) drawVertex() vertexName {
	for _, kind := range []string{"user", "note"} {
		for _, id := range c.model.ids[kind] {
			if v := (vertexName{kind, id}); c.model.hidden[v] && c.rng.Intn(3) == 0 {
				return v
			}
		}
	}
	return c.drawList().vertex()
}

func (c *systemClient) mayChangeVertex(v vertexName) bool {
	for key := range c.inDoubt {
		if e, ok := key.(modelEdge); key == v || ok && (e.source() == v || e.destination() == v) {
			return false
		}
	}
	return !slices.ContainsFunc(c.model.writableCounters(), func(n counterName) bool { return n.vertex == v && !c.mayWriteCounter(n) })
}

func (c *systemClient) changeVertex() error {
	v, op, want := c.drawVertex(), vertexDelete, pb.VertexState_VERTEX_ACTIVE
	switch {
	case !c.mayChangeVertex(v):
		return nil
	case c.rng.Intn(4) == 0:
	case c.model.hidden[v]:
		op = vertexRestore
	default:
		op, want = vertexHide, pb.VertexState_VERTEX_HIDDEN
	}
	c.logf("  %s %v", op, v)
	_, err := c.write([]any{v}, func(ctx context.Context, d *daemon) (_ string, err error) {
		switch op {
		case vertexDelete:
			_, err = d.graph.DeleteVertex(ctx, &pb.DeleteVertexRequest{Vertex: v.ref()})
		case vertexHide:
			_, err = d.graph.HideVertex(ctx, &pb.HideVertexRequest{Vertex: v.ref()})
		default:
			_, err = d.graph.RestoreVertex(ctx, &pb.RestoreVertexRequest{Vertex: v.ref()})
		}
		return "", err
	})
	if err != nil {
		return err
	}
	err = c.s.eventually(c.rng, func(ctx context.Context, d *daemon) error {
		job, err := d.graph.GetVertexJob(ctx, &pb.GetVertexJobRequest{Vertex: v.ref()})
		return errors.Join(err, checkOneOf(v, job.GetState(), want))
	})
	c.recent = c.model.changeVertex(op, v)
	slices.SortFunc(c.recent, func(a, b modelEdge) int { return strings.Compare(a.String(), b.String()) })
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

func (c *systemClient) mayWriteCounter(n counterName) bool {
	return !c.inDoubt[n] && !c.inDoubt[n.vertex] && !c.model.counters[n].uncertain()
}

// drawCounters returns up to n different counters that may be written.
func (c *systemClient) drawCounters(n int) []counterName {
	return slices.DeleteFunc(shuffledCopy(c.rng, c.model.writableCounters())[:n], func(n counterName) bool { return !c.mayWriteCounter(n) })
}

// drawExpiry randomly returns 0, meaning no expiry, or an expiry time far in the future.
func (c *systemClient) drawExpiry() int64 {
	return drawFrom(c.rng, 0, 0, 0, 0, 0, time.Date(2200+c.rng.Intn(9), 1, 1, 0, 0, 0, 0, time.UTC).UnixMicro())
}

// increment increments random counters. It uses a request ID, so the results must be exact despite retries.
func (c *systemClient) increment() error {
	names := c.drawCounters(drawFrom(c.rng, 1, 6))
	if len(names) == 0 {
		return nil
	}
	req := &pb.IncrByBatchRequest{RequestId: fmt.Sprint(c.name, c.rng.Int63())}
	var keys []any
	for _, n := range names {
		keys = append(keys, n)
		req.Increments = append(req.Increments, &pb.Increment{
			Counter: n.ref(), Delta: drawFrom[int64](c.rng, -7, -1, 1, 2, 6), ExpireAt: c.drawExpiry(),
			Min: drawFrom(c.rng, nil, nil, proto.Int64(-5)), Max: drawFrom(c.rng, nil, nil, proto.Int64(5)),
		})
	}
	c.logf("  %v", req)
	var results []*pb.IncrementResult
	_, err := c.write(keys, func(ctx context.Context, d *daemon) (string, error) {
		if len(names) == 1 {
			resp, err := d.counters.IncrBy(ctx, &pb.IncrByRequest{Increment: req.Increments[0], RequestId: req.RequestId})
			results = []*pb.IncrementResult{{Value: resp.GetValue(), Changed: resp.GetChanged()}}
			return resp.GetToken(), err
		}
		resp, err := d.counters.IncrByBatch(ctx, req)
		results = resp.GetResults()
		for _, r := range results {
			if r.GetErrorReason() != "" {
				err = fmt.Errorf("%w: %v", errTransient, r)
			}
		}
		return resp.GetToken(), err
	})
	if err != nil {
		return err
	}
	for i, n := range names {
		want, changed := c.model.incremented(n, req.Increments[i])
		c.model.setCounter(n, want)
		err = errors.Join(err, checkOneOf(n, results[i].GetValue(), want.value), checkOneOf(n, results[i].GetChanged(), changed))
	}
	return err
}

func (c *systemClient) setCounter() (err error) {
	for _, n := range c.drawCounters(1) {
		v := counterValue{true, c.rng.Int63n(10), c.drawExpiry()}
		c.logf("  %v = %v", n, v)
		_, err = c.write([]any{n}, func(ctx context.Context, d *daemon) (string, error) {
			resp, err := d.counters.Set(ctx, &pb.SetCounterRequest{Counter: n.ref(), Value: v.value, ExpireAt: v.expireAt})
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
		resp, err = d.counters.Delete(ctx, &pb.DeleteCounterRequest{Counter: n.ref()})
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
	return append([]string{"H" + command, n.vertex.String(), n.metric}, args...)
}

// writeRESP writes a random counter over RESP. It does not retry, because RESP has no request IDs.
// After a failure, the model allows both the old and the new value until the round ends.
func (c *systemClient) writeRESP() error {
	names := c.drawCounters(1)
	if len(names) == 0 {
		return nil
	}
	n := names[0]
	want, ok := c.model.incremented(n, &pb.Increment{Delta: 3})
	command := respCommandOn(n, "INCRBY", "3")
	if !ok || c.rng.Intn(4) == 0 {
		want, command = counterValue{}, respCommandOn(n, "DEL")
	}
	c.logf("  %v", command)
	_, err := c.write([]any{n}, func(ctx context.Context, d *daemon) (string, error) {
		replies, err := respCommands(ctx, d, command, []string{"LIANA.TOKEN"})
		if isTransient(err) {
			c.logf("  outcome unknown: %v", err)
			c.model.counters[n] = append(c.model.counters[n], revision[counterValue]{value: want})
			return "", nil
		}
		if err != nil {
			return "", err
		}
		c.model.setCounter(n, want)
		if want.exists {
			err = checkOneOf(n, replies[0].text, fmt.Sprint(want.value))
		}
		return replies[1].text, err
	})
	return err
}
