package codec

import (
	"encoding/binary"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/wire"
)

// CounterRowRef returns the row and field that store a counter.
func CounterRowRef(c *graph.CounterRef) counter.Ref { return AppendCounterRowRef(c, nil) }

func AppendCounterRowRef(c *graph.CounterRef, b []byte) counter.Ref {
	row := AppendCounterKey(b, c)
	r := counter.Ref{Slot: binary.BigEndian.Uint16(row[len(b):]), Row: row} // A key starts with its slot.
	if c.Key == "" {
		r.Field = uint16(c.Metric) - 1
	}
	return r
}

func AppendCounterKey(b []byte, c *graph.CounterRef) []byte {
	if c.Key == "" {
		return append(AppendVertexKey(b, c.Vertex), FamilyCounter)
	}
	b = binary.BigEndian.AppendUint16(b, uint16(graph.SlotOfKey(c.Key)))
	b = binary.BigEndian.AppendUint16(b, TypeFreeKey)
	return append(b, c.Key...)
}

// Commands that edit counters.
const CmdEdit byte = 0x28

const editKeepExpiry = 1

// EncodeEdits returns a command with the edits at the given indexes, in that order.
func EncodeEdits(es []graph.CounterEdit, indexes []int) []byte {
	b := binary.AppendUvarint(append(make([]byte, 0, 8+32*len(indexes)), CmdEdit), uint64(len(indexes)))
	for _, i := range indexes {
		e := &es[i]
		var flags byte
		if e.KeepExpiry {
			flags |= editKeepExpiry
		}
		b = append(appendCounter(b, &e.Counter), byte(e.Kind), byte(e.If), flags)
		b = binary.AppendVarint(binary.AppendVarint(b, e.Value), e.ExpireAt)
	}
	return b
}

func DecodeEdit(d *wire.Decoder) graph.CounterEdit {
	e := graph.CounterEdit{Counter: DecodeCounterRef(d), Kind: counter.EditKind(d.Byte()), If: counter.Condition(d.Byte())}
	flags := d.Byte()
	e.KeepExpiry = flags&editKeepExpiry != 0
	e.Value, e.ExpireAt = d.Varint(), d.Varint()
	if d.Err == nil && (e.Kind < counter.Read || e.Kind > counter.Expire || e.If&^counter.AllConditions != 0 || flags > editKeepExpiry) {
		d.Failf("edit: unknown kind %d, condition %#x or flag %#x", e.Kind, byte(e.If), flags)
	}
	return e
}

// CounterConfig returns the key layout and slot range for a shard's counter state.
func CounterConfig(own *graph.ShardDescriptor) counter.Config {
	return counter.Config{
		Prefix: func(dst []byte, slot uint16) []byte {
			return binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(dst, slot), TypeDedupe)
		},
		FirstSlot: uint16(own.First), EndSlot: uint16(own.Last) + 1,
	}
}
