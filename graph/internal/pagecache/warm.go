package pagecache

import (
	"math/bits"
	"runtime"
)

// MaxWarmKeys is the most entries that one call can warm. A processor cannot wait for many more loads at once.
const MaxWarmKeys = 16

// WarmRows loads the entries of up to MaxWarmKeys rows into the processor's cache. It has no other effect.
func (c *Cache) WarmRows(storageKeys [][]byte) {
	var keys [MaxWarmKeys]Key
	for i, key := range storageKeys {
		keys[i] = c.rowKey(key)
	}
	c.Warm(keys[:len(storageKeys)])
}

// Warm loads the start of up to MaxWarmKeys entries into the processor's cache. It has no other effect.
//
// Finding an entry takes two dependent loads from main memory, first of the index and then of the record. The
// processor waits for many loads at once if they are in one short loop, so each step has its own loop here.
func (c *Cache) Warm(keys []Key) {
	type search struct {
		queue  *queue
		hash   uint32
		record record
	}
	searches := make([]search, 0, MaxWarmKeys)

	// Taking a lock waits for all earlier loads, so all locks come first. Busy partitions are left out, because
	// waiting for one would block the readers of the others.
	var locked uint64 // a bit for each partition
	for _, k := range keys {
		number, hash := c.locate(k)
		if p := &c.parts[number]; locked&(1<<number) != 0 || p.mu.TryLock() {
			locked |= 1 << number
			searches = append(searches, search{queue: &p.queue, hash: hash})
		}
	}

	var loaded uint32
	for i := range searches {
		s := &searches[i]
		if cells := s.queue.index.cells; len(cells) > 0 {
			loaded += cells[s.hash&uint32(len(cells)-1)].hash
		}
	}

	for i := range searches {
		s := &searches[i]
		if addr, ok := s.queue.index.get(s.hash); ok {
			s.record = s.queue.record(addr)
		}
	}

	// The record of a small row or list usually spans two cache lines.
	const cacheLineBytes = 64
	for i := range searches {
		if r := searches[i].record; r != nil {
			loaded += uint32(r[0]) + uint32(r[min(cacheLineBytes, len(r)-1)])
		}
	}

	for ; locked != 0; locked &= locked - 1 {
		c.parts[bits.TrailingZeros64(locked)].mu.Unlock()
	}
	runtime.KeepAlive(loaded) // The compiler would otherwise remove the loads.
}
