package cache

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/invariants"
)

// Memory is the node's one cache, in which entries compete with pages and counts. Package pagecache describes the
// methods.
type Memory interface {
	GetEntry(buf *[]byte, key [3]uint64) []byte
	PutEntry(key [3]uint64, value []byte)
	EntryBytes() int
}

// MemoryTier keeps recently read entries in the node's memory. It adds no staleness because, like every cache tier, it
// serves only entries that include all changes up to Request.Min.
type MemoryTier struct {
	next   Source
	top    *TopK
	memory Memory // nil if in-memory caching is disabled
	start  time.Time
	misses sync.Pool // holds *memoryMisses
	stats  MemoryStats

	// Each key in memory includes the generation of its slot, so incrementing that hides the slot's entries. It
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

// An entry has this form in memory. The sizes are in bytes.
//
//	value  = header | Entry.Data
//	header = position [8] | expiry, in seconds since the tier was created [4]
const memoryHeaderBytes = 12

// typicalValueBytes is the size of the packed counts of a vertex in memory.
const typicalValueBytes = 64

// memoryMisses holds the requests that one call passes to the next tier.
type memoryMisses struct {
	reqs        []Request
	got         []Entry
	indexes     []int    // in the requests of the call
	generations []uint32 // before the load
	buf         []byte   // for the small entries that the call finds, which outlive it
}

// NewMemoryTier returns a MemoryTier that loads missing entries from next. If memory is nil, it only tracks hot keys.
func NewMemoryTier(next Source, top *TopK, memory Memory) *MemoryTier {
	return &MemoryTier{
		next:   next,
		top:    top,
		memory: memory,
		start:  time.Now(),
		misses: sync.Pool{New: func() any { return new(memoryMisses) }},
	}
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
	if m.memory == nil {
		return 0
	}
	return m.memory.EntryBytes()
}

// InvalidateSlot invalidates all entries of a slot.
func (m *MemoryTier) InvalidateSlot(slot graph.Slot) { m.generations[slot].Add(1) }

// Load implements Source.
func (m *MemoryTier) Load(ctx context.Context, reqs []Request, got []Entry) error {
	// Hot keys are counted in this tier, because the lower ones see only its misses.
	m.top.touch(reqs)
	if m.memory == nil {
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
		if !got[i].IsZero() {
			m.put(&reqs[i].Key, misses.generations[j], &got[i], now)
		}
	}
	return err
}

func (m *MemoryTier) release(misses *memoryMisses) {
	clear(misses.got)
	*misses = memoryMisses{misses.reqs[:0], misses.got[:0], misses.indexes[:0], misses.generations[:0], nil}
	m.misses.Put(misses)
}

// lookup stores the hits in got, and adds the other requests to misses.
func (m *MemoryTier) lookup(reqs []Request, got []Entry, now uint32, misses *memoryMisses) {
	var stale uint64
	misses.buf = make([]byte, 0, len(reqs)*typicalValueBytes)
	for i := range reqs {
		req := &reqs[i]
		generation := m.generations[req.Key.Slot].Load()
		data, at, found := decodeMemoryValue(m.memory.GetEntry(&misses.buf, memoryKey(&req.Key, generation)), now)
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

// memoryKey returns the key of an entry in Memory. The vertex implies the slot, so the generation takes its place.
// An entry expires long before the 16 bits of a generation can repeat.
func memoryKey(k *Key, generation uint32) [3]uint64 {
	const slotMask = 1<<16 - 1
	return [3]uint64{k.Vertex.ID, k.selector()&^slotMask | uint64(generation)&slotMask, k.Block}
}

// decodeMemoryValue returns false if the value is nil or has expired.
func decodeMemoryValue(value []byte, now uint32) (data []byte, at graph.Position, ok bool) {
	if value == nil || binary.LittleEndian.Uint32(value[8:]) <= now {
		return nil, 0, false
	}
	return value[memoryHeaderBytes:], graph.Position(binary.LittleEndian.Uint64(value)), true
}

// put stores e, unless the memory has an entry that is at least as new. If two calls race, the older entry may remain,
// which costs only a miss.
func (m *MemoryTier) put(k *Key, generation uint32, e *Entry, now uint32) {
	key := memoryKey(k, generation)
	data, at, found := decodeMemoryValue(m.memory.GetEntry(new([]byte), key), now)
	if invariants.Slow && found && at == e.At {
		if err := e.Verify(&Entry{Data: data, Kind: k.Kind}); err != nil {
			panic(fmt.Sprintf("bug: two entries for the %v have position %v but differ: %v", *k, at, err))
		}
	}
	if found && at >= e.At {
		return
	}

	// The capacity includes what the allocator adds, so that the cache accounts for it.
	value := slices.Grow([]byte(nil), memoryHeaderBytes+len(e.Data))
	value = binary.LittleEndian.AppendUint64(value, uint64(e.At))
	value = binary.LittleEndian.AppendUint32(value, now+uint32(memoryTTL/time.Second))
	m.memory.PutEntry(key, append(value, e.Data...))
}
