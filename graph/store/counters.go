package store

import (
	"context"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/calltrace"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv/counter"
)

// IncrBy adds to counters, each for itself, in their order. With a RequestID a
// repeated call within ten minutes applies once and gets the first answers.
// An error means that nothing was changed.
func (g *Store) IncrBy(ctx context.Context, ins []graph.Increment, requestID string) ([]graph.IncrResult, string, error) {
	ordinals := make([]uint32, len(ins))
	for i := range ordinals {
		ordinals[i] = uint32(i)
	}
	return g.IncrPart(ctx, ins, ordinals, requestID)
}

// IncrPart is a part of an IncrBy call that is spread over nodes: ordinals are the
// places of the increments in the whole, by which a repeated call knows them.
func (g *Store) IncrPart(ctx context.Context, ins []graph.Increment, ordinals []uint32, requestID string) ([]graph.IncrResult, string, error) {
	if len(ordinals) != len(ins) {
		return nil, "", graph.Invalidf("ordinals", "one for each increment", "%d for %d", len(ordinals), len(ins))
	}
	if err := g.ValidateIncrements(ins, requestID); err != nil {
		return nil, "", err
	}
	if err := g.admitted(ctx, false); err != nil {
		return nil, "", err
	}
	results := make([]graph.IncrResult, len(ins))
	t := graph.Token{Timeline: g.Timeline()}
	parts := g.splitIncrements(ins, ordinals, requestID)
	for i := range parts {
		p := &parts[i]
		p.propose(ctx, g, p.cmd.Encode)
	}
	ctx, step := calltrace.Start(ctx, "log")
	defer step.End()
	for i := range parts {
		p := &parts[i]
		res := p.wait(ctx, g)
		for j, o := range p.pick {
			if p.err != nil {
				results[o] = graph.IncrResult{Err: p.err}
				continue
			}
			slot := ins[o].Counter.Slot()
			results[o] = incrResult(res.(*codec.IncrementResult).Items[j])
			if res.(*codec.IncrementResult).Items[j].Outcome == 0 {
				results[o].Err = g.disowned(p.shard, slot)
				continue
			}
			t.Observe(slot, g.lastChange(p.shard, slot))
		}
	}
	return results, t.Encode(), nil
}

type incrementPart struct {
	part
	cmd codec.Increments
}

func (g *Store) splitIncrements(ins []graph.Increment, ordinals []uint32, requestID string) []incrementPart {
	var parts []incrementPart
	index := map[uint32]int{}
	for i := range ins {
		own := g.ShardOf(ins[i].Counter.Slot())
		if index[own] == 0 {
			parts = append(parts, incrementPart{part: part{shard: own}, cmd: codec.Increments{RequestID: requestID}})
			index[own] = len(parts)
		}
		p := &parts[index[own]-1]
		p.pick = append(p.pick, i)
		p.cmd.Items = append(p.cmd.Items, ins[i])
		p.cmd.Ordinals = append(p.cmd.Ordinals, ordinals[i])
	}
	return parts
}

// incrResult turns the machine's outcome into the caller's answer.
func incrResult(r counter.Result) graph.IncrResult {
	out := graph.IncrResult{Value: r.Value, Changed: r.Outcome == counter.Applied}
	out.Err = outcomeError(r.Outcome)
	return out
}

func outcomeError(o counter.Outcome) error {
	switch o {
	case counter.Applied, counter.Capped:
		return nil
	case counter.Overflow:
		return graph.ErrOverflow
	case counter.ExpiryInPast:
		return graph.Invalidf("expire_at", "a time to come, in microseconds", "it has passed")
	case counter.DedupeFull:
		return graph.ErrDedupeFull
	case counter.IDReused:
		return graph.ErrRequestIDReused
	case counter.IDTooOld:
		return graph.ErrIDTooOld
	}
	return fmt.Errorf("outcome %d is unknown to this version of the program", o)
}

// GetCounters reads counters.
func (g *Store) GetCounters(ctx context.Context, ro graph.ReadOptions, refs []graph.CounterRef) ([]graph.CounterValue, string, error) {
	if err := graph.ValidateBatchSize("counters", len(refs)); err != nil {
		return nil, "", err
	}
	r, err := g.newReading(ro, "")
	if err != nil {
		return nil, "", err
	}
	defer r.close()
	s := g.Schema()
	out := make([]graph.CounterValue, len(refs))
	for i := range refs {
		if err := graph.ValidateCounter(s, fmt.Sprintf("counters[%d]", i), &refs[i], false); err != nil {
			return nil, "", err
		}
		if out[i], err = r.counter(ctx, refs[i]); err != nil {
			return nil, "", err
		}
	}
	token, err := r.end()
	return out, token, err
}

// counter reads one counter. One that is past its time by the clock here, though
// not yet by log time, is first brought to expire: were it only hidden, it would come
// back under a leader whose clock is behind (RULES E3).
func (r *reading) counter(ctx context.Context, c graph.CounterRef) (graph.CounterValue, error) {
	for tries := 0; ; tries++ {
		v, err := r.at(ctx, c.Slot())
		if err != nil {
			return graph.CounterValue{}, err
		}
		val, err := v.Counter(&c)
		if err != nil || val.ExpireAt == 0 || val.ExpireAt > r.g.NowMicros() || tries == 2 {
			return val, err
		}
		s, err := r.g.running(v.Shard)
		if err != nil {
			return graph.CounterValue{}, err
		}
		if err := s.Tick(ctx); err != nil {
			return graph.CounterValue{}, err
		}
		r.drop(v.Shard)
	}
}

// SetCounter gives a counter a value and an expiry (µs; 0: none).
func (g *Store) SetCounter(ctx context.Context, c graph.CounterRef, value, expireAt int64) (string, error) {
	if err := graph.ValidateCounter(g.Schema(), "counter", &c, true); err != nil {
		return "", err
	}
	if expireAt < 0 || expireAt > 0 && expireAt <= g.NowMicros() {
		return "", graph.Invalidf("expire_at", "0 (never) or a time to come, in microseconds", "%d", expireAt)
	}
	id, res, err := g.counterCommand(ctx, &c, false, codec.EncodeSetCounter(&c, value, expireAt))
	if err != nil {
		return "", err
	}
	out := res.(codec.SetResult).Outcome
	if out == counter.Capped {
		return "", graph.Invalidf("value", "the metric's min to max", "%d", value)
	}
	if out == 0 {
		return "", g.disowned(id, c.Slot())
	}
	return g.counterToken(id, &c), outcomeError(out)
}

// DeleteCounter removes a counter, and tells whether it was there.
func (g *Store) DeleteCounter(ctx context.Context, c graph.CounterRef) (bool, string, error) {
	if err := graph.ValidateCounter(g.Schema(), "counter", &c, true); err != nil {
		return false, "", err
	}
	id, res, err := g.counterCommand(ctx, &c, true, codec.EncodeRemoveCounter(&c))
	if err != nil {
		return false, "", err
	}
	r := res.(codec.RemoveResult)
	if r.Rejected {
		return false, "", g.disowned(id, c.Slot())
	}
	return r.Existed, g.counterToken(id, &c), nil
}

func (g *Store) counterCommand(ctx context.Context, c *graph.CounterRef, deleting bool, cmd []byte) (id uint32, res any, err error) {
	id = g.ShardOf(c.Slot())
	if err := g.admitted(ctx, deleting); err != nil {
		return id, nil, err
	}
	s, err := g.running(id)
	if err != nil {
		return id, nil, g.moved(id, err)
	}
	res, err = s.Propose(ctx, cmd)
	return id, res, g.moved(id, err)
}

func (g *Store) counterToken(id uint32, c *graph.CounterRef) string {
	t := graph.Token{Timeline: g.Timeline()}
	t.Observe(c.Slot(), g.lastChange(id, c.Slot()))
	return t.Encode()
}

// Counter rows that the shards of a node keep decoded, about 150 bytes each: together, and
// the least and the most of one.
const (
	nodeCounterRows  = 1 << 18
	leastCounterRows = 1 << 13
	mostCounterRows  = 1 << 17
)

// counterRows is the share of a shard, by what the node began with.
func (g *Store) counterRows() int {
	shards := len(g.cfg.Replicas)
	if g.cfg.Replicas == nil {
		shards = g.cfg.Shards
	}
	return min(max(nodeCounterRows/max(shards, 1), leastCounterRows), mostCounterRows)
}
