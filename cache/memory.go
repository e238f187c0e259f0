package cache

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"hash/maphash"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/bytecache"
	"github.com/lianadb/liana/kv/invariants"
)

// MemoryTier caches recently read entries in process memory, where the garbage collector need not scan them. It adds
// no staleness because, like every cache tier, it serves only entries that include all changes up to Request.Min.
//
// It holds lists and bitmaps. It keeps packed counts only if package countcopy has no use for them, as for a read of
// labels that the schema does not declare.
type MemoryTier struct {
	next   Source
	top    *TopK
	table  *bytecache.Cache // nil if in-memory caching is disabled
	seed   maphash.Seed
	start  time.Time
	misses sync.Pool // holds *memoryMisses
	stats  MemoryStats

	// Each key in the table includes the generation of its slot, so incrementing that hides the slot's entries. It
	// also hides those that are still being loaded.
	generations [graph.NumSlots]atomic.Uint32
}

// MemoryStats counts lookups in a MemoryTier by result.
type MemoryStats struct {
	Hits   atomic.Uint64
	Absent atomic.Uint64 // the entry was missing or expired
	Stale  atomic.Uint64 // the entry was older than the required position
}

// memoryTTL is how long an entry stays in a gateway's memory cache. It ensures that the entry is dropped if an
// operator empties Redis, or if the gateway misses an invalidation request. Consistency does not depend on this limit.
const memoryTTL = 10 * time.Minute

// The table has the following records. A header may be overwritten while its stripe is locked. Entry.Data never is,
// so a hit need not copy it.
//
//	key    = selector [8] | vertex ID [8] | generation [4] | block [8], for a bitmap
//	value  = header | Entry.Data
//	header = position [8] | expiry, in seconds since the tier was created [4]
const (
	maxMemoryKeyBytes = 28
	memoryHeaderBytes = 12
)

// memoryMisses holds the requests that one call passes to the next tier.
type memoryMisses struct {
	reqs        []Request
	got         []Entry
	indexes     []int    // in the requests of the call
	generations []uint32 // before the load
}

// NewMemoryTier returns a MemoryTier that loads missing entries from next, and holds up to about maxBytes. If maxBytes
// is 0, it only tracks hot keys.
func NewMemoryTier(next Source, top *TopK, maxBytes int) *MemoryTier {
	m := &MemoryTier{
		next:   next,
		top:    top,
		seed:   maphash.MakeSeed(),
		start:  time.Now(),
		misses: sync.Pool{New: func() any { return new(memoryMisses) }},
	}
	if maxBytes > 0 {
		m.table = bytecache.New(maxBytes)
	}
	return m
}

// Stats returns the tier's counters.
func (m *MemoryTier) Stats() *MemoryStats { return &m.stats }

// Top returns the n most frequently read keys in descending order.
func (m *MemoryTier) Top(n int) []HotKey { return m.top.Top(n) }

// HotSet returns the n most frequently read keys, which are the best ones to load into an empty
// cache. See TopK.HotSet.
func (m *MemoryTier) HotSet(n int) []HotKey { return m.top.HotSet(n) }

// Bytes returns the approximate size of the cached entries.
func (m *MemoryTier) Bytes() int {
	if m.table == nil {
		return 0
	}
	return m.table.Bytes()
}

// InvalidateSlot invalidates all entries of a slot.
func (m *MemoryTier) InvalidateSlot(slot graph.Slot) { m.generations[slot].Add(1) }

// Load implements Source.
func (m *MemoryTier) Load(ctx context.Context, reqs []Request, got []Entry) error {
	// Hot keys are counted in this tier, because the lower ones see only its misses.
	m.top.touch(reqs)
	if m.table == nil {
		m.stats.Absent.Add(uint64(len(reqs)))
		return m.next.Load(ctx, reqs, got)
	}

	misses := m.misses.Get().(*memoryMisses)
	defer m.release(misses)

	now := uint32(time.Since(m.start) / time.Second)
	m.lookup(reqs, got, now, misses)
	if len(misses.reqs) == 0 {
		return nil
	}

	// Even a load that fails may return some entries.
	err := m.next.Load(ctx, misses.reqs, misses.got)
	for j, i := range misses.indexes {
		got[i] = misses.got[j]
		if !got[i].IsZero() && !got[i].IsCopied {
			m.put(&reqs[i].Key, misses.generations[j], &got[i], now)
		}
	}
	return err
}

func (m *MemoryTier) release(misses *memoryMisses) {
	clear(misses.got)
	*misses = memoryMisses{misses.reqs[:0], misses.got[:0], misses.indexes[:0], misses.generations[:0]}
	m.misses.Put(misses)
}

// lookup stores the hits in got, and adds the other requests to misses.
func (m *MemoryTier) lookup(reqs []Request, got []Entry, now uint32, misses *memoryMisses) {
	var stale uint64
	for i := range reqs {
		req := &reqs[i]
		generation := m.generations[req.Key.Slot].Load()
		data, at, found := m.get(&req.Key, generation, now)
		if found && at >= req.Min {
			got[i] = Entry{At: at, Data: data, Kind: req.Key.Kind, Origin: FromMemory}
			continue
		}

		if found {
			stale++
		}

		// The generation is saved before the load, so that an invalidation during the load also hides its result.
		misses.reqs = append(misses.reqs, *req)
		misses.got = append(misses.got, Entry{})
		misses.indexes = append(misses.indexes, i)
		misses.generations = append(misses.generations, generation)
	}

	m.stats.Hits.Add(uint64(len(reqs) - len(misses.reqs)))
	m.stats.Absent.Add(uint64(len(misses.reqs)) - stale)
	m.stats.Stale.Add(stale)
}

// tableKey encodes k in buf.
func (m *MemoryTier) tableKey(buf *[maxMemoryKeyBytes]byte, k *Key, generation uint32) (key []byte, hash uint64) {
	key = binary.LittleEndian.AppendUint64(buf[:0], k.selector())
	key = binary.LittleEndian.AppendUint64(key, k.Vertex.ID)
	key = binary.LittleEndian.AppendUint32(key, generation)
	if k.Kind == KindBitmap {
		key = binary.LittleEndian.AppendUint64(key, k.Block)
	}
	return key, maphash.Bytes(m.seed, key)
}

func (m *MemoryTier) get(k *Key, generation, now uint32) (data []byte, at graph.Position, found bool) {
	var buf [maxMemoryKeyBytes]byte
	key, hash := m.tableKey(&buf, k, generation)

	stripe := m.table.Lock(hash)
	defer stripe.Unlock()
	return decodeMemoryValue(stripe.Get(hash, key), now)
}

// decodeMemoryValue returns false if the value is nil or has expired.
func decodeMemoryValue(value []byte, now uint32) (data []byte, at graph.Position, ok bool) {
	if value == nil || binary.LittleEndian.Uint32(value[8:]) <= now {
		return nil, 0, false
	}
	return value[memoryHeaderBytes:], graph.Position(binary.LittleEndian.Uint64(value)), true
}

// put stores e, unless the table has an entry that is at least as new.
func (m *MemoryTier) put(k *Key, generation uint32, e *Entry, now uint32) {
	var buf [maxMemoryKeyBytes]byte
	key, hash := m.tableKey(&buf, k, generation)

	var header [memoryHeaderBytes]byte
	binary.LittleEndian.PutUint64(header[:], uint64(e.At))
	binary.LittleEndian.PutUint32(header[8:], now+uint32(memoryTTL/time.Second))

	stripe := m.table.Lock(hash)
	defer stripe.Unlock()

	// Concurrent loads can finish in any order, so the table may already have a newer entry.
	value := stripe.Peek(hash, key)
	data, at, found := decodeMemoryValue(value, now)
	if invariants.Slow && found && at == e.At {
		if err := e.Verify(&Entry{Data: data, Kind: k.Kind}); err != nil {
			panic(fmt.Sprintf("bug: two entries for the %v have position %v but differ: %v", *k, at, err))
		}
	}

	switch {
	case found && at >= e.At:
	case found && bytes.Equal(data, e.Data):
		// The entry became stale through a write to another one, so it needs no new memory.
		copy(value, header[:])
	default:
		stripe.Put(hash, key, header[:], e.Data)
	}
}
