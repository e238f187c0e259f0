package codec

import (
	"encoding/binary"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/wire"
)

// CounterRowRef returns the row and field that store a counter.
func CounterRowRef(c *graph.CounterRef) counter.Ref { return AppendCounterRowRef(c, nil) }

// AppendCounterRowRef is like CounterRowRef, but appends the row's key to b.
func AppendCounterRowRef(c *graph.CounterRef, b []byte) counter.Ref {
	row := AppendCounterKey(b, c)
	r := counter.Ref{Slot: binary.BigEndian.Uint16(row[len(b):]), Row: row} // A key starts with its slot.
	if c.Key == "" {
		r.Field = uint16(c.Metric) - 1
	}
	return r
}

// AppendCounterKey appends the key of the row that stores a counter.
func AppendCounterKey(b []byte, c *graph.CounterRef) []byte {
	if c.Key == "" {
		return append(AppendVertexKey(b, c.Vertex), FamilyCounter)
	}
	b = binary.BigEndian.AppendUint16(b, uint16(graph.SlotOfKey(c.Key)))
	b = binary.BigEndian.AppendUint16(b, TypeFreeKey)
	return append(b, c.Key...)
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

const (
	counterIsKey  = 1
	incrHasMin    = 1
	incrHasMax    = 2
	incrHasExpire = 4
	incrHasQuota  = 8
)

func appendCounter(b []byte, c *graph.CounterRef) []byte {
	if c.Key != "" {
		return wire.AppendBytes(append(b, counterIsKey), c.Key)
	}
	return appendUvarints(append(b, 0), uint64(c.Vertex.Type), c.Vertex.ID, uint64(c.Metric))
}

// DecodeCounterRef reads the counter field of a command.
func DecodeCounterRef(d *wire.Decoder) graph.CounterRef {
	switch f := d.Byte(); f {
	case 0:
		return graph.CounterRef{Vertex: decodeVertex(d), Metric: graph.Metric(d.Uint16())}
	case counterIsKey:
		return graph.CounterRef{Key: string(d.Bytes())}
	default:
		d.Failf("counter reference has unknown flags %#x", f)
		return graph.CounterRef{}
	}
}

// Increments is the command that applies increments. Ordinals holds their indexes in the client's
// request, which may span shards.
//
//	item = counter | flags [1] | ±delta | ordinal | ±min | ±max | ±expiry | quota
//
// Each of the last four fields is present only if its flag is set.
type Increments struct {
	RequestID string
	Items     []graph.Increment
	Ordinals  []uint32
}

// Encode returns the command encoded for the Raft log.
func (v *Increments) Encode() []byte {
	b := wire.AppendBytes([]byte{CmdIncrement}, v.RequestID)
	b = binary.AppendUvarint(b, uint64(len(v.Items)))
	for i := range v.Items {
		in := &v.Items[i]
		b = appendCounter(b, &in.Counter)
		var flags byte
		if in.HasMin {
			flags |= incrHasMin
		}
		if in.HasMax {
			flags |= incrHasMax
		}
		if in.ExpireAt != 0 {
			flags |= incrHasExpire
		}
		if in.Quota != nil {
			flags |= incrHasQuota
		}
		b = binary.AppendVarint(append(b, flags), in.Delta)
		b = binary.AppendUvarint(b, uint64(v.Ordinals[i]))
		if in.HasMin {
			b = binary.AppendVarint(b, in.Min)
		}
		if in.HasMax {
			b = binary.AppendVarint(b, in.Max)
		}
		if in.ExpireAt != 0 {
			b = binary.AppendVarint(b, in.ExpireAt)
		}
		if in.Quota != nil {
			b = in.Quota.Append(b)
		}
	}
	return b
}

// DecodeIncrements decodes the body of a CmdIncrement.
func DecodeIncrements(b []byte) (*Increments, error) {
	d := wire.Decoder{Rest: b}
	v := &Increments{RequestID: string(d.Bytes())}
	n := d.Count()
	for i := 0; i < n && d.Err == nil; i++ {
		in := graph.Increment{Counter: DecodeCounterRef(&d)}
		flags := d.Byte()
		in.HasMin, in.HasMax = flags&incrHasMin != 0, flags&incrHasMax != 0
		in.Delta = d.Varint()
		v.Ordinals = append(v.Ordinals, d.Uint32())
		if in.HasMin {
			in.Min = d.Varint()
		}
		if in.HasMax {
			in.Max = d.Varint()
		}
		if flags&incrHasExpire != 0 {
			in.ExpireAt = d.Varint()
		}
		if flags&incrHasQuota != 0 {
			in.Quota = counter.DecodeQuota(&d)
		}
		v.Items = append(v.Items, in)
	}
	return v, d.Finish()
}

// EncodeSetCounter returns a CmdSetCounter. Its result is a counter.Result.
func EncodeSetCounter(c *graph.CounterRef, value, expireAt int64, requestID string) []byte {
	b := appendCounter(wire.AppendBytes([]byte{CmdSetCounter}, requestID), c)
	return binary.AppendVarint(binary.AppendVarint(b, value), expireAt)
}

// EncodeRemoveCounter returns a CmdRemoveCounter. Its result is a counter.Result whose Value is 1 if
// the counter existed.
func EncodeRemoveCounter(c *graph.CounterRef, requestID string) []byte {
	return appendCounter(wire.AppendBytes([]byte{CmdRemoveCounter}, requestID), c)
}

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

// DecodeEdit reads one edit of a CmdEdit.
func DecodeEdit(d *wire.Decoder) graph.CounterEdit {
	e := graph.CounterEdit{Counter: DecodeCounterRef(d), Kind: counter.EditKind(d.Byte()), If: counter.Condition(d.Byte())}
	flags := d.Byte()
	e.KeepExpiry = flags&editKeepExpiry != 0
	e.Value, e.ExpireAt = d.Varint(), d.Varint()
	if d.Err == nil && (e.Kind < counter.Read || e.Kind > counter.Expire || e.If&^counter.AllConditions != 0 || flags > editKeepExpiry) {
		d.Failf("counter edit has unknown kind %d, condition %#x or flag %#x", e.Kind, byte(e.If), flags)
	}
	return e
}
