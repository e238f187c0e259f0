package rediscache

import (
	"hash/maphash"
	"sync/atomic"

	"github.com/lianadb/liana/cache"
)

// admission keeps large entries that are read seldom out of a Redis that is full. One window
// of a thousand edges takes the room of a hundred counts, and Redis, which goes by how often
// a key is read and not by its size, would let these go for it.
//
// That it is full is seen by entries that are missing though this gateway stored them lately.
// Nothing is held back before.
type admission struct {
	seed      maphash.Seed
	stored    [trackedKeys]atomic.Uint64 // by hash, the last entry that was stored
	misses    atomic.Uint32
	evictions atomic.Uint32 // of these, those that had been stored
	full      atomic.Bool
}

const (
	trackedKeys = 1 << 14
	// missesPerSample is how many missing entries are looked at together, and fullEvictionDivisor the share of
	// them, one in so many, that had been stored where Redis is full.
	missesPerSample     = 512
	fullEvictionDivisor = 32
	// halfAdmissionBytes is the size of a value that is stored half the time; larger ones less often.
	halfAdmissionBytes = 128
)

func newAdmission() *admission { return &admission{seed: maphash.MakeSeed()} }

func (a *admission) cell(key string) (*atomic.Uint64, uint64) {
	h := maphash.String(a.seed, key)
	return &a.stored[h%trackedKeys], h
}

// recordStore notes that an entry was stored.
func (a *admission) recordStore(key string) {
	p, h := a.cell(key)
	p.Store(h)
}

// recordMiss notes that an entry is not there.
func (a *admission) recordMiss(key string) {
	if p, h := a.cell(key); p.CompareAndSwap(h, 0) {
		a.evictions.Add(1)
	}
	if a.misses.Add(1)%missesPerSample == 0 {
		a.full.Store(a.evictions.Swap(0) > missesPerSample/fullEvictionDivisor)
	}
}

// shouldStore draws whether an entry is stored. One that is read often is stored in the end.
func (a *admission) shouldStore(k cache.Kind, size int, random func() uint64) bool {
	return k == cache.KindRow || !a.full.Load() || random()%uint64(halfAdmissionBytes+size) < halfAdmissionBytes
}
