// Package memory divides a node's memory setting among its caches and configures the garbage
// collector to keep the process within it. All sizes are upper limits; nothing is allocated in
// advance.
package memory

import "github.com/lianadb/liana/kv/pebblekv"

const (
	// programBytes is reserved for the executable's code and data, which Go's limit does not count.
	programBytes = 48 << 20
	// maxMemtableBytes and maxWriteBufferBytes limit the writes that a node must replay after a crash.
	maxMemtableBytes    = 128 << 20
	maxWriteBufferBytes = 192 << 20
	maxLogMemtableBytes = 32 << 20
	maxHeapGrowthBytes  = 128 << 20

	// The log follower gets 1/followerShare of the memory for reading through Redis, which is about one cell for each
	// entry.
	followerShare    = 9
	maxFollowerBytes = 128 << 20
)

// MaxReadCachePercent is the largest valid value of Settings.ReadCachePercent.
const MaxReadCachePercent = 30

// Settings are the parts of a node's configuration that determine its Budget.
type Settings struct {
	Total Size
	// ReadCachePercent is the share of Total that a node with Redis adds to its page cache.
	ReadCachePercent int
	// RaftLogBytes is the size of the Raft logs that forces a flush of the state store.
	RaftLogBytes int64
	// HasNoReplicas is set for a gateway without storage, whose stores stay empty.
	HasNoReplicas bool
}

// Budget holds the size of each consumer of memory, in bytes.
type Budget struct {
	Total Size // never Auto

	State, Log  Engine
	PageCache   int64 // pages, counts and their copies, counters, string IDs, edge filters and Redis entries
	WriteBuffer int64 // changed pages that are not yet in the state store
	LogFollower int64 // the table with which a node that reads through Redis tells changed vertices apart

	// GoLimit is the soft memory limit of the Go runtime.
	GoLimit int64
	// MinHeapGrowth is how much a small heap may grow between two garbage collections.
	MinHeapGrowth int64
}

// Engine holds the sizes for one Pebble store. See pebblekv.Options.
type Engine struct{ BlockCache, Memtable int64 }

func (e Engine) bytes() int64 { return pebblekv.MemoryBytes(e.BlockCache, e.Memtable) }

// NewBudget divides s.Total among the parts of a node. Caches and memtables get about 55% of it.
// The remainder is for requests in progress and for garbage. The more room there is for garbage,
// the less often the garbage collector must run.
func NewBudget(s Settings) Budget {
	b := Budget{Total: s.Total.resolve()}
	total := int64(b.Total)
	usable := total - programBytes - total/20 // The runtime can briefly exceed its soft limit.
	readCache := total * int64(s.ReadCachePercent) / 100
	b.LogFollower = min(readCache/followerShare, maxFollowerBytes)

	rest := usable*60/100 - readCache
	b.State.Memtable = min(rest/12, maxMemtableBytes, s.RaftLogBytes)
	b.Log.Memtable = min(rest/48, maxLogMemtableBytes)
	b.Log.BlockCache = b.Log.Memtable
	b.WriteBuffer = min(rest/12, maxWriteBufferBytes)
	rest -= b.State.bytes() + b.Log.bytes() + b.WriteBuffer
	// The page cache gets the largest share. It holds only lists that were requested, whereas a
	// block in Pebble's cache also holds many neighboring lists. It lends part of its share to the
	// edge filters when they need it. Any one kind of data can fill it, so a full page cache is common. The
	// last 7% are therefore left for garbage.
	b.State.BlockCache = rest * 21 / 100
	b.PageCache = rest*72/100 + readCache - b.LogFollower
	if s.HasNoReplicas {
		b.PageCache += b.State.bytes() + b.WriteBuffer
	}

	b.GoLimit = usable
	if pebblekv.OffHeap {
		// Allow a quarter more for fragmentation in the C allocator.
		b.GoLimit -= (b.State.bytes() + b.Log.bytes()) * 5 / 4
	}
	b.MinHeapGrowth = min(total/4, maxHeapGrowthBytes)
	return b
}
