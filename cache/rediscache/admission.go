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
	seed    maphash.Seed
	stored  [storedKeys]atomic.Uint64 // by hash, the last entry that was stored
	missing atomic.Uint32
	again   atomic.Uint32 // of these, those that had been stored
	full    atomic.Bool
}

const (
	storedKeys = 1 << 14
	// missesALook is how many missing entries are looked at together, and fullAt the share of
	// them, one in so many, that had been stored where Redis is full.
	missesALook = 512
	fullAt      = 32
	// freeBytes is the size of a value that is stored half the time; larger ones less often.
	freeBytes = 128
)

func newAdmission() *admission { return &admission{seed: maphash.MakeSeed()} }

func (a *admission) place(key string) (*atomic.Uint64, uint64) {
	h := maphash.String(a.seed, key)
	return &a.stored[h%storedKeys], h
}

// keep notes that an entry was stored.
func (a *admission) keep(key string) {
	p, h := a.place(key)
	p.Store(h)
}

// miss notes that an entry is not there.
func (a *admission) miss(key string) {
	if p, h := a.place(key); p.CompareAndSwap(h, 0) {
		a.again.Add(1)
	}
	if a.missing.Add(1)%missesALook == 0 {
		a.full.Store(a.again.Swap(0) > missesALook/fullAt)
	}
}

// admits draws whether an entry is stored. One that is read often is stored in the end.
func (a *admission) admits(k cache.Kind, size int, draw func() uint64) bool {
	return k == cache.KindRow || !a.full.Load() || draw()%uint64(freeBytes+size) < freeBytes
}
