package store

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv/invariants"
	"github.com/lianadb/liana/kv/wire"
)

// A summary is a lookup that needs more of a list than its length: a count by label or by time, the top labels or the
// newest edges. Computing one reads every edge of the list's head, which is too slow for the rows of a feed page. The
// result is therefore kept in the head's memo, and is computed again only after the list has changed.

// maxVisitedLabels limits the distinct labels that one Lookup call ranks, summed over its lists.
const maxVisitedLabels = 1_000_000

// typicalLabelBytes is the encoded size of a short label and its count.
const typicalLabelBytes = 10

func errTooManyLabels() error {
	limit := fmt.Sprintf("lists with %d distinct labels in total, or %d with a time window",
		maxVisitedLabels, maxVisitedLabels/edgelist.WindowCost)
	return graph.Invalidf("top_labels", limit,
		"the lists have too many distinct labels; request fewer vertices, or count single labels with the field label")
}

// lookupSummary executes a summary without IDs.
func (tx *readTxn) lookupSummary(
	ctx context.Context, schema *graph.Schema, q *graph.Lookup, window graph.Window, result *graph.LookupResult,
) (err error) {
	if q.Kind != graph.LookupCount && q.Kind != graph.LookupNewest && q.Kind != graph.LookupTopLabels {
		return graph.Invalidf("kind", "a supported lookup kind", "unknown lookup kind %d", q.Kind)
	}

	if q.List, err = resolveList(schema, q.List); err != nil {
		return err
	}
	v, err := tx.vertexView(ctx, q.List.Vertex)
	if err != nil {
		return err
	}
	return tx.readSummary(ctx, v, q, window, result)
}

// readSummary executes a summary whose list has been resolved and belongs to v.
func (tx *readTxn) readSummary(
	ctx context.Context, v *view.View, q *graph.Lookup, window graph.Window, result *graph.LookupResult,
) error {
	list, err := v.List(q.List)
	if err != nil {
		return err
	}
	lists := []*edgelist.List{list}
	if q.Kind == graph.LookupTopLabels && q.AllVariants {
		if lists, err = tx.appendOtherVariants(lists, v, q.List); err != nil {
			return err
		}
	}

	// Most time windows move with the clock, so their results would only displace others.
	if window.IsAll() {
		err = tx.summarizeOnce(ctx, lists, q, result)
	} else {
		err = tx.summarize(ctx, lists, q, window, result)
	}

	switch {
	case err == nil:
		return nil
	case errors.Is(err, edgelist.ErrBudget):
		return errTooManyLabels()
	case errors.Is(err, ctx.Err()):
		return err
	}
	return v.ListError(err, q.List)
}

// appendOtherVariants opens the outgoing lists that differ from key only in their destination type.
func (tx *readTxn) appendOtherVariants(
	lists []*edgelist.List, v *view.View, key graph.ListKey,
) ([]*edgelist.List, error) {
	// The schema is read after v was acquired, so it has every destination type for which v has edges.
	def, ok := tx.reader.meta.Schema().EdgeTypeByID(key.Type)
	if !ok {
		return nil, errSchemaDiffers
	}

	for _, variant := range def.Variants() {
		if variant == def {
			continue
		}

		list, err := v.List(variant.ForwardList(key.Vertex.ID))
		if err != nil {
			return nil, err
		}
		lists = append(lists, list)
	}
	return lists, nil
}

// summarizeOnce is like summarize for all times, but uses the memo of the longest list.
func (tx *readTxn) summarizeOnce(
	ctx context.Context, lists []*edgelist.List, q *graph.Lookup, result *graph.LookupResult,
) error {
	longest := lists[0]
	for _, list := range lists[1:] {
		if list.Count() > longest.Count() {
			longest = list
		}
	}

	var keyBuf [96]byte
	key := appendSummaryKey(keyBuf[:0], lists, q)
	if value, ok := longest.Memoized(key); ok {
		visited := decodeSummary(value, result)
		if invariants.Slow {
			assertSummary(ctx, lists, q, result)
		}

		// A memoized result is charged too, or a request that exceeds the budget would fail only after a restart.
		if tx.labelBudget -= visited; tx.labelBudget < 0 {
			return edgelist.ErrBudget
		}
		return nil
	}

	budget := tx.labelBudget
	if err := tx.summarize(ctx, lists, q, graph.AllTime(), result); err != nil {
		return err
	}

	var valueBuf [128]byte
	longest.Memoize(key, appendSummary(valueBuf[:0], result, budget-tx.labelBudget))
	return nil
}

// appendSummary encodes a result, and the number of labels that were visited to compute it.
func appendSummary(b []byte, result *graph.LookupResult, visited int) []byte {
	b = binary.AppendUvarint(b, uint64(visited))
	b = binary.AppendVarint(b, result.Value)
	return append(b, result.Props...)
}

// decodeSummary is the inverse of appendSummary. The result points into b.
func decodeSummary(b []byte, result *graph.LookupResult) (visited int) {
	in := wire.Decoder{Rest: b}
	visited = int(in.Uvarint())
	result.Value = in.Varint()
	if len(in.Rest) > 0 {
		result.Props = in.Rest
	}
	return visited
}

// appendSummaryKey appends the key under which the result of q is memoized.
func appendSummaryKey(key []byte, lists []*edgelist.List, q *graph.Lookup) []byte {
	key = append(key, byte(q.Kind), q.Limit)
	key = binary.AppendUvarint(key, uint64(len(lists)))

	// A memo follows the changes of its own list only, so the key must identify the state of any others.
	if len(lists) > 1 {
		for _, list := range lists {
			key = binary.AppendUvarint(key, list.Version())
			key = binary.AppendUvarint(key, list.Count())
		}
	}
	return append(key, q.Key...)
}

// assertSummary panics if a memoized result differs from the one that the lists have now.
func assertSummary(ctx context.Context, lists []*edgelist.List, q *graph.Lookup, memoized *graph.LookupResult) {
	var want graph.LookupResult
	scratch := lookupScratch{labelBudget: maxVisitedLabels}
	if err := scratch.summarize(ctx, lists, q, graph.AllTime(), &want); err != nil {
		return
	}

	if want.Value != memoized.Value || !bytes.Equal(want.Props, memoized.Props) {
		panic(fmt.Sprintf("bug: lookup %+v has the memoized result %+v, but its lists give %+v", *q, *memoized, want))
	}
}

// summarize computes the result of q. Only LookupTopLabels may have several lists.
func (s *lookupScratch) summarize(
	ctx context.Context, lists []*edgelist.List, q *graph.Lookup, window graph.Window, result *graph.LookupResult,
) (err error) {
	switch q.Kind {
	case graph.LookupCount:
		result.Value, err = countEdges(lists[0], q.Key, window)
		return err
	case graph.LookupNewest:
		return lookupNewest(lists[0], q, result)
	default:
		return s.lookupTopLabels(ctx, lists, int(q.Limit), window, result)
	}
}

func countEdges(list *edgelist.List, label string, window graph.Window) (int64, error) {
	if label != "" && window.IsAll() {
		count, err := list.CountLabel(label)
		return int64(count), err
	}

	list, err := withLabel(list, label)
	if err != nil {
		return 0, err
	}
	count, err := list.CountWindow(window.Since, window.Until)
	return int64(count), err
}

func lookupNewest(list *edgelist.List, q *graph.Lookup, result *graph.LookupResult) error {
	list, err := withLabel(list, q.Key)
	if err != nil {
		return err
	}

	it := list.Iter(edgelist.Query{Order: edgelist.ByTime, Descending: true})
	for result.Value < int64(q.Limit) && it.Next() {
		result.AppendNewest(it.Edge().Time, it.Edge().Neighbor)
	}
	return it.Err()
}

func (s *lookupScratch) lookupTopLabels(
	ctx context.Context, lists []*edgelist.List, limit int, window graph.Window, result *graph.LookupResult,
) error {
	if err := ctx.Err(); err != nil { // The cost grows with the number of distinct labels.
		return err
	}

	for _, list := range lists {
		count, err := countEdges(list, "", window)
		if err != nil {
			return err
		}
		result.Value += count
	}

	top, other, err := edgelist.TopLabels(lists, limit, window.Since, window.Until, &s.labelBudget)
	result.SetTopLabels(make([]byte, 0, (1+len(top))*typicalLabelBytes), top, other)
	return err
}
