package store

import (
	"context"
	"fmt"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/calltrace"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv/counter"
)

// IncrPart applies this node's part of an IncrBy request, in order but not atomically. ordinals holds
// the index of each increment in the whole request. A retry with the same requestID and ordinals
// within ten minutes returns the original results. An error means that nothing was changed.
func (w *Writer) IncrPart(
	ctx context.Context, increments []graph.Increment, ordinals []uint32, requestID string,
) ([]graph.IncrResult, *graph.Token, error) {
	if len(ordinals) != len(increments) {
		return nil, nil, graph.Invalidf("ordinals", "one for each increment", "got %d ordinals (indexes in the original request) for %d increments", len(ordinals), len(increments))
	}
	if err := w.meta.ValidateIncrements(increments, requestID); err != nil {
		return nil, nil, err
	}
	if err := w.admit(ctx, false); err != nil {
		return nil, nil, err
	}
	token := graph.Token{Timeline: w.meta.Timeline()}
	batches := w.groupIncrements(increments, ordinals, requestID)
	for i := range batches {
		batches[i].propose(ctx, w.replicas, batches[i].cmd.Encode)
	}
	ctx, span := calltrace.Start(ctx, "log")
	defer span.End()
	results := make([]graph.IncrResult, len(increments))
	for _, b := range batches {
		res, err := b.wait(ctx, w.replicas)
		for j, i := range b.indexes {
			if err != nil {
				results[i].Err = err
				continue
			}
			item, slot := res.(*codec.IncrementResult).Items[j], increments[i].Counter.Slot()
			if item.Outcome == outcomeNotOwned {
				results[i].Err = w.errNotOwned(b.shard, slot)
				continue
			}
			if q := increments[i].Quota; item.Outcome == counter.QuotaExceeded {
				results[i].Err = &graph.LimitError{Name: q.Name, Limit: q.Limit, ResetAt: item.Value}
				continue
			}
			results[i] = graph.IncrResult{Value: item.Value, Changed: item.Outcome == counter.Applied, Err: outcomeError(item.Outcome)}
			token.Observe(slot, w.replicas.LastChange(b.shard, slot))
		}
	}
	return results, &token, nil
}

type incrementBatch struct {
	shardBatch
	cmd codec.Increments
}

func (w *Writer) groupIncrements(increments []graph.Increment, ordinals []uint32, requestID string) (batches []incrementBatch) {
	byShard := map[uint32]int{}
	for i := range increments {
		id := w.meta.ShardOf(increments[i].Counter.Slot())
		index, ok := byShard[id]
		if !ok {
			index, byShard[id] = len(batches), len(batches)
			batches = append(batches, incrementBatch{shardBatch{shard: id}, codec.Increments{RequestID: requestID}})
		}
		b := &batches[index]
		b.indexes = append(b.indexes, i)
		b.cmd.Items = append(b.cmd.Items, increments[i])
		b.cmd.Ordinals = append(b.cmd.Ordinals, ordinals[i])
	}
	return batches
}

// outcomeNotOwned means that the shard skipped a counter update because it does not own the slot or
// has an older schema.
const outcomeNotOwned counter.Outcome = 0

func outcomeError(o counter.Outcome) error {
	switch o {
	case counter.Applied, counter.Capped:
		return nil
	case counter.Overflow:
		return graph.ErrOverflow
	case counter.ExpiryInPast:
		return graph.Invalidf("expire_at", "a future time in microseconds",
			"the time is in the past; multiply milliseconds by 1000 and seconds by 1000000")
	case counter.IDReused:
		return graph.ErrRequestIDReused
	case counter.IDTooOld:
		return graph.ErrIDTooOld
	}
	return fmt.Errorf("unknown counter outcome %d", o)
}

// SetCounter sets a counter and returns a consistency token. expireAt is a Unix time in microseconds,
// or 0 if the counter never expires.
func (w *Writer) SetCounter(ctx context.Context, ref graph.CounterRef, value, expireAt int64, requestID string) (*graph.Token, error) {
	if err := graph.ValidateCounter(w.meta.Schema(), "counter", &ref, true); err != nil {
		return nil, err
	}
	if err := w.meta.ValidateOverwrite(expireAt, requestID); err != nil {
		return nil, err
	}
	id, res, err := w.execute(ctx, ref.Slot(), false, codec.EncodeSetCounter(&ref, value, expireAt, requestID))
	if err != nil {
		return nil, err
	}
	switch outcome := res.(counter.Result).Outcome; outcome {
	case counter.Capped:
		return nil, graph.Invalidf("value", "a value between the metric's min and max", "%d is out of range", value)
	case outcomeNotOwned:
		return nil, w.errNotOwned(id, ref.Slot())
	default:
		return w.slotToken(id, ref.Slot()), outcomeError(outcome)
	}
}

// DeleteCounter deletes a counter.
func (w *Writer) DeleteCounter(ctx context.Context, ref graph.CounterRef, requestID string) (existed bool, token *graph.Token, err error) {
	if err := graph.ValidateCounter(w.meta.Schema(), "counter", &ref, true); err != nil {
		return false, nil, err
	}
	if err := w.meta.ValidateOverwrite(0, requestID); err != nil {
		return false, nil, err
	}
	id, res, err := w.execute(ctx, ref.Slot(), true, codec.EncodeRemoveCounter(&ref, requestID))
	if err != nil {
		return false, nil, err
	}
	result := res.(counter.Result)
	if result.Outcome == outcomeNotOwned {
		return false, nil, w.errNotOwned(id, ref.Slot())
	}
	return result.Value == 1, w.slotToken(id, ref.Slot()), outcomeError(result.Outcome)
}

func (w *Writer) slotToken(id uint32, slot graph.Slot) *graph.Token {
	t := graph.Token{Timeline: w.meta.Timeline()}
	t.Observe(slot, w.replicas.LastChange(id, slot))
	return &t
}

// EditCounters applies edits and returns one result for each. The edits of one shard apply in order,
// with no other write between them. An error means that nothing was changed.
func (w *Writer) EditCounters(ctx context.Context, edits []graph.CounterEdit) ([]graph.EditResult, error) {
	onlyDeletes, err := w.meta.ValidateEdits(edits)
	if err != nil {
		return nil, err
	}
	if err := w.admit(ctx, onlyDeletes); err != nil {
		return nil, err
	}
	batches := w.groupEdits(edits)
	for i := range batches {
		b := &batches[i]
		b.propose(ctx, w.replicas, func() []byte { return codec.EncodeEdits(edits, b.indexes) })
	}
	ctx, span := calltrace.Start(ctx, "log")
	defer span.End()
	results := make([]graph.EditResult, len(edits))
	for _, b := range batches {
		res, err := b.wait(ctx, w.replicas)
		for j, i := range b.indexes {
			if results[i].Err = err; err == nil {
				results[i] = w.editResult(b.shard, edits[i].Counter.Slot(), res.(*codec.EditsResult).Items[j])
			}
		}
	}
	return results, nil
}

func (w *Writer) editResult(id uint32, slot graph.Slot, res counter.EditResult) graph.EditResult {
	switch res.Outcome {
	case outcomeNotOwned:
		return graph.EditResult{Err: w.errNotOwned(id, slot)}
	case counter.Overflow:
		return graph.EditResult{EditResult: res, Err: graph.ErrOverflow}
	}
	return graph.EditResult{EditResult: res, Pos: w.replicas.LastChange(id, slot), Timeline: w.meta.Timeline()}
}

func (w *Writer) groupEdits(edits []graph.CounterEdit) (batches []shardBatch) {
	for i := range edits {
		id := w.meta.ShardOf(edits[i].Counter.Slot())
		index := slices.IndexFunc(batches, func(b shardBatch) bool { return b.shard == id }) // A linear search is enough for the few batches.
		if index < 0 {
			index = len(batches)
			batches = append(batches, shardBatch{shard: id, indexes: make([]int, 0, len(edits)-i)})
		}
		batches[index].indexes = append(batches[index].indexes, i)
	}
	return batches
}
