package codec

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
)

// FanOutKey names a derived counter and a vertex whose amount is part of it.
type FanOutKey struct {
	Counter DerivedName
	Vertex  graph.Vertex
	Period  graph.Period // 0 for the total
}

// RowKey returns the key of the row that holds the FanOut.
//
//	slot [2] | TypeDedupe [2] | slotFanOut [1] | vertex ID [8] | edge type Over [2] | metric [2]
//	| period [4], unless it is 0
func (k FanOutKey) RowKey() []byte {
	b := append(AppendSlotRowPrefix(nil, uint16(graph.SlotOf(k.Vertex))), slotFanOut)
	b = binary.BigEndian.AppendUint64(b, k.Vertex.ID)
	b = binary.BigEndian.AppendUint16(b, uint16(k.Counter.Over))
	b = binary.BigEndian.AppendUint16(b, uint16(k.Counter.Metric))
	if k.Period == 0 {
		return b
	}
	return binary.BigEndian.AppendUint32(b, uint32(k.Period))
}

func (k FanOutKey) compare(other FanOutKey) int {
	// The edge type Over determines the types of both vertices.
	return cmp.Or(cmp.Compare(k.Vertex.ID, other.Vertex.ID), cmp.Compare(k.Counter.Over, other.Counter.Over),
		cmp.Compare(k.Counter.Metric, other.Counter.Metric), cmp.Compare(k.Period, other.Period))
}

// EncodeFanOutStep returns the command that continues a FanOut. It has no effect if there is none. The zero key
// starts all fan-outs that are waiting.
func EncodeFanOutStep(k FanOutKey) []byte { return encode(CmdFanOut, k) }

// A FanOut holds the changes of a vertex's amount that some of its owners have not been sent yet. A pass
// sends Current to the owners in the order of their IDs. Changes that arrive meanwhile wait in Next.
type FanOut struct {
	Key           FanOutKey
	Cursor        uint64 // lowest ID of an owner that the pass has not reached
	Current, Next int64
	// These fields complete Current and Next to a graph.Sum.
	CurrentWraps, NextWraps int64
}

// NewFanOut returns a fan-out whose pass is about to send current.
func NewFanOut(key FanOutKey, current graph.Sum) FanOut {
	return FanOut{Key: key, Current: current.Value, CurrentWraps: current.Wraps}
}

// Sending returns what the pass sends.
func (f FanOut) Sending() graph.Sum { return graph.Sum{Value: f.Current, Wraps: f.CurrentWraps} }

// Collected returns what the next pass will send.
func (f FanOut) Collected() graph.Sum { return graph.Sum{Value: f.Next, Wraps: f.NextWraps} }

// IsWaiting reports whether f has no pass yet, because it collects the changes of a metric for a while.
func (f FanOut) IsWaiting() bool { return f.Sending().IsZero() }

// Owed returns the amount that an owner has not been sent yet.
func (f FanOut) Owed(owner uint64) graph.Sum {
	if owner < f.Cursor {
		return f.Collected()
	}
	return f.Sending().Plus(f.Collected())
}

// FanOuts lists the unfinished fan-outs of a shard, ordered by key. It is immutable once shared.
type FanOuts []FanOut

// Search returns the index at which the fan-out with the given key is or belongs.
func (fs FanOuts) Search(key FanOutKey) (index int, found bool) {
	return slices.BinarySearchFunc(fs, key, func(f FanOut, key FanOutKey) int { return f.Key.compare(key) })
}

// Get returns the fan-out with the given key. If there is none, the result owes nothing.
func (fs FanOuts) Get(key FanOutKey) (_ FanOut, found bool) {
	if i, found := fs.Search(key); found {
		return fs[i], true
	}
	return FanOut{Key: key}, false
}

// Of returns the fan-outs of the total and of all periods of a vertex's amount. The Period of key must be 0.
func (fs FanOuts) Of(key FanOutKey) FanOuts {
	first, _ := fs.Search(key)
	key.Period = math.MaxUint32
	end, _ := fs.Search(key)
	return fs[first:end]
}

const fanOutVersion = 1

// Encode returns the encoded row value.
func (f FanOut) Encode() []byte { return encode(fanOutVersion, f) }

// ReadFanOuts returns the stored fan-outs of a shard's slots.
func ReadFanOuts(r kv.Reader, own *graph.ShardDescriptor) (fs FanOuts, err error) {
	err = visitSlotRows(r, own, slotFanOut, func(it kv.Iterator) (bool, error) {
		row, err := it.Value()
		if err != nil {
			return false, err
		}
		f, err := decodeRow[FanOut](fanOutVersion, row)
		fs = append(fs, f)
		return it.Next(), err
	})
	slices.SortFunc(fs, func(a, b FanOut) int { return a.Key.compare(b.Key) })
	return fs, err
}
