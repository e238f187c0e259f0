package api

import (
	"context"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

type lookupReader interface {
	// Lookup stores the result of each row of qs in results. The time range w applies only to lookups that
	// count edges or labels.
	Lookup(
		ctx context.Context, opts graph.ReadOptions, qs []graph.Lookup, w graph.Window, results []graph.LookupResult,
	) (*graph.Token, error)
}

// lookups builds and runs the point reads of all handlers. It reuses their buffers, which would otherwise
// be the largest allocations of a read.
type lookups struct {
	backend  lookupReader
	sessions *sessions
	now      func() time.Time
	batches  sync.Pool // holds *lookupBatch
}

// lookupBatch holds the lookups of one request and their results.
type lookupBatch struct {
	owner   *lookups
	qs      []graph.Lookup
	window  graph.Window // applies to edge counts
	now     int64        // the time by which windows of metrics are resolved, or 0 until the first
	results []graph.LookupResult
	page    feedPage
}

// newBatch returns an empty batch, which the caller must release.
func (l *lookups) newBatch() *lookupBatch {
	b, ok := l.batches.Get().(*lookupBatch)
	if !ok {
		b = &lookupBatch{owner: l}
	}
	b.qs, b.window = b.qs[:0], graph.AllTime()
	b.now = 0
	return b
}

func (b *lookupBatch) release() { b.owner.batches.Put(b) }

// next appends a lookup of the given kind. The caller sets its other fields in place, because
// copying whole lookups slows down large batches.
func (b *lookupBatch) next(kind graph.LookupKind) *graph.Lookup {
	b.qs = append(b.qs, graph.Lookup{})
	q := &b.qs[len(b.qs)-1]
	q.Kind = kind
	return q
}

// addEdge adds a lookup of the edge from src to dst. kind is LookupExists or LookupEdge.
func (b *lookupBatch) addEdge(kind graph.LookupKind, def *graph.EdgeTypeDef, src, dst uint64) {
	q := b.next(kind)
	q.List, q.Neighbor = def.Locate(src, dst)
}

// listLookup describes a lookup that reads a whole edge list.
type listLookup struct {
	kind  graph.LookupKind
	dir   graph.Direction
	limit uint8
	label string
}

// of returns the lookups that read the given variants of a vertex's list. There is one for each variant,
// except that a single LookupTopLabels reads all of them.
func (l listLookup) of(variants []*graph.EdgeTypeDef, id uint64) iter.Seq[graph.Lookup] {
	return func(yield func(graph.Lookup) bool) {
		for _, def := range variants {
			q := graph.Lookup{Kind: l.kind, List: def.ForwardList(id), Key: l.label, Limit: l.limit}
			if l.dir == graph.In {
				q.List = def.InverseList(id)
			}

			q.AllVariants = l.kind == graph.LookupTopLabels && len(variants) > 1
			if !yield(q) || q.AllVariants {
				return
			}
		}
	}
}

// addList adds the lookups that read the given variants of a vertex's list.
func (b *lookupBatch) addList(l listLookup, variants []*graph.EdgeTypeDef, id uint64) {
	for q := range l.of(variants, id) {
		b.qs = append(b.qs, q)
	}
}

// setWindow restricts the lookups, which must all read lists, to a period.
func (b *lookupBatch) setWindow(sc schemaCodec, w *pb.Window) (err error) {
	if b.window, err = decodeWindow(w); err != nil {
		return err
	}

	for i := range b.qs {
		if q := &b.qs[i]; q.Key != "" || q.Kind == graph.LookupTopLabels {
			def, _ := sc.EdgeTypeByID(q.List.Type) // The lookup was built from this schema.
			if err := checkLabelWindow(def, b.window); err != nil {
				return err
			}
		}
	}
	return nil
}

func (b *lookupBatch) addCounter(c graph.CounterRef) { b.qs = append(b.qs, graph.CounterLookup(c)) }

// run sets b.results and returns a consistency token, which is nil if the batch is empty. A request may
// need more than graph.MaxBatch lookups, because a count takes one for each destination type.
func (b *lookupBatch) run(ctx context.Context, opts graph.ReadOptions) (token *graph.Token, err error) {
	rows := graph.CountRows(b.qs)
	b.results = slices.Grow(b.results[:0], rows)[:rows]

	for qs, results := b.qs, b.results; len(qs) > 0; {
		n, rows := firstBatch(qs)
		t, err := b.owner.backend.Lookup(ctx, opts, qs[:n], b.window, results[:rows])
		if err != nil {
			return nil, readFields.rename(err)
		}

		if token != nil {
			t = graph.MergeTokens(token, t)
		}
		token = t
		qs = qs[n:]
		results = results[rows:]
	}
	return token, nil
}

// firstBatch returns how many lookups of qs fit in a batch, and the number of their rows.
func firstBatch(qs []graph.Lookup) (n, rows int) {
	for n < len(qs) && (n == 0 || rows+qs[n].Rows() <= graph.MaxBatch) {
		rows += qs[n].Rows()
		n++
	}
	return n, rows
}

// read runs a request that consists only of lookups. decode adds them to the batch, and encode receives
// their results, which it must not retain. read returns the token for the response.
func (l *lookups) read(
	ctx context.Context, req readRequest,
	decode func(schemaCodec, *lookupBatch) error, encode func([]graph.LookupResult) error,
) (string, error) {
	b := l.newBatch()
	defer b.release()

	// If the request has string IDs, it may be decoded twice: once to collect them, and once with their internal IDs.
	s, err := l.sessions.read(ctx, req, func(sc schemaCodec) error {
		b.qs = b.qs[:0]
		return decode(sc, b)
	})
	if err != nil {
		return "", err
	}

	token, err := b.run(ctx, s.ReadOptions)
	if err != nil {
		return "", err
	}
	return s.extend(ctx, token), encode(b.results)
}
