package rediscache

import (
	"hash/maphash"
	"sync/atomic"

	"github.com/lianadb/liana/cache"
)

// admission keeps large, rarely read entries out of a full Redis. Redis ignores size when it
// evicts, so one cached list of 1,000 edges could displace the cached counters of a hundred
// vertices.
//
// Redis is considered full when entries that this gateway stored recently go missing. Until then,
// all entries are admitted.
type admission struct {
	seed      maphash.Seed
	stored    [trackedKeys]atomic.Uint64 // hashes of recently stored keys
	misses    atomic.Uint32
	evictions atomic.Uint32 // misses on recently stored keys; reset every missesPerSample misses
	full      atomic.Bool
}

const (
	trackedKeys = 1 << 14
	// Cache misses are evaluated in batches of missesPerSample. Redis is considered full if the
	// fraction of a batch's misses caused by eviction exceeds 1/fullEvictionDivisor.
	missesPerSample     = 512
	fullEvictionDivisor = 32
	// halfAdmissionBytes is the size at which an entry has a 50% chance of being stored in a full Redis.
	halfAdmissionBytes = 128
)

func newAdmission() *admission { return &admission{seed: maphash.MakeSeed()} }

func (a *admission) cell(key string) (*atomic.Uint64, uint64) {
	h := maphash.String(a.seed, key)
	return &a.stored[h%trackedKeys], h
}

func (a *admission) recordStore(key string) {
	p, h := a.cell(key)
	p.Store(h)
}

func (a *admission) recordMiss(key string) {
	if p, h := a.cell(key); p.CompareAndSwap(h, 0) {
		a.evictions.Add(1)
	}
	if a.misses.Add(1)%missesPerSample == 0 {
		a.full.Store(a.evictions.Swap(0) > missesPerSample/fullEvictionDivisor)
	}
}

// shouldStore reports whether to store an entry in Redis. If Redis is full, larger entries have a lower
// probability. Each miss is another chance, so even a large entry is eventually stored if it is read often.
func (a *admission) shouldStore(k cache.Kind, size int, random func() uint64) bool {
	return k == cache.KindCounts || !a.full.Load() || random()%uint64(halfAdmissionBytes+size) < halfAdmissionBytes
}
