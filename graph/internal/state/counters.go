package state

import (
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/wire"
)

// maxExpiredRows limits the work of one expire command.
const maxExpiredRows = 256

// counterSet applies counter commands and logs their changes. A command's outcome is 0 if the shard
// does not serve the counter's slot or the schema does not define the counter.
type counterSet struct {
	store     kv.Store
	cacheRows int
	views     *view.Publisher
	meta      *metadata
	log       *changeLog

	state   *counter.State   // nil until the shard owns slots
	changed []changedCounter // counters that the current entry has changed; may contain duplicates
	entries uint64           // number of entries applied; lets finishEntry skip duplicates in changed
	keyBuf  []byte
}

// changedCounter is a counter that a command changed, with its value before that command.
type changedCounter struct {
	graph.CounterRef
	before int64
}

// open opens the counters of the shard's slots. There must be no unwritten changes.
func (cs *counterSet) open() (err error) {
	cfg := codec.CounterConfig(cs.meta.own)
	cfg.CacheRows, cfg.OnWrite = cs.cacheRows, cs.views.CounterRowWritten
	if cs.state, err = counter.Open(cfg, cs.store); err != nil {
		return fmt.Errorf("open counters: %w", err)
	}
	return nil
}

func (cs *counterSet) write(b kv.Batch) error {
	if cs.state == nil {
		return nil
	}
	return cs.state.WriteBatch(b)
}

func (cs *counterSet) committed() {
	if cs.state != nil {
		cs.state.BatchCommitted(cs.store)
	}
}

// ref returns the storage location of a counter. The result uses a shared buffer to avoid
// allocation, and is valid only until the next call.
func (cs *counterSet) ref(c *graph.CounterRef) counter.Ref {
	r := codec.AppendCounterRowRef(c, cs.keyBuf[:0])
	cs.keyBuf = r.Row
	return r
}

func (cs *counterSet) markChanged(c graph.CounterRef, before int64) {
	if n := len(cs.changed); n == 0 || cs.changed[n-1].CounterRef != c {
		cs.changed = append(cs.changed, changedCounter{c, before})
	}
}

// bounds returns the schema's limits for a counter, and whether clients may write it.
func (cs *counterSet) bounds(c *graph.CounterRef) (b counter.Bounds, writable bool) {
	if c.Key != "" {
		return b, true
	}
	def, ok := cs.meta.schema.MetricByID(c.Vertex.Type, c.Metric)
	if !ok || def.Derived {
		return b, false
	}
	return counter.Bounds{Min: def.Min, Max: def.Max, HasMin: def.HasMin(), HasMax: def.HasMax()}, true
}

func (cs *counterSet) applyIncrement(body []byte) (*codec.IncrementResult, error) {
	cmd, err := codec.DecodeIncrements(body)
	if err != nil {
		return nil, err
	}
	res := &codec.IncrementResult{Items: make([]counter.Result, len(cmd.Items))}
	for i := range cmd.Items {
		in := &cmd.Items[i]
		bounds, writable := cs.bounds(&in.Counter)
		if !writable || !cs.meta.serves(in.Counter.Slot()) {
			continue
		}
		r, err := cs.state.Incr(counter.Increment{
			Ref: cs.ref(&in.Counter), Delta: in.Delta, Schema: bounds,
			Caps:     counter.Bounds{Min: in.Min, Max: in.Max, HasMin: in.HasMin, HasMax: in.HasMax},
			ExpireAt: in.ExpireAt, RequestID: cmd.RequestID, Ordinal: cmd.Ordinals[i], Quota: in.Quota,
		}, cs.meta.clock)
		if err != nil {
			return nil, fmt.Errorf("increment %d: %w", i, err)
		}
		if r.Outcome == counter.Applied && !r.Repeated {
			cs.markChanged(in.Counter, r.Value-in.Delta)
		}
		res.Items[i] = r
	}
	return res, nil
}

func (cs *counterSet) applySet(body []byte) (counter.Result, error) {
	d := wire.Decoder{Rest: body}
	requestID, c, value, expireAt := string(d.Bytes()), codec.DecodeCounterRef(&d), d.Varint(), d.Varint()
	if err := d.Finish(); err != nil {
		return counter.Result{}, err
	}
	return cs.writeOnce(&c, requestID, body, func(bounds counter.Bounds) (res counter.Result, err error) {
		assignment := counter.Assignment{Ref: codec.CounterRowRef(&c), Value: value, Schema: bounds, ExpireAt: expireAt}
		before, err := cs.state.Get(assignment.Ref, cs.meta.clock.Now)
		if err != nil {
			return res, err
		}
		if res.Outcome, err = cs.state.Set(assignment, cs.meta.clock); res.Outcome == counter.Applied {
			cs.markChanged(c, before.Value)
		}
		return res, err
	})
}

func (cs *counterSet) applyRemove(body []byte) (counter.Result, error) {
	d := wire.Decoder{Rest: body}
	requestID, c := string(d.Bytes()), codec.DecodeCounterRef(&d)
	if err := d.Finish(); err != nil {
		return counter.Result{}, err
	}
	return cs.writeOnce(&c, requestID, body, func(counter.Bounds) (counter.Result, error) {
		res := counter.Result{Outcome: counter.Applied}
		existed, err := cs.remove(c)
		if existed {
			res.Value = 1
		}
		return res, err
	})
}

// writeOnce calls apply if c is writable on this shard. For a retry, which must have the same
// requestID and args, it returns the original result instead.
func (cs *counterSet) writeOnce(
	c *graph.CounterRef, requestID string, args []byte, apply func(counter.Bounds) (counter.Result, error),
) (counter.Result, error) {
	bounds, writable := cs.bounds(c)
	if !writable || !cs.meta.serves(c.Slot()) {
		return counter.Result{}, nil
	}
	if requestID == "" {
		return apply(bounds)
	}
	req := counter.Request{Slot: uint16(c.Slot()), ID: requestID, Args: args}
	return cs.state.Deduplicate(req, cs.meta.clock, func() (counter.Result, error) { return apply(bounds) })
}

func (cs *counterSet) remove(c graph.CounterRef) (existed bool, err error) {
	ref := codec.CounterRowRef(&c)
	before, err := cs.state.Get(ref, cs.meta.clock.Now)
	if err != nil {
		return false, err
	}
	if existed, err = cs.state.Delete(ref, cs.meta.clock); existed {
		cs.markChanged(c, before.Value)
	}
	return existed, err
}

// edgeQuotaOwner returns the owner of the quotas that are charged for the edges from v.
func edgeQuotaOwner(v graph.Vertex) counter.Ref {
	return counter.Ref{Slot: uint16(graph.SlotOf(v)), Row: codec.AppendVertexKey(nil, v)}
}

// removeVertex removes a vertex's client-writable counters, and the quota usage of those counters
// and of its edges. It skips derived counters, which decrease as the vertex's edges are deleted.
func (cs *counterSet) removeVertex(v graph.Vertex) error {
	for _, def := range cs.meta.schema.Metrics(v.Type) {
		if def.Derived {
			continue
		}
		c := graph.CounterRef{Vertex: v, Metric: def.ID}
		_, err := cs.remove(c)
		if err == nil {
			err = cs.state.DeleteQuotas(codec.CounterRowRef(&c))
		}
		if err != nil {
			return fmt.Errorf("counter %v metric %d: %w", v, def.ID, err)
		}
	}
	return cs.state.DeleteQuotas(edgeQuotaOwner(v))
}

func (cs *counterSet) applyEdits(body []byte) (*codec.EditsResult, error) {
	d := wire.Decoder{Rest: body}
	n := d.Count()
	res := &codec.EditsResult{Items: make([]counter.EditResult, 0, min(n, graph.MaxBatch))}
	for i := range n {
		e := codec.DecodeEdit(&d)
		if d.Err != nil {
			break
		}
		item, err := cs.edit(&e)
		if err != nil {
			return nil, fmt.Errorf("edit %d: %w", i, err)
		}
		res.Items = append(res.Items, item)
	}
	return res, d.Finish()
}

func (cs *counterSet) edit(e *graph.CounterEdit) (counter.EditResult, error) {
	bounds, allowed := cs.bounds(&e.Counter)
	if e.Kind == counter.Read && e.Counter.Key == "" { // Derived counters may be read.
		_, allowed = cs.meta.schema.MetricByID(e.Counter.Vertex.Type, e.Counter.Metric)
	}
	ref := cs.ref(&e.Counter)
	if !allowed || !cs.meta.serves(graph.Slot(ref.Slot)) {
		return counter.EditResult{}, nil
	}
	res, err := cs.state.Edit(counter.Edit{
		Ref: ref, Kind: e.Kind, If: e.If, Value: e.Value, Schema: bounds, ExpireAt: e.ExpireAt, KeepExpiry: e.KeepExpiry,
	}, cs.meta.clock)
	if res.Changed {
		cs.markChanged(e.Counter, res.Before.Value)
	}
	return res, err
}

func (cs *counterSet) applyExpire() (codec.ExpireResult, error) {
	removed, err := cs.state.Sweep(cs.meta.clock, maxExpiredRows)
	return codec.ExpireResult{More: removed >= maxExpiredRows}, err
}

// addDerived adds to a derived counter of this shard.
func (cs *counterSet) addDerived(c graph.CounterRef, delta int64) error {
	if cs.meta.schema.MetricDropped(c.Vertex.Type, c.Metric) {
		return nil // The delta was computed before the drop.
	}
	value, err := cs.state.ApplyDerived(codec.CounterRowRef(&c), delta)
	if err != nil {
		return fmt.Errorf("derived counter %v metric %d: %w", c.Vertex, c.Metric, err)
	}
	cs.markChanged(c, value-delta)
	return nil
}

// firstUse records a request ID. It returns false if the ID was already used within the
// deduplication window.
func (cs *counterSet) firstUse(slot graph.Slot, id string) (bool, error) {
	return cs.state.Once(uint16(slot), id, cs.meta.clock)
}

// finishEntry adds to the change log the final value of each counter that the current Raft entry changed.
func (cs *counterSet) finishEntry() error {
	cs.entries++
	for i := range cs.changed {
		c := &cs.changed[i]
		ref := cs.ref(&c.CounterRef)
		current, first, err := cs.state.GetAndMark(ref, cs.meta.clock.Now, cs.entries)
		if err != nil {
			return fmt.Errorf("counter %v metric %d: %w", c.Vertex, c.Metric, err)
		}
		if first { // The first element for a counter holds its value before the entry.
			cs.log.append(graph.Slot(ref.Slot), codec.Record{
				Kind: codec.RecCounter, List: graph.ListKey{Vertex: c.Vertex}, Metric: c.Metric, Key: c.Key,
				Value: current.Value, Delta: current.Value - c.before, Deleted: !current.Exists, ExpireAt: current.ExpireAt,
			})
		}
	}
	reset(&cs.changed)
	return nil
}
