package cache

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/invariants"
)

// Memory is the node's one cache, in which entries compete with pages and counts. Package pagecache describes the
// methods.
type Memory interface {
	GetEntry(buf []byte, key [3]uint64) (value, rest []byte)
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

// NewMemoryTier returns a MemoryTier that loads missing entries from next. If memory is nil, it only tracks hot keys.
func NewMemoryTier(next Source, top *TopK, memory Memory) *MemoryTier {
	return &MemoryTier{next: next, top: top, memory: memory, start: time.Now()}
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

	var missing []int
	var keys [][3]uint64 // of the missing entries
	var stale uint64
	now := uint32(time.Since(m.start) / time.Second)
	buf := make([]byte, 0, len(reqs)*typicalValueBytes)
	for i := range reqs {
		// The key is made before the load, so that an invalidation during the load also hides its result.
		key := m.keyOf(&reqs[i].Key)
		value, rest := m.memory.GetEntry(buf, key)
		buf = rest

		data, at, found := decodeMemoryValue(value, now)
		if found && at >= reqs[i].Min {
			got[i] = Entry{At: at, Data: data, Kind: reqs[i].Key.Kind, Origin: FromMemory}
			continue
		}

		if found {
			stale++
		}
		missing, keys = append(missing, i), append(keys, key)
	}

	m.stats.Hits.Add(uint64(len(reqs) - len(missing)))
	if len(missing) == 0 {
		return nil
	}
	m.stats.Absent.Add(uint64(len(missing)) - stale)
	m.stats.Stale.Add(stale)

	// Even a load that fails may return some entries.
	err := loadSubset(ctx, m.next, reqs, got, missing)
	for j, i := range missing {
		if !got[i].IsZero() {
			m.put(keys[j], &got[i], now)
		}
	}
	return err
}

// keyOf returns the key of an entry in Memory. The vertex implies the slot, so the generation takes its place.
// An entry expires long before the 16 bits of a generation can repeat.
func (m *MemoryTier) keyOf(k *Key) [3]uint64 {
	const slotMask = 1<<16 - 1
	generation := m.generations[k.Slot].Load()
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
func (m *MemoryTier) put(key [3]uint64, e *Entry, now uint32) {
	old, _ := m.memory.GetEntry(nil, key)
	data, at, found := decodeMemoryValue(old, now)
	if invariants.Slow && found && at == e.At {
		if err := e.Verify(&Entry{Data: data, Kind: e.Kind}); err != nil {
			panic(fmt.Sprintf("bug: two entries with the key %x have position %v but differ: %v", key, at, err))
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
