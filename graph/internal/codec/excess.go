package codec

import (
	"encoding/binary"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

// The excess of a derived counter is its exact sum minus graph.Overflowed, which it stores instead. The row exists
// only while the sum does not fit. Its two fields are those of a graph.Sum.
//
//	slot [2] | TypeDedupe [2] | slotExcess [1] | vertex type [2] | vertex ID [8] | metric [1] | period [4]
const (
	slotExcess    = 16
	excessKeySize = kindPrefixSize + 2 + 8 + 1 + 4
)

// SlotExcessPrefix returns the key prefix of all excesses in a slot.
func SlotExcessPrefix(slot uint16) []byte { return append(AppendSlotRowPrefix(nil, slot), slotExcess) }

// ExcessRef returns the row of the excess of a derived counter, or of one of its periods.
func ExcessRef(c *graph.CounterRef) counter.Ref {
	slot := uint16(c.Slot())
	key := binary.BigEndian.AppendUint16(SlotExcessPrefix(slot), uint16(c.Vertex.Type))
	key = append(binary.BigEndian.AppendUint64(key, c.Vertex.ID), byte(c.Metric))
	return counter.Ref{Slot: slot, Row: binary.BigEndian.AppendUint32(key, uint32(c.Period))}
}

// ParseExcessKey is the inverse of ExcessRef. It returns false for other rows.
func ParseExcessKey(key []byte) (c graph.CounterRef, ok bool) {
	if len(key) != excessKeySize || binary.BigEndian.Uint16(key[2:]) != TypeDedupe || key[4] != slotExcess {
		return c, false
	}

	name := key[kindPrefixSize:]
	c.Vertex.Type = graph.VertexType(binary.BigEndian.Uint16(name))
	c.Vertex.ID = binary.BigEndian.Uint64(name[2:])
	c.Metric = graph.Metric(name[10])
	c.Period = graph.Period(binary.BigEndian.Uint32(name[11:]))
	return c, true
}

// ExcessFields returns the fields of the row that holds an excess. There are none if it is 0.
func ExcessFields(excess graph.Sum) []int64 {
	if excess.IsZero() {
		return nil
	}
	return []int64{excess.Value, excess.Wraps}
}

// ExcessOfFields is the inverse of ExcessFields.
func ExcessOfFields(fields []int64) (graph.Sum, error) {
	switch len(fields) {
	case 0:
		return graph.Sum{}, nil
	case 2:
		return graph.Sum{Value: fields[0], Wraps: fields[1]}, nil
	}
	return graph.Sum{}, kv.Corruptionf("the excess of a derived counter has %d fields", len(fields))
}

// DecodeExcess decodes the stored row of an excess.
func DecodeExcess(value []byte) (graph.Sum, error) {
	row, err := counter.ParseRow(value)
	if err != nil {
		return graph.Sum{}, err
	}

	var fields []int64
	for field := range uint16(row.Fields()) {
		fields = append(fields, row.Get(field, 0).Value)
	}
	return ExcessOfFields(fields)
}
