package dictionary

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/pagecache"
)

// Batch resolves the string IDs of one request together. It is not safe for concurrent use.
type Batch struct {
	dict     *Dictionary
	internal []uint64 // one per call to Add
	misses   []miss
}

// miss is a string ID that Resolve must look up or create, because it missed or bypassed the cache.
type miss struct {
	id     graph.StringID
	index  int // in Batch.internal
	create bool
}

// NewBatch returns an empty batch.
func (d *Dictionary) NewBatch() *Batch { return &Batch{dict: d} }

// Add adds a valid string ID to the batch and returns its cached integer ID. If the ID is not
// cached or create is set, Add returns a placeholder ID, and Resolve finds the real one. With
// create, Resolve also adds an unknown string to the dictionary.
func (b *Batch) Add(t graph.VertexType, text string, create bool) uint64 {
	return b.add(b.dict.StringID(t, text), create)
}

// AddAll is like calling Add for each of texts, but faster.
func (b *Batch) AddAll(t graph.VertexType, texts []string, create bool) []uint64 {
	first := len(b.internal)
	b.internal = slices.Grow(b.internal, len(texts))

	// The cached IDs are rarely in the CPU's cache, so several of them are loaded together.
	var ids [pagecache.MaxWarmKeys]graph.StringID
	var keys [pagecache.MaxWarmKeys]pagecache.Key
	for chunk := range slices.Chunk(texts, len(ids)) {
		for i, text := range chunk {
			ids[i] = b.dict.StringID(t, text)
			keys[i] = pagecache.StringIDKey(ids[i].Candidate(0))
		}
		if !create {
			b.dict.cache.Warm(keys[:len(chunk)])
		}

		for _, id := range ids[:len(chunk)] {
			b.add(id, create)
		}
	}
	return slices.Clone(b.internal[first:])
}

func (b *Batch) add(id graph.StringID, create bool) uint64 {
	v := graph.Vertex{}
	cached := false
	if !create {
		v, cached = b.cached(id)
	}
	if !cached {
		v = id.Placeholder()
		b.misses = append(b.misses, miss{id, len(b.internal), create})
	}
	b.internal = append(b.internal, v.ID)
	return v.ID
}

// cached finds the vertex of a string ID in the cache.
func (b *Batch) cached(id graph.StringID) (graph.Vertex, bool) {
	v, found, _ := id.Probe(func(candidate graph.Vertex) (string, error) {
		return b.dict.cachedText(candidate, id.Text), nil
	})
	return v, found
}

// IDs returns the internal IDs in the order of the calls to Add.
func (b *Batch) IDs() []uint64 { return b.internal }

// Resolve looks up or creates the integer IDs that were not cached, and reports whether it replaced
// any placeholder that Add returned. opts holds the request's consistency level, which is
// Linearizable for a write.
func (b *Batch) Resolve(ctx context.Context, opts graph.ReadOptions) (changed bool, err error) {
	if len(b.misses) == 0 {
		return false, nil
	}

	internal, err := b.load(ctx, opts)
	if err != nil {
		return false, err
	}

	for i, m := range b.misses {
		switch v := (graph.Vertex{Type: m.id.Type, ID: internal[i]}); {
		case !v.IsPlaceholder():
			b.internal[m.index], changed = v.ID, true
			b.dict.cache.PutStringID(v, m.id.Text)
		case m.create:
			return false, graph.Invalidf("id", fmt.Sprintf("%d IDs with the same hash", graph.MaxProbes),
				"the hash of %.64q collides with too many other IDs; use a different ID", m.id.Text)
		}
	}
	return changed, nil
}

// maxWriteStaleness limits the age of the row on which a write relies. An ID stays retired for much longer.
const maxWriteStaleness = time.Minute

// load returns the internal ID of each miss. It tries the cheapest source first. A read takes at most one round
// of calls to other nodes, unless it accepts older data, or is linearizable and this node is in a standby region.
func (b *Batch) load(ctx context.Context, opts graph.ReadOptions) ([]uint64, error) {
	ids := make([]graph.StringID, len(b.misses))
	internal := make([]uint64, len(b.misses))
	for i, m := range b.misses {
		ids[i], internal[i] = m.id, b.internal[m.index]
	}

	store := b.dict.store
	unknown := func(i int) bool { return graph.Vertex{Type: ids[i].Type, ID: internal[i]}.IsPlaceholder() }
	lookup := func(opts graph.ReadOptions, wanted func(int) bool) error {
		return fetch(ids, internal, wanted,
			func(part []graph.StringID) ([]uint64, error) { return store.LookupIDs(ctx, opts, part) })
	}

	first := graph.ReadOptions{MaxStaleness: opts.MaxStaleness}
	confirm := opts.Level == graph.Linearizable || opts.Token != nil
	isStandby := store.IsStandby()
	if isStandby && opts.Level != graph.Linearizable {
		// The leaders are far away, so the token confirms that an ID is unknown. A string ID has the slot of its
		// vertex, and is stored before any write to that vertex, so the client sees the IDs of its own writes.
		first.Token = opts.Token
		confirm = false
	}

	// A read that accepts older data must find the known IDs even if their shard has no leader.
	avoidsLeader := !confirm || isStandby || opts.MaxStaleness > 0
	tryStale := func(i int) bool { return avoidsLeader || b.misses[i].create || store.IsLocal(ids[i].Slot()) }
	creates := slices.ContainsFunc(b.misses, func(m miss) bool { return m.create })
	if creates {
		first.MaxStaleness = min(first.MaxStaleness, maxWriteStaleness)
		confirm = true // The first lookup misses retired IDs, even those that the batch only reads.
	}

	setForWrite(ids, creates)
	if err := lookup(first, tryStale); err != nil {
		return nil, err
	}
	setForWrite(ids, false)

	err := fetch(ids, internal, func(i int) bool { return b.misses[i].create && unknown(i) },
		func(part []graph.StringID) ([]uint64, error) { return store.InternIDs(ctx, part) })
	if err == nil && confirm {
		err = lookup(graph.ReadOptions{Level: graph.Linearizable}, unknown)
	}
	return internal, err
}

// setForWrite gives all IDs the same value, so that the occurrences of one string stay equal and share a result.
func setForWrite(ids []graph.StringID, forWrite bool) {
	for i := range ids {
		ids[i].ForWrite = forWrite
	}
}
