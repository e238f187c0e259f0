package store

import (
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/wire"
)

// sweepLimit bounds what one expire command removes.
const sweepLimit = 256

// changedCounters gathers the counters that an entry changed, in their order. One may come
// again.
type changedCounters []graph.CounterRef

func (c *changedCounters) add(ref graph.CounterRef) {
	if n := len(*c); n == 0 || (*c)[n-1] != ref {
		*c = append(*c, ref)
	}
}

// refOf is ref, good until the next one: the apply goroutine makes one for each counter that
// it touches.
func (m *Machine) refOf(c *graph.CounterRef) counter.Ref {
	r := codec.AppendCounterRowRef(c, m.rowKey[:0])
	m.rowKey = r.Row
	return r
}

// metricBounds are the caps that the schema gives the counter.
func (m *Machine) metricBounds(c *graph.CounterRef) (b counter.Bounds, known bool) {
	if c.Key != "" {
		return counter.Bounds{}, true
	}
	def, ok := m.schema.MetricByID(c.Vertex.Type, c.Metric)
	if !ok || def.Derived {
		return counter.Bounds{}, false
	}
	return counter.Bounds{Min: def.Min, Max: def.Max, HasMin: def.HasMin(), HasMax: def.HasMax()}, true
}

func (m *Machine) applyIncrement(body []byte) (*codec.IncrementResult, error) {
	v, err := codec.DecodeIncrements(body)
	if err != nil {
		return nil, err
	}
	res := &codec.IncrementResult{Items: make([]counter.Result, len(v.Items))}
	for i := range v.Items {
		in := &v.Items[i]
		bounds, known := m.metricBounds(&in.Counter)
		if !known || !m.owns(in.Counter.Slot()) {
			continue // outcome 0: refused
		}
		r, err := m.counters.Incr(counter.Increment{
			Ref: m.refOf(&in.Counter), Delta: in.Delta, Schema: bounds,
			Caps:     counter.Bounds{Min: in.Min, Max: in.Max, HasMin: in.HasMin, HasMax: in.HasMax},
			ExpireAt: in.ExpireAt, RequestID: v.RequestID, Ordinal: v.Ordinals[i],
		}, m.clock())
		if err != nil {
			return nil, fmt.Errorf("increment %d: %w", i, err)
		}
		if r.Outcome == counter.Applied && !r.Repeated {
			m.changed.add(in.Counter)
		}
		res.Items[i] = r
	}
	return res, nil
}

func (m *Machine) applySetCounter(body []byte) (codec.SetResult, error) {
	d := wire.Decoder{Rest: body}
	c, value, expireAt := codec.DecodeCounterRef(&d), d.Varint(), d.Varint()
	if err := d.Finish(); err != nil {
		return codec.SetResult{}, err
	}
	bounds, known := m.metricBounds(&c)
	if !known || !m.owns(c.Slot()) {
		return codec.SetResult{}, nil
	}
	out, err := m.counters.Set(counter.Assignment{
		Ref: codec.CounterRowRef(&c), Value: value, Schema: bounds, ExpireAt: expireAt,
	}, m.clock())
	if err == nil && out == counter.Applied {
		m.changed.add(c)
	}
	return codec.SetResult{Outcome: out}, err
}

func (m *Machine) applyRemoveCounter(body []byte) (codec.RemoveResult, error) {
	d := wire.Decoder{Rest: body}
	c := codec.DecodeCounterRef(&d)
	if err := d.Finish(); err != nil {
		return codec.RemoveResult{}, err
	}
	if _, known := m.metricBounds(&c); !known || !m.owns(c.Slot()) {
		return codec.RemoveResult{Rejected: true}, nil
	}
	existed, err := m.counters.Delete(codec.CounterRowRef(&c), m.clock())
	if err == nil && existed {
		m.changed.add(c)
	}
	return codec.RemoveResult{Existed: existed}, err
}

// applyDerived adds to a derived counter of this shard.
func (m *Machine) applyDerived(rec *codec.Record) error {
	c := graph.CounterRef{Vertex: rec.List.Vertex, Metric: rec.Metric}
	if _, err := m.counters.ApplyDerived(codec.CounterRowRef(&c), rec.Value); err != nil {
		return fmt.Errorf("derived counter %v metric %d: %w", c.Vertex, c.Metric, err)
	}
	m.changed.add(c)
	return nil
}

// flushChangedCounters numbers the entry's changes of counters, and says what they
// came to: several changes of one counter are one record.
func (m *Machine) flushChangedCounters() error {
	m.tellings++
	for i := range m.changed {
		c := &m.changed[i]
		ref := m.refOf(c)
		now, first, err := m.counters.GetAndMark(ref, m.entry.Now, m.tellings)
		if err != nil {
			return fmt.Errorf("counter %v metric %d: %w", c.Vertex, c.Metric, err)
		}
		if !first {
			continue
		}
		m.changes.Add(&codec.Record{
			Kind: codec.RecCounter, Pos: m.next(graph.Slot(ref.Slot)), List: graph.ListKey{Vertex: c.Vertex},
			Metric: c.Metric, Key: c.Key, Value: now.Value, Deleted: !now.Exists, Expires: now.ExpireAt != 0,
		})
	}
	clear(m.changed)
	m.changed = m.changed[:0]
	return nil
}
