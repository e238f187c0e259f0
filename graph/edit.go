package graph

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/lianadb/liana/graph/calltrace"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/wire"
)

// ErrUpgradeRequired: a node of the cluster runs a program that could not read the log entry
// that a call would make.
var ErrUpgradeRequired = errors.New("a node of the cluster runs an older program that does not know this yet, nothing was changed")

// CounterEdit is one step on one counter: kv/counter says what the kinds and conditions do.
type CounterEdit struct {
	Counter  CounterRef
	Kind     counter.EditKind
	If       counter.Condition
	Value    int64
	ExpireAt int64 // µs since 1970, of Put and Expire; 0: none. One that has come removes the counter.
	Keep     bool  // of Put: leave the expiry as it is
}

// EditResult is the answer to one edit. Without Err the edit was applied, or held back as
// Edited says.
type EditResult struct {
	counter.EditResult
	// Pos is a position of the counter's slot that shows the edit; 0 of one that changed the
	// counter: it is not known.
	Pos uint64
	// Timeline is the timeline of Pos, or 0 if it is unknown.
	Timeline uint64
	Err      error
}

// Commands that edit counters.
const cmdEdit byte = 0x28

const editKeeps = 1

// edits are the content of an edit command.
//
//	edit      n | n × (counter | kind [1] conditions [1] flags [1] | value, expiry (varint))
func encodeEdits(es []CounterEdit, pick []int) []byte {
	b := binary.AppendUvarint(append(make([]byte, 0, 8+32*len(pick)), cmdEdit), uint64(len(pick)))
	for _, i := range pick {
		e := &es[i]
		var flags byte
		if e.Keep {
			flags |= editKeeps
		}
		b = append(appendCounter(b, &e.Counter), byte(e.Kind), byte(e.If), flags)
		b = binary.AppendVarint(binary.AppendVarint(b, e.Value), e.ExpireAt)
	}
	return b
}

func decodeEdit(d *wire.Decoder) CounterEdit {
	e := CounterEdit{Counter: decodeCounterRef(d), Kind: counter.EditKind(d.Byte()), If: counter.Condition(d.Byte())}
	flags := d.Byte()
	e.Keep = flags&editKeeps != 0
	e.Value, e.ExpireAt = d.Varint(), d.Varint()
	if d.Err == nil && (e.Kind < counter.Read || e.Kind > counter.Expire || e.If&^counter.AllConditions != 0 || flags > editKeeps) {
		d.Failf("edit: unknown kind %d, condition %#x or flag %#x", e.Kind, byte(e.If), flags)
	}
	return e
}

// editsResult answers an edit command, one for each edit. Outcome 0 is a refusal by schema
// or slot.
type editsResult struct{ items []counter.EditResult }

func (m *Machine) applyEdits(body []byte) (*editsResult, error) {
	d := wire.Decoder{Rest: body}
	n := d.Count()
	res := &editsResult{items: make([]counter.EditResult, 0, min(n, MaxBatch))}
	for i := 0; i < n && d.Err == nil; i++ {
		e := decodeEdit(&d)
		if d.Err != nil {
			break
		}
		out, err := m.applyEdit(&e)
		if err != nil {
			return nil, fmt.Errorf("edit %d: %w", i, err)
		}
		res.items = append(res.items, out)
	}
	return res, d.Finish()
}

func (m *Machine) applyEdit(e *CounterEdit) (counter.EditResult, error) {
	bounds, known := m.metricBounds(&e.Counter)
	if e.Kind == counter.Read && e.Counter.Key == "" { // derived ones too
		_, known = m.schema.MetricByID(e.Counter.Vertex.Type, e.Counter.Metric)
	}
	ref := m.refOf(&e.Counter)
	if !known || !m.owns(Slot(ref.Slot)) {
		return counter.EditResult{}, nil
	}
	out, err := m.counters.Edit(counter.Edit{
		Ref: ref, Kind: e.Kind, If: e.If, Value: e.Value, Schema: bounds, ExpireAt: e.ExpireAt, KeepExpiry: e.Keep,
	}, m.clock())
	if err == nil && out.Changed {
		m.changed.add(e.Counter)
	}
	return out, err
}

// EditCounters makes edits. Those of one shard are one command: they take effect together,
// in their order, and nothing comes between them. An error means that nothing was changed.
func (g *Store) EditCounters(ctx context.Context, es []CounterEdit) ([]EditResult, error) {
	removing, err := g.ValidateEdits(es)
	if err != nil {
		return nil, err
	}
	if err := g.admitted(ctx, removing); err != nil {
		return nil, err
	}
	results := make([]EditResult, len(es))
	parts := g.splitEdits(es)
	for i := range parts {
		p := &parts[i]
		p.propose(ctx, g, func() []byte { return encodeEdits(es, p.pick) })
	}
	ctx, step := calltrace.Start(ctx, "log")
	defer step.End()
	for i := range parts {
		p := &parts[i]
		res := p.wait(ctx, g)
		for j, at := range p.pick {
			if p.err != nil {
				results[at] = EditResult{Err: p.err}
				continue
			}
			results[at] = g.editResult(p.shard, es[at].Counter.Slot(), res.(*editsResult).items[j])
		}
	}
	return results, nil
}

func (g *Store) editResult(id uint32, slot Slot, out counter.EditResult) EditResult {
	switch out.Outcome {
	case 0:
		return EditResult{Err: g.disowned(id, slot)}
	case counter.Overflow:
		return EditResult{EditResult: out, Err: ErrOverflow}
	}
	return EditResult{EditResult: out, Pos: g.lastChange(id, slot), Timeline: g.Timeline()}
}

func (g *Store) splitEdits(es []CounterEdit) []part {
	var parts []part
	for i := range es {
		own := g.shardOf(es[i].Counter.Slot())
		at := slices.IndexFunc(parts, func(p part) bool { return p.shard == own }) // they are few
		if at < 0 {
			at = len(parts)
			parts = append(parts, part{shard: own, pick: make([]int, 0, len(es)-i)})
		}
		parts[at].pick = append(parts[at].pick, i)
	}
	return parts
}

// ValidateEdits checks the edits of a call. removing: none of them needs space.
func (md *Metadata) ValidateEdits(es []CounterEdit) (removing bool, err error) {
	if err := ValidateBatchSize("edits", len(es)); err != nil {
		return false, err
	}
	s := md.Schema()
	removing = true
	for i := range es {
		e := &es[i]
		if ValidateCounter(s, "", &e.Counter, e.Kind != counter.Read) != nil { // again, to name the field
			return false, ValidateCounter(s, fmt.Sprintf("edits[%d].counter", i), &e.Counter, e.Kind != counter.Read)
		}
		if e.Kind < counter.Read || e.Kind > counter.Expire || e.If&^counter.AllConditions != 0 {
			return false, Invalidf(fmt.Sprintf("edits[%d].kind", i), "a known kind and condition", "%d, %#x", e.Kind, byte(e.If))
		}
		if e.ExpireAt < 0 {
			return false, Invalidf(fmt.Sprintf("edits[%d].expire_at", i), "0 (never) or a time, in microseconds", "%d", e.ExpireAt)
		}
		removing = removing && (e.Kind == counter.Read || e.Kind == counter.Remove)
	}
	return removing, nil
}

// EditCounters is Graph.EditCounters over the cluster. Edits of one counter keep their order. The
// answer of each edit tells whether it was refused, or has an unknown outcome.
func (r *Router) EditCounters(ctx context.Context, es []CounterEdit) ([]EditResult, error) {
	if _, err := r.meta.ValidateEdits(es); err != nil {
		return nil, err
	}
	if !r.alone() {
		return r.spreadEdits(ctx, es)
	}
	permit, err := r.admit(ctx, toWrite, len(es))
	if err != nil {
		return nil, err
	}
	defer permit.Release()
	results, err := r.cfg.Local.EditCounters(ctx, es)
	permit.Release() // Retries acquire their own.
	if again(err, toWrite) {
		return r.spreadEdits(ctx, es)
	}
	var left []int // of a shard that was led from here
	for i := range results {
		if again(results[i].Err, toWrite) {
			left = append(left, i)
		}
	}
	if err != nil || len(left) == 0 {
		return results, err
	}
	later, err := r.spreadEdits(ctx, pickOf(es, left))
	for j, i := range left {
		results[i] = EditResult{Err: err}
		if err == nil {
			results[i] = later[j]
		}
	}
	return results, nil
}

// spreadEdits makes edits by the nodes that lead their shards.
func (r *Router) spreadEdits(ctx context.Context, es []CounterEdit) ([]EditResult, error) {
	results := make([]EditResult, len(es))
	shardOf := func(i int) uint32 { return r.meta.shardOf(es[i].Counter.Slot()) }
	_, left, err := r.batch(ctx, len(es), toWrite, shardOf, func(ctx context.Context, svc Service, pick []int) (string, []int, error) {
		res, err := svc.EditCounters(ctx, pickOf(es, pick))
		if err != nil && !again(err, toWrite) && len(pick) == len(es) {
			return "", nil, err
		}
		var retry []int
		for j, i := range pick {
			results[i] = EditResult{Err: err}
			if err == nil {
				results[i] = res[j]
			}
			if again(results[i].Err, toWrite) {
				retry = append(retry, i)
			}
		}
		return "", retry, nil
	})
	if len(left) == 0 && err != nil {
		return nil, err
	}
	for _, i := range left {
		if results[i].Err == nil {
			results[i].Err = err // no node could be asked
		}
	}
	return results, nil
}
