package codec

import (
	"cmp"
	"slices"

	"github.com/lianadb/liana/graph"
)

// FanOutKey names a derived counter and a vertex whose edge count is part of it.
type FanOutKey struct {
	Counter DerivedName
	Vertex  graph.Vertex
}

// EncodeFanOutStep returns the command that continues a FanOut. It has no effect if there is none.
func EncodeFanOutStep(k FanOutKey) []byte { return encode(CmdFanOut, k) }

// A FanOut holds the changes of a vertex's edge count that some of its owners have not been sent yet. A pass
// sends Current to the owners in the order of their IDs. Changes that arrive meanwhile wait in Next.
type FanOut struct {
	Key           FanOutKey
	Cursor        uint64 // lowest ID of an owner that the pass has not reached
	Current, Next int64
}

// Owed returns the amount that an owner has not been sent yet.
func (f FanOut) Owed(owner uint64) int64 {
	if owner < f.Cursor {
		return f.Next
	}
	return f.Current + f.Next
}

// FanOuts lists the unfinished fan-outs of a shard, ordered by key. It is immutable once shared.
type FanOuts []FanOut

// Search returns the index at which the fan-out with the given key is or belongs.
func (fs FanOuts) Search(key FanOutKey) (index int, found bool) {
	return slices.BinarySearchFunc(fs, key, func(f FanOut, b FanOutKey) int {
		a := f.Key
		// The edge type Over determines the types of both vertices.
		return cmp.Or(cmp.Compare(a.Vertex.ID, b.Vertex.ID), cmp.Compare(a.Counter.Over, b.Counter.Over),
			cmp.Compare(a.Counter.Metric, b.Counter.Metric))
	})
}

// Get returns the fan-out with the given key. If there is none, the result owes nothing.
func (fs FanOuts) Get(key FanOutKey) (_ FanOut, found bool) {
	if i, found := fs.Search(key); found {
		return fs[i], true
	}
	return FanOut{Key: key}, false
}

const fanOutVersion = 1

// Encode returns the encoded row value.
func (fs FanOuts) Encode() []byte { return encode(fanOutVersion, fs) }

// DecodeFanOuts decodes a row written by FanOuts.Encode.
func DecodeFanOuts(row []byte) (FanOuts, error) { return decodeRow[FanOuts](fanOutVersion, row) }
