package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/view"
)

// maxVisitedLabels limits the distinct labels that one Lookup call ranks, summed over its lists.
const maxVisitedLabels = 1_000_000

// maxSampleInterval is the most reads of a batch that one activity sample stands for.
const maxSampleInterval = 64

func errTooManyLabels() error {
	limit := fmt.Sprintf("lists with %d distinct labels in total, or %d with a time window",
		maxVisitedLabels, maxVisitedLabels/edgelist.WindowCost)
	return graph.Invalidf("top_labels", limit,
		"the lists have too many distinct labels; request fewer vertices, or count single labels with the field label")
}

// Lookup stores the result of qs[i] in results[i]. The time window applies only to edge and label counts.
// Lookups are cheaper if those in the same list, or those of the same count or metric, are adjacent in qs.
func (r *Reader) Lookup(
	ctx context.Context, opts graph.ReadOptions, qs []graph.Lookup, window graph.Window, results []graph.LookupResult,
) (*graph.Token, error) {
	if err := cmp.Or(graph.ValidateBatchSize("lookups", len(qs)), graph.ValidateWindow(window)); err != nil {
		return nil, err
	}
	tx, err := r.newReadTxn(opts, nil)
	if err != nil {
		return nil, err
	}
	defer tx.close()
	return tx.lookup(ctx, qs, window, results)
}

// LookupVersioned is like Lookup at level MinimizeLatency, without a token or a time window. It stores the
// version of results[i] in versions[i], so that several callers with different tokens can share the read.
func (r *Reader) LookupVersioned(
	ctx context.Context, qs []graph.Lookup, results []graph.LookupResult, versions []graph.ReadVersion,
) error {
	if err := graph.ValidateBatchSize("lookups", len(qs)); err != nil {
		return err
	}
	tx, err := r.newReadTxn(graph.ReadOptions{}, nil)
	if err != nil {
		return err
	}
	defer tx.close()
	tx.observed.Overflow = true // The versions replace the token.
	// A lookup may replace a view with a newer one. The lower bounds are therefore taken before the
	// lookups, and the upper bounds after them.
	for i := range qs {
		at, err := tx.admit(ctx, qs[i].Slot())
		if err != nil {
			return err
		}
		versions[i] = graph.ReadVersion{Timeline: tx.observed.Timeline, Applied: tx.views[at].Position}
	}
	if _, err := tx.lookup(ctx, qs, graph.AllTime(), results); err != nil {
		return err
	}
	for i := range qs {
		slot := qs[i].Slot()
		at, err := tx.admit(ctx, slot)
		if err != nil {
			return err
		}
		versions[i].Changed = tx.views[at].Publisher().LastChange(slot)
	}
	_, err = tx.finish()
	return err
}

// lookup sets the fields of each result in place, because copying whole results slows down
// large batches of existence checks.
func (tx *readTxn) lookup(
	ctx context.Context, qs []graph.Lookup, window graph.Window, results []graph.LookupResult,
) (_ *graph.Token, err error) {
	schema := tx.reader.meta.Schema()
	clear(results)
	tx.labelBudget = maxVisitedLabels
	if len(qs) >= view.SampleInterval {
		tx.sampleInterval = min(len(qs), maxSampleInterval)
		tx.untilSample = 1 + rand.IntN(tx.sampleInterval)
	}
	for i, n, touched := 0, 0, 0; i < len(qs); i += n {
		n = columnLen(qs[i:], window)
		touched = max(touched, i)
		for touched < i+n {
			touched += tx.reader.replicas.PageCache().Touch(qs[touched:])
		}
		switch q := &qs[i]; {
		case n > 0 && q.Kind == graph.LookupCount:
			err = tx.lookupCounts(ctx, schema, qs[i:i+n], results[i:])
		case n > 0:
			err = tx.lookupMetrics(ctx, schema, qs[i:i+n], results[i:])
		case q.Kind == graph.LookupCounter:
			n, err = 1, tx.lookupKeyedCounter(ctx, schema, q.Counter(), &results[i])
		default:
			n, err = tx.lookupInList(ctx, schema, qs[i:], window, results[i:])
		}
		if err != nil {
			return nil, err
		}
	}
	return tx.finish()
}

func (tx *readTxn) lookupKeyedCounter(
	ctx context.Context, schema *graph.Schema, ref graph.CounterRef, result *graph.LookupResult,
) error {
	if err := validateCounter(schema, &ref); err != nil {
		return err
	}
	c, err := tx.readCounter(ctx, &ref)
	result.Found = c.Exists
	result.Value = c.Value
	result.Time = c.ExpireAt
	return err
}

// lookupInList executes qs[0] and the following lookups in the same list. It returns their number.
func (tx *readTxn) lookupInList(
	ctx context.Context, schema *graph.Schema, qs []graph.Lookup, window graph.Window, results []graph.LookupResult,
) (n int, err error) {
	requested := qs[0].List
	key, err := resolveList(schema, requested)
	if err != nil {
		return 0, err
	}
	v, err := tx.vertexView(ctx, key.Vertex)
	if err != nil {
		return 0, err
	}
	list, err := v.List(key)
	if err != nil {
		return 0, err
	}
	for ; n < len(qs) && qs[n].List == requested && qs[n].Kind != graph.LookupCounter; n++ {
		switch q, result := &qs[n], &results[n]; q.Kind {
		case graph.LookupExists:
			result.Found, err = list.Has(q.Neighbor)
		case graph.LookupEdge:
			var e edgelist.Edge
			e, result.Found, err = list.Get(q.Neighbor)
			result.Time, result.Props = e.Time, e.Props
		case graph.LookupCount:
			result.Value, err = countEdges(list, q.Key, window)
		case graph.LookupNewest:
			err = lookupNewest(list, q, result)
		case graph.LookupTopLabels:
			if err := ctx.Err(); err != nil { // The cost grows with the number of distinct labels.
				return 0, err
			}
			err = tx.lookupTopLabels(v, list, q, window, result)
			if errors.Is(err, edgelist.ErrBudget) {
				return 0, errTooManyLabels()
			}
		default:
			return 0, graph.Invalidf("kind", "a supported lookup kind", "unknown lookup kind %d", q.Kind)
		}
		if err != nil {
			return 0, tx.listError(err, key)
		}
	}
	return n, nil
}

func countEdges(list *edgelist.List, label string, window graph.Window) (int64, error) {
	list, err := withLabel(list, label)
	if err != nil {
		return 0, err
	}
	count := list.Count()
	if !window.IsAll() {
		count, err = list.CountWindow(window.Since, window.Until)
	}
	return int64(count), err
}

func lookupNewest(list *edgelist.List, q *graph.Lookup, result *graph.LookupResult) error {
	list, err := withLabel(list, q.Key)
	if err != nil {
		return err
	}
	it := list.Iter(edgelist.Query{Order: edgelist.ByTime, Descending: true, OmitProps: true})
	for result.Value < int64(q.Limit) && it.Next() {
		result.AppendNewest(it.Edge().Time, it.Edge().Neighbor)
	}
	return it.Err()
}

// lookupTopLabels executes q, whose list has been opened from v.
func (tx *readTxn) lookupTopLabels(
	v *view.View, list *edgelist.List, q *graph.Lookup, window graph.Window, result *graph.LookupResult,
) error {
	lists := []*edgelist.List{list}
	if q.AllVariants {
		// The schema is read after v was acquired, so it has every destination type for which v has edges.
		def, ok := tx.reader.meta.Schema().EdgeTypeByID(q.List.Type)
		if !ok {
			return errSchemaDiffers
		}
		for _, variant := range def.Variants() {
			if variant == def {
				continue
			}
			list, err := v.List(variant.ForwardList(q.List.Vertex.ID))
			if err != nil {
				return err
			}
			lists = append(lists, list)
		}
	}
	for _, list := range lists {
		count, err := countEdges(list, "", window)
		if err != nil {
			return err
		}
		result.Value += count
	}
	top, other, err := edgelist.TopLabels(lists, int(q.Limit), window.Since, window.Until, &tx.labelBudget)
	result.SetTopLabels(top, other)
	return err
}
