package e2e

import (
	"cmp"
	"context"
	"fmt"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// untimedEdge models an edge whose writes have no time, so that the server assigns one. Its vertices belong to no
// other operation.
type untimedEdge struct {
	modelEdge
	c        *systemClient
	value    edgeValue
	lastTime int64 // the latest time that the edge has had
}

// writeWithoutTimes adds, deletes and clears a new edge, and finally deletes it. The later of two writes must win,
// whichever nodes and clocks are involved.
func (c *systemClient) writeWithoutTimes() error {
	const firstID = 1 << 41
	kind := drawFrom(c.rng, c.model.schema.edgeType("follow"), c.model.schema.variants("rate")[1])
	if !c.mayWrite(c.drawEdge(kind)) { // A bulk load may need the type to stay empty.
		return nil
	}
	id := firstID + uint64(c.rng.Int63n(firstID))
	e := &untimedEdge{modelEdge: kind.edge(id, id+1), c: c}
	defer delete(c.inDoubt, e.modelEdge)
	steps := []func() error{e.add, drawFrom(c.rng, e.add, e.remove, e.clear, e.clear), e.add, e.remove}
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
		if c.rng.Intn(3) == 0 { // Let a fault start or end.
			c.s.pauseBetweenSteps()
		}
		if err := c.call(e.check); err != nil {
			return err
		}
		if c.inDoubt[e.modelEdge] { // A delayed attempt of the clear could remove the next edge.
			break
		}
	}
	return nil
}

func (e *untimedEdge) send(op pb.MutationOp, labels labelSet) error {
	m := edgeMutation{
		op: op, edge: e.modelEdge, src: e.source().ref(), dst: e.destination().ref(), value: edgeValue{labels: labels},
	}
	resp, err := e.c.sendOnce(edgeWrite{mutations: []edgeMutation{m}, wait: pb.Wait_BOTH})
	if err != nil {
		return err
	}
	want := edgeResult{changed: true, created: !e.value.exists(), previousLabel: m.previousLabel(e.value)}
	return checkOneOf(m, resp.results[0], want)
}

func (e *untimedEdge) add() error {
	label, start := e.c.drawLabel(e.kind), time.Now()
	for label == e.value.labels {
		label = e.c.drawLabel(e.kind)
	}
	if err := e.send(pb.MutationOp_UPSERT, label); err != nil {
		return err
	}
	earliest := max(e.lastTime+1, start.Add(-clockTolerance()).UnixMicro())
	latest := time.Now().Add(clockTolerance()).UnixMicro()
	err := e.c.call(func(ctx context.Context, d *daemon) (err error) {
		e.value, err = d.latestEdge(ctx, e.modelEdge)
		return cmp.Or(err, checkOneOf(e, e.value.labels, label))
	})
	if err != nil {
		return err
	}
	if e.value.time < earliest || e.value.time > latest {
		return fmt.Errorf("%v: got the time %v, want %v to %v",
			e, time.UnixMicro(e.value.time), time.UnixMicro(earliest), time.UnixMicro(latest))
	}
	e.lastTime = e.value.time
	return nil
}

func (e *untimedEdge) remove() error {
	err := e.send(pb.MutationOp_DELETE, 0)
	e.value = edgeValue{}
	return err
}

// clear clears the list of either vertex. The two lists are usually in different shards, each with its own clock.
func (e *untimedEdge) clear() error {
	l := drawFrom(e.c.rng, e.lists()...)
	req := &pb.ClearEdgesRequest{Vertex: l.vertex().ref(), Type: l.selector().Type, Direction: l.selector().Direction}
	e.c.logf("  clear %v", req)
	_, err := e.c.write([]any{e.modelEdge}, func(ctx context.Context, d *daemon) (string, error) {
		_, err := d.graph.ClearEdges(ctx, req)
		return "", err
	})
	if err != nil {
		return err
	}
	e.value = edgeValue{}
	e.c.s.count("clear of an edge with an assigned time")
	return e.c.awaitVertexJob(vertexUnhide, l.vertex())
}

// check compares the lists of both vertices with the expected value.
func (e *untimedEdge) check(ctx context.Context, d *daemon) error {
	for _, l := range e.lists() {
		resp, err := d.graph.ListEdges(ctx, &pb.ListEdgesRequest{
			Vertex: l.vertex().ref(), Type: l.selector().Type, Direction: l.selector().Direction,
			Consistency: consistencyFor(""),
		})
		var got edgeValue
		for _, edge := range resp.GetEdges() {
			got = edgeValueOf(edge)
		}
		if err := cmp.Or(err, checkOneOf(l, got, e.value)); err != nil {
			return err
		}
	}
	return nil
}

// clockTolerance returns how far the cluster's time may be from the test's.
func clockTolerance() time.Duration {
	if simulation != nil { // At most one clock is wrong.
		return 2 * time.Second
	}
	return time.Hour + systemTimeout // The fault "skew" can shift all clocks.
}
