package api

import (
	"context"
	"slices"
	"sync"

	"github.com/lianadb/liana/graph"
)

type lookupReader interface {
	// Lookup stores the result of qs[i] in results[i]. The time range w applies only to lookups that
	// count edges.
	Lookup(
		ctx context.Context, opts graph.ReadOptions, qs []graph.Lookup, w graph.Window, results []graph.LookupResult,
	) (*graph.Token, error)
}

// lookups builds and runs the point reads of all handlers. It reuses their buffers, which would otherwise
// be the largest allocations of a read.
type lookups struct {
	backend  lookupReader
	sessions *sessions
	batches  sync.Pool // holds *lookupBatch
}

// lookupBatch holds the lookups of one request and their results.
type lookupBatch struct {
	owner   *lookups
	qs      []graph.Lookup
	window  graph.Window // applies to edge counts
	results []graph.LookupResult
}

// newBatch returns an empty batch, which the caller must release.
func (l *lookups) newBatch() *lookupBatch {
	b, ok := l.batches.Get().(*lookupBatch)
	if !ok {
		b = &lookupBatch{owner: l}
	}
	b.window = graph.AllTime()
	return b
}

func (b *lookupBatch) release() {
	b.reset()
	b.owner.batches.Put(b)
}

func (b *lookupBatch) reset() {
	clear(b.qs)
	clear(b.results)
	b.qs, b.results = b.qs[:0], b.results[:0]
}

func (b *lookupBatch) add(q graph.Lookup) { b.qs = append(b.qs, q) }

// run sets b.results and returns a consistency token, which is nil if the batch is empty. A request may
// need more than graph.MaxBatch lookups, because a count takes one for each destination type.
func (b *lookupBatch) run(ctx context.Context, opts graph.ReadOptions) (token *graph.Token, err error) {
	b.results = slices.Grow(b.results, len(b.qs))[:len(b.qs)]
	for start := 0; start < len(b.qs); start += graph.MaxBatch {
		end := min(len(b.qs), start+graph.MaxBatch)
		t, err := b.owner.backend.Lookup(ctx, opts, b.qs[start:end], b.window, b.results[start:end])
		if err == nil && token != nil {
			t, err = graph.MergeTokens(token.Timeline, token, t)
		}
		if err != nil {
			return nil, readFields.rename(err)
		}
		token = t
	}
	return token, nil
}

// read runs a request that consists only of lookups. decode adds them to the batch, and encode receives
// their results, which it must not retain. read returns the token for the response.
func (l *lookups) read(
	ctx context.Context, req readRequest,
	decode func(schemaCodec, *lookupBatch) error, encode func([]graph.LookupResult) error,
) (string, error) {
	b := l.newBatch()
	defer b.release()
	s, err := l.sessions.read(ctx, req, func(sc schemaCodec) error {
		b.reset() // The callback may run twice.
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
