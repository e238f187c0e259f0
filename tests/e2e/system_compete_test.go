package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
	"google.golang.org/protobuf/proto"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// runRivals runs each function concurrently on a rival, which is a copy of c with its own session and
// connections. Rivals must not change the model.
func (c *systemClient) runRivals(work ...func(rival *systemClient) error) error {
	var wg sync.WaitGroup
	errs := make([]error, len(work))
	for i := range work {
		r := *c
		r.name, r.rng = fmt.Sprintf("%s rival%d", c.name, i), forkRand(c.rng)
		r.token, r.conn, r.connAddrs, r.inDoubt = "", nil, nil, map[any]bool{}
		r.replays, r.writers = nil, [len(c.writers)]systemWriter{}
		wg.Go(func() {
			defer r.disconnect()
			errs[i] = c.s.abortOn(work[i](&r))
		})
	}
	wg.Wait()
	c.token = "" // The session does not cover the writes of the rivals.
	return cmp.Or(errs...)
}

// allowEdgeValues lets stale reads return values that an edge may have had for a moment.
func (m *systemModel) allowEdgeValues(e modelEdge, values ...edgeValue) {
	for _, v := range values {
		m.visible[e] = append(m.visible[e], revision[edgeValue]{value: v})
	}
}

// contest is a set of edges and counters that several rivals use at the same time. Every write has a request
// ID, so that it takes effect exactly once, between its first attempt and its last.
type contest struct {
	edges    []modelEdge
	counters []counterName
	started  time.Time

	mu      sync.Mutex
	last    int64                 // the last result of now
	history []porcupine.Operation // the inputs have the type contestOp
}

// contestOp is a completed operation of a contest.
type contestOp struct {
	text string
	// apply applies the operation to c.model, and returns an error if the response contradicts that model.
	apply func(c *systemClient) error
	// allow, if non-nil, lets stale reads return what the operation has written.
	allow func(m *systemModel)
	// mutation is set if the operation has changed an edge.
	mutation *edgeMutation
}

// compete has four rivals write to the same edges and counter. Their responses must be linearizable: the model
// must give the same responses for some order of the operations that agrees with their start and end times.
func (c *systemClient) compete() error {
	// The edges share a list of outgoing edges with its limits, and a list of incoming edges.
	e, ct := c.drawRecentEdge(), &contest{started: time.Now()}

	// The responses do not reveal the order of all writes, on which the periods of a metric depend.
	counters := slices.DeleteFunc(c.drawCounters(4), c.model.schema.hasPeriods)
	ct.counters = counters[:min(1, len(counters))]
	for _, e := range []modelEdge{
		e, e.kind.edge(e.src, c.drawID(e.kind.to)), e.kind.edge(c.drawID(e.kind.from), e.dst),
	} {
		if c.mayWrite(e) && !c.model.isHidden(e) && !slices.Contains(ct.edges, e) &&
			(!e.kind.symmetric || e.src != e.dst) {
			ct.edges = append(ct.edges, e)
		}
	}
	if len(ct.edges) == 0 || len(ct.counters) == 0 {
		return nil
	}
	err := c.runRivals(slices.Repeat([]func(*systemClient) error{func(r *systemClient) (err error) {
		for i := 0; i < 3 && err == nil; i++ {
			e, n := drawFrom(r.rng, ct.edges[0], drawFrom(r.rng, ct.edges...)), ct.counters[0]
			switch x := r.rng.Intn(10); {
			case x < 5:
				err = ct.record(func() (contestOp, error) { return r.contestEdge(e) })
			case x < 8:
				err = ct.record(func() (contestOp, error) { return r.contestCounter(n) })
			case x < 9:
				err = ct.record(func() (contestOp, error) { return r.observeEdge(e) })
			default:
				err = ct.record(func() (contestOp, error) { return r.observeCounter(n) })
			}
		}
		return err
	}}, 4)...)
	if err != nil {
		return err
	}
	// With these reads, all valid orders end in the same state.
	for _, e := range ct.edges {
		err = cmp.Or(err, ct.record(func() (contestOp, error) { return c.observeEdge(e) }))
	}
	if err = cmp.Or(err, ct.record(func() (contestOp, error) { return c.observeCounter(ct.counters[0]) })); err != nil {
		return err
	}
	final, err := ct.linearize(c.model)
	if err != nil {
		return err
	}
	for _, op := range ct.history {
		if allow := op.Input.(contestOp).allow; allow != nil {
			allow(c.model)
		}
	}
	for _, e := range ct.edges {
		c.model.allowEdgeValues(e, ct.reachableValues(e, c.model.stored[e])...)
		c.model.setEdge(e, final.stored[e], false)
		c.model.rememberDelete(e, final.deletedAt[e])
	}
	c.model.setCounter(ct.counters[0], final.counters[ct.counters[0]].latest())
	c.model.quotas, c.recent = final.quotas, ct.edges
	c.s.count("competing writers")
	return nil
}

// reachableValues returns the values that an edge has after any sequence of the mutations that changed it.
func (ct *contest) reachableValues(e modelEdge, initial edgeValue) []edgeValue {
	values := []edgeValue{initial}
	for i := 0; i < len(values); i++ {
		for _, op := range ct.history {
			if m := op.Input.(contestOp).mutation; m != nil && m.edge == e {
				if v := m.applyTo(values[i], 0); !slices.Contains(values, v) {
					values = append(values, v)
				}
			}
		}
	}
	return values[1:]
}

// now returns the nanoseconds since the start. Its results increase even while a fake clock stands still, because
// an operation that starts exactly when another ends would count as concurrent with it.
func (ct *contest) now() int64 {
	ct.mu.Lock()
	defer ct.mu.Unlock()
	ct.last = max(ct.last+1, int64(time.Since(ct.started)))
	return ct.last
}

// record runs an operation and adds it to the history.
func (ct *contest) record(run func() (contestOp, error)) error {
	start := ct.now()
	op, err := run()
	end := ct.now()
	ct.mu.Lock()
	defer ct.mu.Unlock()
	ct.history = append(ct.history, porcupine.Operation{Input: op, Call: start, Return: end})
	return err
}

// fork copies the part of a model on which the operations depend.
func (ct *contest) fork(m *systemModel) *systemModel {
	f := *m
	f.stored, f.deletedAt, f.quotas = map[modelEdge]edgeValue{}, map[modelEdge]int64{}, maps.Clone(m.quotas)
	f.visible, f.counters = map[modelEdge]revisions[edgeValue]{}, map[counterName]revisions[counterValue]{}
	for e, v := range m.stored {
		if v.exists() && slices.ContainsFunc(ct.edges, func(o modelEdge) bool { return o.source() == e.source() }) {
			f.setEdge(e, v, true)
		}
	}
	for _, e := range ct.edges {
		f.deletedAt[e] = m.deletedAt[e]
	}
	for _, n := range ct.counters {
		f.setCounter(n, m.counters[n].latest())
	}
	return &f
}

// linearize searches for a valid order of the history, and returns the state after it.
func (ct *contest) linearize(initial *systemModel) (final *systemModel, _ error) {
	end := ct.now()
	last := contestOp{apply: func(c *systemClient) error {
		final = c.model
		return nil
	}}
	model := porcupine.Model{
		Init: func() any { return ct.fork(initial) },
		Step: func(state, input, _ any) (bool, any) {
			c := &systemClient{
				s: &systemRun{counts: map[string]int{}}, model: ct.fork(state.(*systemModel)), covered: map[any]bool{},
			}
			return input.(contestOp).apply(c) == nil, ct.fork(c.model)
		},
		Equal: func(x, y any) bool {
			a, b, n := x.(*systemModel), y.(*systemModel), ct.counters[0]
			return maps.Equal(a.stored, b.stored) && maps.Equal(a.quotas, b.quotas) &&
				maps.Equal(a.deletedAt, b.deletedAt) &&
				a.counters[n].latest() == b.counters[n].latest()
		},
	}
	if porcupine.CheckOperations(model,
		append(slices.Clone(ct.history), porcupine.Operation{Input: last, Call: end, Return: end + 1})) {
		return final, nil
	}
	var lines []string
	for _, op := range ct.history {
		lines = append(lines, fmt.Sprintf("%v to %v: %s",
			time.Duration(op.Call), time.Duration(op.Return), op.Input.(contestOp).text))
	}
	return nil, fmt.Errorf("these operations are not linearizable from the edges %v and the counter %v:\n%s",
		ct.fork(initial).stored, initial.counters[ct.counters[0]].latest(), strings.Join(lines, "\n"))
}

// sendOnce sends a single mutation with a new write ID.
func (c *systemClient) sendOnce(w edgeWrite) (resp edgeResponse, err error) {
	w.requestID = c.newWriteID()
	c.logf("  %v %q %v", w.wait, w.requestID, w.mutations)
	_, err = c.write(nil, func(ctx context.Context, d *daemon) (_ string, err error) {
		resp, err = c.sendSingle(ctx, d, w)
		return resp.token, err
	})
	return resp, err
}

func (c *systemClient) contestEdge(e modelEdge) (contestOp, error) {
	m := c.drawMutationOf(e, pb.MutationOp_ADD, pb.MutationOp_DELETE, pb.MutationOp_UPDATE, pb.MutationOp_UPSERT,
		mutationToggle)
	w := c.drawWrite([]edgeMutation{m})
	w.wait, w.requestID = drawFrom(c.rng, pb.Wait_BOTH, pb.Wait_FORWARD), ""
	resp, err := c.sendOnce(w)
	op := contestOp{
		text:  fmt.Sprintf("%v: %+v", w.mutations[0], resp.results),
		apply: func(c *systemClient) error { return c.applyMutation(w, resp, 0, false) },
	}
	if err == nil && resp.results[0].changed {
		op.mutation = &w.mutations[0] // Unlike m, it has the mask that drawWrite has added.
	}
	return op, err
}

func (c *systemClient) contestCounter(n counterName) (op contestOp, err error) {
	id, written := c.newWriteID(), counterValue{}
	var send func(context.Context, *daemon) (string, error)
	switch c.rng.Intn(6) {
	case 0:
		written = counterValue{exists: true, value: c.rng.Int63n(6)}
		op.text = fmt.Sprint("set to ", written.value)
		op.apply = func(c *systemClient) error {
			c.model.setCounter(n, written)
			return nil
		}
		send = func(ctx context.Context, d *daemon) (string, error) {
			resp, err := d.counters.Set(ctx,
				&pb.SetCounterRequest{Counter: n.ref(), Value: written.value, RequestId: id, Token: c.token})
			return resp.GetToken(), err
		}
	case 1:
		send = func(ctx context.Context, d *daemon) (string, error) {
			resp, err := d.counters.Delete(ctx,
				&pb.DeleteCounterRequest{Counter: n.ref(), RequestId: id, Token: c.token})
			op.text = fmt.Sprint("delete: ", resp.GetChanged())
			op.apply = func(c *systemClient) error {
				defer c.model.setCounter(n, counterValue{})
				return checkOneOf(n, resp.GetChanged(), c.model.counters[n].latest().exists)
			}
			return resp.GetToken(), err
		}
	default:
		in := &pb.Increment{
			Counter: n.ref(), Delta: drawFrom[int64](c.rng, -3, 1, 2), Max: drawFrom(c.rng, nil, proto.Int64(5)),
		}
		if in.Delta > 0 && isPermanent(n.metric) {
			in.Quota = c.drawQuota(10)
		}
		send = func(ctx context.Context, d *daemon) (string, error) {
			resp, err := c.sendIncrements(ctx, d,
				&pb.BatchIncrByRequest{Increments: []*pb.Increment{in}, RequestId: id})
			got, failure := resp.Results[0], resp.ErrorAt(0)
			op.text = fmt.Sprintf("{%v}: {%v} {%v}", in, got, failure)
			op.apply = func(c *systemClient) error { return c.applyIncrement(n, in, got, failure) }
			written = counterValue{exists: true, value: got.Value}
			return resp.GetToken(), err
		}
	}
	_, err = c.write(nil, send)
	c.logf("  %v %q %s", n, id, op.text)
	expireAt := c.model.counters[n].latest().expireAt // An increment keeps it, unless another write has cleared it.
	op.allow = func(m *systemModel) {
		m.counters[n] = append(m.counters[n], revision[counterValue]{value: written})
		if written.exists {
			m.counters[n] = append(m.counters[n],
				revision[counterValue]{value: counterValue{true, written.value, expireAt, nil}})
		}
	}
	return op, err
}

// latestEdge reads an edge linearizably.
func (d *daemon) latestEdge(ctx context.Context, e modelEdge) (edgeValue, error) {
	resp, err := d.graph.GetEdge(ctx, &pb.GetEdgeRequest{
		Src: e.source().ref(), Type: e.kind.name, Dst: e.destination().ref(), Consistency: consistencyFor(""),
	})
	if hasReason(err, "EDGE_NOT_FOUND") {
		err = nil
	}
	return edgeValueOf(resp.GetEdge()), err
}

// readCounter reads one counter.
func (d *daemon) readCounter(ctx context.Context, n counterName, level pb.ReadLevel) (counterValue, error) {
	got, err := modelView{consistency: &pb.Consistency{Level: level}}.readCounters(ctx, d, []counterName{n})
	if err != nil {
		return counterValue{}, err
	}
	return counterValueOf(got[0]), nil
}

func (c *systemClient) observeEdge(e modelEdge) (contestOp, error) {
	var got edgeValue
	err := c.call(func(ctx context.Context, d *daemon) (err error) {
		got, err = d.latestEdge(ctx, e)
		return err
	})
	apply := func(c *systemClient) error { return checkOneOf(e, got, c.model.stored[e]) }
	return contestOp{text: fmt.Sprintf("read %v: %v", e, got), apply: apply}, err
}

func (c *systemClient) observeCounter(n counterName) (contestOp, error) {
	var got counterValue
	err := c.call(func(ctx context.Context, d *daemon) (err error) {
		got, err = d.readCounter(ctx, n, pb.ReadLevel_LINEARIZABLE)
		return err
	})
	apply := func(c *systemClient) error { return checkOneOf(n, got, c.model.counters[n].latest()) }
	return contestOp{text: fmt.Sprintf("read %v: %v", n, got), apply: apply}, err
}

// competeForVertex hides, unhides or deletes a vertex while two rivals add and delete its edges.
func (c *systemClient) competeForVertex() error {
	v := c.drawVertex()
	if !c.mayChangeVertex(v) {
		return nil
	}
	ops := drawFrom(c.rng, []vertexOp{vertexDelete}, []vertexOp{vertexHide}, []vertexOp{vertexHide, vertexUnhide})
	if c.model.hidden[v] && ops[0] == vertexHide {
		ops = []vertexOp{vertexUnhide}
	}
	ms := c.drawMutationsAt(v, 6)
	changed := make([]bool, len(ms))
	writer := func(first int) func(*systemClient) error {
		return func(r *systemClient) (err error) {
			for i := first; i < len(ms) && err == nil; i += 2 {
				changed[i], err = r.mutateAtVertex(ms[i], ops[0] == vertexDelete)
			}
			return err
		}
	}
	var op vertexOp
	var repeated bool
	err := c.runRivals(writer(0), writer(1), func(r *systemClient) (err error) {
		sleepBetween(r.rng, 0, 20)
		for i := 0; i < len(ops) && err == nil && !repeated; i++ { // A delayed attempt could undo the next operation.
			op = ops[i]
			repeated, err = r.startVertexJob(op, v)
		}
		return err
	})
	if err != nil {
		return err
	}
	if err := c.awaitVertexJob(op, v); err != nil {
		return err
	}
	if repeated {
		c.inDoubt[v] = true
	}
	c.s.count("competing vertex job")
	return c.settleEdges(op, v, ms, changed)
}

// drawMutationsAt returns up to n additions and deletions of different edges of v. Their other ends are visible.
// Each changes whether its edge exists, or changes nothing.
func (c *systemClient) drawMutationsAt(v vertexName, n int) (ms []edgeMutation) {
	for i := 0; i < 10*n && len(ms) < n; i++ {
		e := c.drawEdge(c.model.schema.unlimitedEdgeTypes()...)
		other := e.source()
		if e.kind.to == v.kind && c.rng.Intn(3) > 0 {
			e = e.kind.edge(e.src, v.id)
		} else if e.kind.from == v.kind {
			other = e.destination()
			e = e.kind.edge(v.id, e.dst)
		} else {
			continue
		}
		if other != v && !c.model.hidden[other] && c.mayWrite(e) && !e.kind.byTime && !slices.ContainsFunc(ms,
			func(m edgeMutation) bool { return m.edge == e }) {
			m := c.drawMutationOf(e, pb.MutationOp_ADD)
			if old := c.model.stored[e]; old.exists() {
				m.value.labels &= old.labels
			}
			ms = append(ms, drawFrom(c.rng, m, m, c.deleteOf(e)))
		}
	}
	return ms
}

// mutateAtVertex adds or deletes an edge while the state of one of its vertices changes.
func (c *systemClient) mutateAtVertex(m edgeMutation, deleting bool) (bool, error) {
	resp, err := c.sendOnce(edgeWrite{mutations: []edgeMutation{m}, wait: pb.Wait_BOTH})
	rejectedByDelete := deleting && hasReason(err, "VERTEX_DELETING")
	if m.mayCreate() && (hasReason(err, "VERTEX_HIDDEN") || rejectedByDelete) {
		c.s.count("add rejected by a competing vertex job")
		return false, nil
	}
	if err != nil {
		return false, err
	}
	changed, existed := resp.results[0].changed, c.model.stored[m.edge].exists()
	if deleting && existed { // The job may or may not have deleted the edge yet.
		return changed, nil
	}
	return changed, checkOneOf(m, changed, existed != m.mayCreate())
}

// settleEdges waits until the edges of v reach the state that follows from a vertex job and the competing
// mutations, and records that state in the model.
func (c *systemClient) settleEdges(op vertexOp, v vertexName, ms []edgeMutation, changed []bool) error {
	stored, added := map[modelEdge]edgeValue{}, map[modelEdge]bool{}
	for e, value := range c.model.stored {
		// During a schema change, the model has edges of types that clients cannot name.
		if value.exists() && (e.source() == v || e.destination() == v) &&
			slices.Contains(c.model.schema.edgeTypes(), e.kind) {
			stored[e] = value
		}
	}
	for i, m := range ms {
		if changed[i] {
			c.model.allowEdgeValues(m.edge, stored[m.edge])
			stored[m.edge], added[m.edge] = m.written(), m.mayCreate()
		}
	}
	c.model.hidden[v] = op == vertexHide
	var survivors []edgeMutation
	for e, value := range stored {
		c.model.allowEdgeValues(e, value, edgeValue{})
		want := []edgeValue{value}
		switch {
		case op == vertexDelete && added[e]: // The edge survives if it reached the vertex after the job.
			want = append(want, edgeValue{})
		case op == vertexDelete || c.model.isHidden(e):
			want = []edgeValue{{}}
		}
		var got edgeValue
		err := c.s.eventually(c.rng, func(ctx context.Context, d *daemon) (err error) {
			got, err = d.latestEdge(ctx, e)
			return errors.Join(err, checkOneOf(e, got, want...))
		})
		if err != nil {
			return err
		}
		if op == vertexDelete {
			stored[e] = got
		}
		if op == vertexDelete && got.exists() && c.inDoubt[v] {
			survivors, stored[e] = append(survivors, c.deleteOf(e)), edgeValue{}
		}
	}
	for _, m := range survivors { // A delayed attempt to delete the vertex might still remove them.
		if _, err := c.sendOnce(edgeWrite{mutations: []edgeMutation{m}}); err != nil {
			return err
		}
	}
	c.model.changeVertex(op, v)
	c.token, c.recent = "", nil
	for e, value := range stored {
		c.model.setEdge(e, value, false)
	}
	return nil
}
