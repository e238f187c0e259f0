package codec

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wire"
)

// Commands of a shard, as they lie in the log. Each begins with its kind; the
// numbers are fixed for ever, and an unknown one stops the shard.
//
//	init      timeline [8] | length, schema (JSON) | number of shards at the founding (uvarint)
//	mutate    n | n × (op [1] type, src, dst (uvarint) time (varint) length, properties)
//	deliver   schema version, from, epoch, after, up to, predecessor, base (uvarint) | n | n × (length, row)
//	trim      to, epoch, position (uvarint)
//	increment length, request id | first ordinal | n | n × increment
//	set       counter | value, expiry (varint)
//	remove    counter
//	expire    (nothing)
//	claims    owners (as owners.go draws them)
//	split     child, first slot of it (uvarint)
//	recover   (nothing)
//	retain    entries, bytes, age in µs (uvarint)
//	skip      from, epoch, cursor, to (uvarint)
//	backfill  vertex type, metric (uvarint) | from, to: places [12 each]
//	edit      as edit.go draws it
//	mark      operation [1] | vertex type, id (uvarint)
//	step      vertex type, id, job | edge type, direction, peer: where it goes on from | edges (uvarint)
//	end       vertex type, id, job (uvarint)
//	given     slot (uvarint)
//	tell      n | n × (edge type, src, dst) (uvarint)
//	seal      name (uvarint)
//	amend     length, name | counter | delta (varint) | edge type (uvarint) | 4 × what its totals lack (varint)
//	restore   as restore.go draws it
//	counter   flags [1] | vertex type, id, metric (uvarint), or length, key
const (
	CmdInit byte = iota + 1
	CmdMutate
	CmdDeliver
	CmdTrim
	CmdIncrement
	CmdSetCounter
	CmdRemoveCounter
	CmdExpire
	_ // unused
	CmdSetOwners
	CmdSplit
)

// Commands of jobs in the background.
const (
	CmdBackfill  byte = 0x30
	CmdMark      byte = 0x31
	CmdJobStep   byte = 0x32
	CmdJobEnd    byte = 0x33
	CmdStreamEnd byte = 0x34
)

// Commands that put faults right (mend.go).
const (
	CmdRepairInverse byte = 0x40
	CmdAdjust        byte = 0x41
	CmdCheckpoint    byte = 0x42
	CmdClearList     byte = 0x43
)

// Commands of restores (restore.go).
const CmdRestore byte = 0x38

// Commands of recovered shards (recover.go).
const (
	CmdRecover byte = 0x20
	CmdSkip    byte = 0x21
)

func EncodeInit(timeline uint64, s *graph.Schema, shards int) []byte {
	b := binary.BigEndian.AppendUint64([]byte{CmdInit}, timeline)
	return binary.AppendUvarint(wire.AppendBytes(b, s.Encode()), uint64(shards))
}

// DecodeInit decodes the body of an init command.
func DecodeInit(b []byte) (timeline uint64, s *graph.Schema, shards int, err error) {
	if len(b) < 8 {
		return 0, nil, 0, kv.Corruptionf("init command is truncated")
	}
	d := wire.Decoder{Rest: b[8:]}
	text := d.Bytes()
	if shards = int(d.Uint32()); shards < 1 || shards > graph.MaxShards {
		d.Failf("init command has an invalid shard count %d", shards)
	}
	if err := d.Finish(); err != nil {
		return 0, nil, 0, err
	}
	s, err = graph.DecodeSchema(text)
	if err != nil {
		return 0, nil, 0, kv.Corruptionf("init: %w", err)
	}
	return binary.BigEndian.Uint64(b), s, shards, nil
}

func appendMutation(b []byte, m *graph.Mutation) []byte {
	b = append(b, byte(m.Op))
	b = binary.AppendUvarint(b, uint64(m.Type))
	b = binary.AppendUvarint(b, m.Src)
	b = binary.AppendUvarint(b, m.Dst)
	b = binary.AppendVarint(b, m.Time)
	return wire.AppendBytes(b, m.Props)
}

// EncodeMutate returns a command with the mutations at the given indexes, in that order.
func EncodeMutate(ms []graph.Mutation, indexes []int) []byte {
	b := make([]byte, 0, 16+40*len(indexes))
	b = binary.AppendUvarint(append(b, CmdMutate), uint64(len(indexes)))
	for _, i := range indexes {
		b = appendMutation(b, &ms[i])
	}
	return b
}

func DecodeMutation(d *wire.Decoder) graph.Mutation {
	m := graph.Mutation{Op: graph.Op(d.Byte())}
	if (m.Op < graph.OpAdd || m.Op > graph.OpUpdate) && d.Err == nil {
		d.Failf("mutate: unknown operation %d", m.Op)
	}
	m.Type = graph.EdgeType(d.Uint16())
	m.Src = d.Uvarint()
	m.Dst = d.Uvarint()
	m.Time = d.Varint()
	m.Props = d.Bytes()
	return m
}

// Delivery is the command that carries the outbox rows of shard From that follow position After.
type Delivery struct {
	From          uint32
	Epoch         uint64
	After         uint64
	UpTo          uint64 // if not 0, the stream has no other records up to this position
	Predecessor   Predecessor
	SchemaVersion uint64 // minimum schema version needed to apply the rows
	Rows          [][]byte
}

func (v *Delivery) Encode() []byte {
	n := 48
	for _, r := range v.Rows {
		n += len(r) + 4
	}
	b := appendUvarints(append(make([]byte, 0, n), CmdDeliver),
		v.SchemaVersion, uint64(v.From), v.Epoch, v.After, v.UpTo, uint64(v.Predecessor.Shard), v.Predecessor.Base)
	b = binary.AppendUvarint(b, uint64(len(v.Rows)))
	for _, r := range v.Rows {
		b = wire.AppendBytes(b, r)
	}
	return b
}

func DecodeDelivery(b []byte) (*Delivery, error) {
	d := wire.Decoder{Rest: b}
	v := &Delivery{SchemaVersion: d.Uvarint(), From: d.Uint32(), Epoch: d.Uvarint(), After: d.Uvarint(), UpTo: d.Uvarint()}
	v.Predecessor = Predecessor{d.Uint32(), d.Uvarint()}
	v.Rows = make([][]byte, 0, min(d.Count(), 1024))
	for len(d.Rest) > 0 {
		v.Rows = append(v.Rows, d.Bytes())
	}
	return v, d.Finish()
}

func EncodeSetOwners(o graph.Owners) []byte { return append([]byte{CmdSetOwners}, EncodeOwners(o)...) }

// Split is the command that moves slot At and the shard's higher slots to a new shard.
type Split struct {
	Child uint32
	At    graph.Slot
}

func (s Split) Encode() []byte {
	return binary.AppendUvarint(binary.AppendUvarint([]byte{CmdSplit}, uint64(s.Child)), uint64(s.At))
}

func DecodeSplit(b []byte) (Split, error) {
	d := wire.Decoder{Rest: b}
	s := Split{Child: d.Uint32(), At: graph.DecodeSlot(&d)}
	return s, d.Finish()
}

// DeliveryVersion decodes only the schema version from the body of a delivery.
func DeliveryVersion(b []byte) (uint64, error) {
	d := wire.Decoder{Rest: b}
	version := d.Uvarint()
	return version, d.Err
}

type Trim struct {
	To    uint32
	Epoch uint64
	Pos   uint64
}

func (t Trim) Encode() []byte {
	b := binary.AppendUvarint([]byte{CmdTrim}, uint64(t.To))
	b = binary.AppendUvarint(b, t.Epoch)
	return binary.AppendUvarint(b, t.Pos)
}

func DecodeTrim(b []byte) (Trim, error) {
	d := wire.Decoder{Rest: b}
	t := Trim{To: d.Uint32(), Epoch: d.Uvarint(), Pos: d.Uvarint()}
	return t, d.Finish()
}

const (
	counterIsKey  = 1
	incrHasMin    = 1
	incrHasMax    = 2
	incrHasExpire = 4
)

func appendCounter(b []byte, c *graph.CounterRef) []byte {
	if c.Key != "" {
		return wire.AppendBytes(append(b, counterIsKey), c.Key)
	}
	b = binary.AppendUvarint(append(b, 0), uint64(c.Vertex.Type))
	b = binary.AppendUvarint(b, c.Vertex.ID)
	return binary.AppendUvarint(b, uint64(c.Metric))
}

func DecodeCounterRef(d *wire.Decoder) graph.CounterRef {
	switch f := d.Byte(); f {
	case 0:
		return graph.CounterRef{
			Vertex: graph.Vertex{Type: graph.VertexType(d.Uint16()), ID: d.Uvarint()},
			Metric: graph.Metric(d.Uint16()),
		}
	case counterIsKey:
		return graph.CounterRef{Key: string(d.Bytes())}
	default:
		d.Failf("counter: unknown flags %#x", f)
		return graph.CounterRef{}
	}
}

// Increments is the command that applies increments. Ordinals holds their indexes in the client's
// request, which may span shards.
//
//	item = counter | flags [1] | ±delta | ordinal | ±min | ±max | ±expiry
//
// Each of the last three fields is present only if its flag is set.
type Increments struct {
	RequestID string
	Items     []graph.Increment
	Ordinals  []uint32
}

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
	}
	return b
}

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
		v.Items = append(v.Items, in)
	}
	return v, d.Finish()
}

func EncodeSetCounter(c *graph.CounterRef, value, expireAt int64) []byte {
	b := appendCounter([]byte{CmdSetCounter}, c)
	return binary.AppendVarint(binary.AppendVarint(b, value), expireAt)
}

func EncodeRemoveCounter(c *graph.CounterRef) []byte {
	return appendCounter([]byte{CmdRemoveCounter}, c)
}

func ErrUnknownCommand(kind byte) error {
	return fmt.Errorf("command kind %d is unknown to this version of Liana: %w", kind, kv.ErrCorruption)
}

func CheckDelivery(cmd []byte) error {
	if len(cmd) == 0 {
		return errors.New("empty")
	}
	var err error
	switch cmd[0] {
	case CmdDeliver:
		_, err = DecodeDelivery(cmd[1:])
	case CmdStreamEnd:
		_, err = DecodeStreamEnd(cmd[1:])
	case CmdSkip:
		_, err = DecodeSkip(cmd[1:])
	case CmdRepairInverse:
		_, err = DecodeRepairInverse(cmd[1:])
	case CmdCheckpoint:
		_, err = DecodeCheckpoint(cmd[1:])
	case CmdClearList:
		_, err = DecodeClearList(cmd[1:])
	case CmdAdjust:
		_, err = DecodeAdjustment(cmd[1:])
	case CmdRestore:
		_, err = DecodeRestoreCommand(cmd[1:])
	default:
		err = errors.New("this command kind cannot be sent between nodes")
	}
	return err
}
