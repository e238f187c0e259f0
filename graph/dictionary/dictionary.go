package dictionary

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/kv/wait"
)

// Store accesses the dictionary rows of all shards. Lookups and writes return one result per item.
type Store interface {
	// IsLocal reports whether this node can look up a slot at level MinimizeLatency without a round trip.
	IsLocal(graph.Slot) bool
	// IsStandby reports whether the leaders are in another region.
	IsStandby() bool
	// LookupIDs returns the integer ID of each string ID. An unknown string yields the ID of
	// StringID.Placeholder.
	LookupIDs(ctx context.Context, opts graph.ReadOptions, ids []graph.StringID) ([]uint64, error)
	// LookupStrings returns the string ID of each vertex, or "" if the vertex is not in the dictionary.
	LookupStrings(ctx context.Context, opts graph.ReadOptions, vertices []graph.Vertex) ([]string, error)
	// InternIDs is like LookupIDs, but assigns integer IDs to unknown strings. It returns a
	// placeholder ID only if hash collisions leave no free integer for a string.
	InternIDs(ctx context.Context, ids []graph.StringID) ([]uint64, error)
}

// Config configures a Dictionary.
type Config struct {
	// Cache keeps recently used IDs beside the node's other data. If it is nil, the dictionary has 64 MiB of its own.
	Cache *pagecache.Cache
	// Hash, if non-nil, replaces SHA-256. It must be the same on all nodes and must never change.
	Hash func(t graph.VertexType, text string) uint64
}

// Dictionary resolves string IDs for one node. It is safe for concurrent use.
type Dictionary struct {
	store Store
	meta  *graph.Metadata
	hash  func(graph.VertexType, string) uint64
	// cache serves both directions, because the hash of a string determines its candidate vertices.
	cache *pagecache.Cache
}

// New returns a Dictionary. Its cache takes memory only as IDs are used.
func New(cfg Config, meta *graph.Metadata, store Store) *Dictionary {
	if cfg.Hash == nil {
		cfg.Hash = hashSHA256
	}
	if cfg.Cache == nil {
		cfg.Cache = pagecache.New(64 << 20)
	}
	return &Dictionary{store: store, meta: meta, hash: cfg.Hash, cache: cfg.Cache}
}

// cachedText returns the string ID of v, or "" if it is not cached. It does not allocate if the result equals expected.
func (d *Dictionary) cachedText(v graph.Vertex, expected string) string {
	var buf [graph.MaxStringID]byte
	if text := d.cache.GetStringID(buf[:0], v); string(text) != expected {
		return string(text)
	}
	return expected
}

// hashSHA256 hashes a string ID. The hash is cryptographic, so that an attacker cannot craft
// colliding strings that take all the integer IDs available to another string.
func hashSHA256(t graph.VertexType, text string) uint64 {
	var buf [2 + graph.MaxStringID]byte
	sum := sha256.Sum256(append(binary.BigEndian.AppendUint16(buf[:0], uint16(t)), text...))
	return binary.BigEndian.Uint64(sum[:])
}

// Meta returns the cluster metadata of this node.
func (d *Dictionary) Meta() *graph.Metadata { return d.meta }

// StringID returns a string ID with its hash.
func (d *Dictionary) StringID(t graph.VertexType, text string) graph.StringID {
	return graph.StringID{Type: t, Text: text, Hash: d.hash(t, text)}
}

// standbyDelay is how long a standby region waits for a missing string ID. An edge can arrive there before the ID
// of its neighbor, because each shard sends its own batches, up to 40 ms apart.
const standbyDelay = 50 * time.Millisecond

// Strings returns the string IDs of vertices. A vertex that is not in the dictionary, such as a placeholder or
// one whose entry was lost or erased, yields "" instead of an error, so that it cannot make a whole list unreadable or
// block a change stream.
func (d *Dictionary) Strings(ctx context.Context, vertices []graph.Vertex) ([]string, error) {
	texts := make([]string, len(vertices))
	for i, v := range vertices {
		texts[i] = d.cachedText(v, "")
	}

	// A string ID never changes, so a copy of any age can supply it. Only the leader can confirm that it is missing.
	anyCopy := graph.ReadOptions{MaxStaleness: graph.MaxStalenessLimit}
	attempts := []graph.ReadOptions{anyCopy, {Level: graph.Linearizable}}
	if d.store.IsStandby() {
		attempts = slices.Insert(attempts, 1, anyCopy)
	}

	for attempt, opts := range attempts {
		missing := func(i int) bool { return texts[i] == "" && !vertices[i].IsPlaceholder() }
		err := fetch(vertices, texts, missing, func(part []graph.Vertex) ([]string, error) {
			if attempt > 0 && opts.Level != graph.Linearizable {
				_ = wait.Sleep(ctx, standbyDelay) // The lookup fails if ctx has ended.
			}

			found, err := d.store.LookupStrings(ctx, opts, part)
			if err != nil {
				return nil, err
			}
			for i, text := range found {
				if text != "" {
					d.cache.PutStringID(part[i], text)
				}
			}
			return found, nil
		})
		if err != nil {
			return nil, err
		}
	}
	return texts, nil
}

// AnnotateChanges fills in the string vertex IDs in each change that concerns a forward edge or a counter.
func (d *Dictionary) AnnotateChanges(ctx context.Context, changes []graph.Change) error {
	schema := d.meta.Schema()
	var vertices []graph.Vertex
	var targets []*string
	add := func(target *string, v graph.Vertex) {
		if schema.StringIDs(v.Type) {
			vertices = append(vertices, v)
			targets = append(targets, target)
		}
	}

	for i := range changes {
		c := &changes[i]
		if schema.ChangeDropped(c) {
			continue
		}
		if err := schema.Covers(c); err != nil {
			return err
		}
		if c.Kind == graph.CounterChanged {
			add(&c.StringID, c.Counter.Vertex)
		} else if def, ok := schema.EdgeTypeByID(c.List.Type); ok && !c.List.IsInverse() {
			add(&c.StringID, c.List.Vertex)
			add(&c.NeighborStringID, graph.Vertex{Type: def.To, ID: c.Edge.Neighbor})
		}
	}

	texts, err := d.Strings(ctx, vertices)
	for i, text := range texts {
		*targets[i] = text
	}
	return err
}

// maxCallIDs limits the number of IDs per call to the Store, to keep each call below 1 MiB.
const maxCallIDs = 3000

// fetch loads the value of keys[i] into results[i] for each i for which wanted(i) is true. A duplicate key
// is loaded once, and all of its occurrences receive the value, even those for which wanted is false.
func fetch[K comparable, V any](keys []K, results []V, wanted func(i int) bool, load func([]K) ([]V, error)) error {
	var distinct []K
	var indexOf map[K]int
	for i, key := range keys {
		if !wanted(i) {
			continue
		}
		if indexOf == nil {
			distinct = make([]K, 0, len(keys)-i)
			indexOf = make(map[K]int, len(keys)-i)
		}
		if _, seen := indexOf[key]; !seen {
			indexOf[key] = len(distinct)
			distinct = append(distinct, key)
		}
	}

	var values []V
	for part := range slices.Chunk(distinct, maxCallIDs) {
		loaded, err := load(part)
		if err != nil {
			return err
		}
		values = append(values, loaded...)
	}

	for i, key := range keys {
		if at, ok := indexOf[key]; ok {
			results[i] = values[at]
		}
	}
	return nil
}
