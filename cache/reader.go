package cache

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
)

// Reader serves queries from cached entries if possible. Like storage, it returns a consistency token
// that covers only the data that it has read.
type Reader struct {
	storage  Storage
	source   Source
	follower *LogFollower
	hints    bitmapHints
	batches  sync.Pool // holds *batch
	stats    Stats
}

// NewReader returns a Reader whose top cache tier is source.
func NewReader(storage Storage, source Source, follower *LogFollower) *Reader {
	return &Reader{
		storage:  storage,
		source:   source,
		follower: follower,
		batches:  sync.Pool{New: func() any { return new(batch) }},
	}
}

// Stats returns the reader's counters.
func (r *Reader) Stats() *Stats { return &r.stats }

// Staleness returns the maximum age of a result from the cache.
func (r *Reader) Staleness() time.Duration { return r.follower.bound }

// Lookup stores the result of each row of lookups in results. It sends the rows that the cache cannot serve to
// storage. The time window w applies only to edge counts. The lookups must be valid for the schema, and
// their lists must be in the form that Schema.Resolve returns.
func (r *Reader) Lookup(
	ctx context.Context, ro graph.ReadOptions, lookups []graph.Lookup, w graph.Window, results []graph.LookupResult,
) (*graph.Token, error) {
	// Only the counters of vertices are cached. An invalid window also goes to storage, which reports the error.
	hasKey := func(q graph.Lookup) bool { return q.Key != "" && q.Kind == graph.LookupCounter }
	if r.bypasses(ro, graph.CountRows(lookups)) || w.Since > w.Until || slices.ContainsFunc(lookups, hasKey) {
		r.stats.Pages[FromStorage].Add(1)
		return r.storage.Lookup(ctx, ro, lookups, w, results)
	}

	b := r.newBatch(lookups, w, results)
	defer b.release()

	// A miss does not discard the hits. Storage reads only the remaining rows.
	if misses := b.read(ctx, ro.Token); misses > 0 {
		r.stats.Pages[FromStorage].Add(1)
		r.stats.StorageReads.Add(uint64(misses))
		return b.Finish(ctx, r.storage, ro, lookups, w, results)
	}

	r.stats.Pages[b.origin].Add(1)
	return b.Token(), nil
}

// A Page is a query for a page of a list, and its result.
type Page struct {
	List  graph.ListKey
	Query PageQuery

	Edges []Edge // newest first
	More  bool   // whether another page follows Edges
}

// ReadPages sets the results of pages without reading them from storage. If the cache cannot serve all
// of them, it returns false and increments Stats.StorageReads, because the caller then reads from storage.
func (r *Reader) ReadPages(ctx context.Context, ro graph.ReadOptions, pages []Page) (*graph.Token, bool) {
	if r.bypasses(ro, 1) {
		return nil, false
	}

	// A batch plans only lookups, so each page is represented by one.
	lookups := make([]graph.Lookup, len(pages))
	for i := range pages {
		lookups[i] = graph.Lookup{Kind: lookupPage, List: pages[i].List}
	}

	b := r.newBatch(lookups, graph.AllTime(), nil)
	defer b.release()
	b.pages = pages
	if b.read(ctx, ro.Token) > 0 {
		r.stats.StorageReads.Add(1)
		return nil, false
	}
	return b.Token(), true
}

// lookupPage is the kind of the lookups that stand for pages in a batch. No graph.LookupKind is zero.
const lookupPage graph.LookupKind = 0

// MayContain executes lookups of kind LookupExists without reading storage. It sets the field Found of a result to
// false if the cache shows that the list does not contain the neighbor, and to true otherwise.
//
// MayContain also uses lists of incoming edges. Those lists are updated asynchronously, so a result
// of false does not prove that the edge itself is absent.
func (r *Reader) MayContain(
	ctx context.Context, ro graph.ReadOptions, lookups []graph.Lookup, results []graph.LookupResult,
) *graph.Token {
	b := r.newBatch(lookups, graph.AllTime(), results)
	defer b.release()

	if !r.bypasses(ro, len(b.Done)) {
		b.allowInverse = true
		b.read(ctx, ro.Token)
	}

	// The list may contain any neighbor that the cache could not check. The caller reads all candidates from
	// storage.
	var remaining uint64
	for i, done := range b.Done {
		results[i].Found = results[i].Found || !done
		if results[i].Found {
			remaining++
		}
	}
	r.stats.StorageReads.Add(remaining)
	return b.Token()
}

// bypasses reports whether a read must be linearizable, and if so counts its queries.
func (r *Reader) bypasses(ro graph.ReadOptions, queries int) bool {
	if !ro.NeedsLeader() {
		return false
	}
	r.stats.Linearizable.Add(uint64(queries))
	return true
}
