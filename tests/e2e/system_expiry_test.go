package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand"
	"slices"
	"strings"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// Counters and quotas expire by the clock of their shard's Raft log. After the fault "skew", that clock can differ
// from the test's by an hour. The test therefore reads the shard's clock, in whole seconds, with clockProbe.

const (
	microsPerSecond = 1_000_000
	expiringPrefix  = "expiring-"
	// The expiring counters have a quota of expiringLimit increments per expiringPeriod seconds.
	expiringLimit, expiringPeriod = 2, 2
)

// expiringCounter is the model of a counter that expires within seconds, and of its quota. A metric never expires,
// but its increments have a receipt that does.
type expiringCounter struct {
	counterValue
	quota         string
	used, resetAt int64
	receiptEnd    int64 // the start of the second in which the receipt expires
}

// at returns the state at a later time.
func (e expiringCounter) at(now int64) expiringCounter {
	if e.expireAt != 0 && e.expireAt <= now {
		e.counterValue = counterValue{}
	}
	if e.resetAt <= now {
		const period = expiringPeriod * microsPerSecond
		e.used, e.resetAt = 0, now-now%period+period
	}
	return e
}

// expiringCounters returns counters that no other operation uses.
func (m *systemModel) expiringCounters() []counterName {
	id := m.ids["note"][0] + clientIDRange - 1
	return []counterName{{key: fmt.Sprint(expiringPrefix, id)}, {vertex: vertexName{"note", id}, metric: "views"}}
}

// isExpiring reports whether n is one of the expiringCounters. A copy of the data may or may not have them.
func (n copiedName) isExpiring() bool {
	if strings.HasPrefix(n.name, expiringPrefix) {
		return true
	}
	return n.src.kind == "note" && n.src.id%clientIDRange == clientIDRange-1
}

// clockProbe returns an increment that always exceeds its quota. The error tells when the current second ends.
func clockProbe(n counterName) *pb.Increment {
	return &pb.Increment{Counter: n.ref(), Delta: 2, Quota: &pb.Quota{Name: "probe", Limit: 1, PeriodSeconds: 1}}
}

// incrementAt applies increments of n, and returns the second in which the shard applied them. The last result
// in the response is that of a clock probe.
func (d *daemon) incrementAt(
	ctx context.Context, n counterName, requestID string, ins ...*pb.Increment,
) (now int64, _ *pb.BatchIncrByResponse, _ error) {
	resp, err := d.counters.BatchIncrBy(ctx,
		&pb.BatchIncrByRequest{Increments: append(ins, clockProbe(n)), RequestId: requestID})
	if err != nil {
		return 0, nil, err
	}
	probe := resp.ErrorAt(len(ins))
	if probe.GetReason() != "QUOTA_EXCEEDED" {
		return 0, nil, fmt.Errorf("%w: the clock probe returned {%v}", errTransient, probe)
	}
	for _, failure := range resp.Errors {
		if failure.Reason == "OUTCOME_UNKNOWN" {
			return 0, nil, fmt.Errorf("%w: {%v}", errTransient, failure)
		}
	}
	return probe.ResetAt - microsPerSecond, resp, nil
}

func (c *systemClient) useExpiringCounter() error {
	return c.incrementExpiring(drawFrom(c.rng, c.model.expiringCounters()...))
}

// incrementExpiring reads and then increments a counter that may have expired.
func (c *systemClient) incrementExpiring(n counterName) error {
	state, known := c.model.expiring[n]
	if !known {
		state.quota = c.newWriteID()
		if err := c.call(func(ctx context.Context, d *daemon) error {
			_, err := d.counters.Delete(ctx, &pb.DeleteCounterRequest{Counter: n.ref(), RequestId: state.quota})
			return err
		}); err != nil {
			return err
		}
	}
	var before, now int64
	var read counterValue
	if err := c.call(func(ctx context.Context, d *daemon) (err error) {
		if before, _, err = d.incrementAt(ctx, n, ""); err == nil {
			read, err = d.readCounter(ctx, n, pb.ReadLevel_LINEARIZABLE)
		}
		return err
	}); err != nil {
		return err
	}
	in := &pb.Increment{
		Counter: n.ref(), Delta: 1, ExpireAt: before + drawFrom[int64](c.rng, 1, 2, 3)*microsPerSecond,
		Quota: &pb.Quota{Name: state.quota, Limit: expiringLimit, PeriodSeconds: expiringPeriod},
	}
	if n.key == "" {
		in.Receipt, in.ReceiptTtlSeconds, in.ExpireAt = state.quota, (in.ExpireAt-before)/microsPerSecond, 0
	}
	id, count := c.newWriteID(), 1+c.rng.Intn(expiringLimit+1)
	var resp *pb.BatchIncrByResponse
	if err := c.call(func(ctx context.Context, d *daemon) (err error) {
		now, resp, err = d.incrementAt(ctx, n, id, slices.Repeat([]*pb.Increment{in}, count)...)
		return err
	}); err != nil {
		return err
	}
	c.logf("  %v was %+v; read %+v at %d; {%v} at %d: %v", n, state, read, before, in, now, resp)
	err := checkOneOf(n, read, state.at(before).counterValue, state.at(now).counterValue)
	if state.exists && !state.at(now).exists {
		c.s.count("counter expired")
	}
	if state.used == expiringLimit && state.at(now).used == 0 {
		c.s.count("quota reset")
	}
	state = state.at(now)
	for i, got := range resp.Results[:count] {
		failure := resp.ErrorAt(i)
		switch {
		case now < state.receiptEnd, now == state.receiptEnd && failure.GetReason() == "CONDITION_FAILED":
			err = errors.Join(err, checkOneOf(n, failure.GetReason(), "CONDITION_FAILED"))
		case in.ExpireAt != 0 && in.ExpireAt <= now:
			err = errors.Join(err, checkOneOf(n, failure.GetReason(), "INVALID_FIELD"))
		case state.used == expiringLimit:
			err = errors.Join(err, checkOneOf(n, failure.GetReason(), "QUOTA_EXCEEDED"),
				checkOneOf("reset_at", failure.GetResetAt(), state.resetAt))
		default:
			if in.Receipt != "" {
				if state.receiptEnd != 0 {
					c.s.count("receipt expired")
				}
				state.receiptEnd = now + in.ReceiptTtlSeconds*microsPerSecond
			}
			state.used++
			state.counterValue = counterValue{true, state.value + 1, cmp.Or(state.expireAt, in.ExpireAt), nil}
			err = errors.Join(err, checkOneOf(n, failure.GetReason(), ""), checkOneOf(n, got.Value, state.value))
		}
	}
	c.model.expiring[n] = state
	return err
}

// checkExpiringCounters checks that every node, with its cache, serves a counter until it expires and no longer.
func (s *systemRun) checkExpiringCounters(rng *rand.Rand) (err error) {
	for _, c := range s.clients {
		for n, state := range c.model.expiring {
			err = cmp.Or(err, s.onEveryNode(rng, func(ctx context.Context, d *daemon) error {
				got, readErr := d.readCounter(ctx, n, pb.ReadLevel_MINIMIZE_LATENCY)
				now, _, err := d.incrementAt(ctx, n, "")
				return cmp.Or(readErr, err, checkOneOf(n, got, state.at(now).counterValue))
			}))
		}
	}
	return err
}

// addExpiringEdges writes edges that expire within a second, are overdue already, or lose against a delete at
// their destination. It runs at the start of a round, so that they disappear during its admin operation and
// fault, and the checks rarely have to wait.
func (c *systemClient) addExpiringEdges() error {
	var ms []edgeMutation
	for _, m := range c.drawMutations(8, c.model.schema.unlimitedEdgeTypes()...) {
		t, expireAt := m.edge.kind, time.Now().Add(time.Duration(c.rng.Intn(1000)-200)*time.Millisecond).UnixMicro()
		switch {
		case !isPermanent(t.name) || c.model.isHidden(m.edge):
			continue
		case !t.byTime && c.model.stored[m.edge].exists():
			continue // If the write arrived after its expiry, it would leave the stored edge as it is.
		case c.model.losesAtDestination(m):
			m.value.labels = c.drawLabel(t)
		case !m.mayCreate():
			continue
		case t.ttl > 0 && c.rng.Intn(3) > 0:
			m.value.time, m.value.expireAt = expireAt-t.ttl.Microseconds(), 0
		default:
			m.value.expireAt = expireAt
		}
		m.op = pb.MutationOp_UPSERT
		if old := c.model.stored[m.edge]; !m.isTooOld() && m.applyTo(old, c.model.lastDelete(m.edge)) != old {
			ms = append(ms, m)
		}
	}
	if len(ms) == 0 {
		return nil
	}
	w := edgeWrite{mutations: ms, requestID: c.newWriteID()}
	c.logf("expiring edges %v", ms)
	var resp edgeResponse
	_, err := c.write(nil, func(ctx context.Context, d *daemon) (_ string, err error) {
		resp, err = c.sendBatch(ctx, d, w)
		return resp.token, err
	})
	for i := 0; i < len(ms) && err == nil; i++ {
		e, v := ms[i].edge, ms[i].written()
		err = checkOneOf(ms[i], resp.results[i].rejection, "")
		c.model.rememberDelete(e, v.time)
		c.model.setExpiringEdge(e, v)
		delete(c.covered, e)
	}
	return err
}

// setExpiringEdge records that an edge has the value v or has expired.
func (m *systemModel) setExpiringEdge(e modelEdge, v edgeValue) {
	m.setEdge(e, edgeValue{}, true)
	m.allowEdgeValues(e, v, edgeValue{})
	m.expiringEdges[e] = v
}

// awaitExpiredEdges waits until the expiring edges are gone. The expiry of a hidden edge cannot be observed, so
// the model expects it only after the edge's vertices have been unhidden.
func (s *systemRun) awaitExpiredEdges(rng *rand.Rand) error {
	for _, c := range s.clients {
		for e := range c.model.expiringEdges {
			if c.model.isHidden(e) {
				continue
			}
			if err := s.eventually(rng, func(ctx context.Context, d *daemon) error {
				got, err := d.latestEdge(ctx, e)
				return cmp.Or(err, checkOneOf(e, got, edgeValue{}))
			}); err != nil {
				return err
			}
			c.model.setEdge(e, edgeValue{}, false)
			delete(c.model.expiringEdges, e)
		}
	}
	return nil
}

// idle stops all requests until Raft groups have quiesced and unwritten changes have been written. Counters must
// expire although no write advances their shard's clock, and the first reads afterward must be correct.
func (s *systemRun) idle(rng *rand.Rand) error {
	defer s.pauseClients()()
	for _, c := range s.clients {
		c.rng = forkRand(rng)
		if err := c.useExpiringCounter(); err != nil {
			return err
		}
	}
	pause := 2500 * time.Millisecond
	if !s.isDefaultSeed && rng.Intn(4) == 0 {
		pause = 25 * time.Second // The cache stops polling, and its entries in memory expire.
	}
	time.Sleep(pause)
	for _, c := range s.clients {
		for _, read := range systemReads() {
			c.logf("%s", read.name)
			if err := read.run(c); err != nil {
				return fmt.Errorf("%s: %s: %w", c.name, read.name, err)
			}
		}
		for n, state := range c.model.expiring {
			if time.Until(time.UnixMicro(state.expireAt)) > time.Second {
				continue // The shard's clock is ahead.
			}
			if err := s.onEveryNode(rng, func(ctx context.Context, d *daemon) error {
				got, err := d.readCounter(ctx, n, pb.ReadLevel_MINIMIZE_LATENCY)
				return cmp.Or(err, checkOneOf(n, got, state.at(state.expireAt).counterValue))
			}); err != nil {
				return err
			}
		}
	}
	return nil
}
