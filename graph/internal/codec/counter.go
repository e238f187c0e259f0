package codec

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"math"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/dedupe"
	"github.com/lianadb/liana/kv/expiry"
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

// ParseMetricsKey returns the vertex whose metrics are stored under key. It returns false for other rows.
func ParseMetricsKey(key []byte) (graph.Vertex, bool) {
	v, ok := VertexOfKey(key)
	return v, ok && len(key) == len(VertexPrefix{})+1 && key[len(key)-1] == FamilyCounter
}

// These are the kinds of rows that each slot has under the reserved type TypeDedupe. The kind is the
// byte that follows the type.
const (
	slotEdgeExpiry    = 0 // see EdgeExpiry
	slotCounterExpiry = 1 // see package counter
	slotRequestExpiry = 2 // see package dedupe
	slotRequest       = 3 // see package dedupe
	slotQuota         = 4 // see QuotaKey
	slotTombstone     = 5 // see TombstoneRef
	slotReceipt       = 6 // see ReceiptRef
	slotFanOut        = 7 // see FanOutKey.RowKey
)

// kindPrefixSize is the length of such a key up to and including the kind.
const kindPrefixSize = 2 + 2 + 1

// AppendSlotRowPrefix appends the key prefix of a slot's expiry queues, request IDs, quotas, tombstones,
// receipts and fan-outs.
func AppendSlotRowPrefix(b []byte, slot uint16) []byte {
	return binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(b, slot), TypeDedupe)
}

func slotRowPrefix(kind byte) func([]byte, uint16) []byte {
	return func(b []byte, slot uint16) []byte { return append(AppendSlotRowPrefix(b, slot), kind) }
}

// visitSlotRows calls visit with an iterator at the rows of one kind in a shard's slots. visit must advance the
// iterator, and report whether it is still valid.
func visitSlotRows(r kv.Reader, own *graph.ShardDescriptor, kind byte, visit func(kv.Iterator) (bool, error)) error {
	it, err := r.NewIter(DataSpan(own))
	if err != nil {
		return err
	}
	defer it.Close()
	var prefix []byte
	for slot, ok := own.First, it.First(); ok && slot <= own.Last; slot++ {
		prefix = append(AppendSlotRowPrefix(prefix[:0], uint16(slot)), kind)
		if bytes.Compare(it.Key(), prefix) < 0 { // Empty slots need no seek.
			ok = it.SeekGE(prefix)
		}
		for ok && bytes.HasPrefix(it.Key(), prefix) {
			if ok, err = visit(it); err != nil {
				return err
			}
		}
	}
	return it.Error()
}

func expiryKeys(own *graph.ShardDescriptor, kind byte) expiry.Keys {
	return expiry.Keys{Prefix: slotRowPrefix(kind), FirstSlot: uint16(own.First), EndSlot: uint16(own.Last) + 1}
}

// CounterConfig returns the key layout and slot range of a shard's counters.
func CounterConfig(own *graph.ShardDescriptor) counter.Config {
	return counter.Config{Expiry: expiryKeys(own, slotCounterExpiry)}
}

// DedupeConfig returns the key layout, slot range and memory limit of a shard's request IDs and writers.
func DedupeConfig(own *graph.ShardDescriptor) dedupe.Config {
	return dedupe.Config{
		Expiry: expiryKeys(own, slotRequestExpiry), RecordPrefix: slotRowPrefix(slotRequest),
		WriterPrefix: AppendLocalKey(nil, own.Shard, LocalWriters),
		// The shards divide one budget, so that a node with many shards needs little more memory.
		WriterBytes: max(16<<20/graph.NumSlots*(int(own.Last-own.First)+1), 1<<20),
	}
}

// SlotQuotaPrefix returns the key prefix of all quota usage in a slot.
func SlotQuotaPrefix(slot uint16) []byte {
	return append(AppendSlotRowPrefix(make([]byte, 0, 64), slot), slotQuota)
}

// QuotaPrefix returns the key prefix of an owner's quota usage.
func QuotaPrefix(owner counter.Ref) []byte {
	return wire.AppendBytes(append(SlotQuotaPrefix(owner.Slot), byte(owner.Field)), owner.Row)
}

// QuotaKey returns the key of the counter row that holds an owner's usage of q.
//
//	slot [2] | TypeDedupe [2] | slotQuota [1] | owner's field [1] | "owner's row" | period [4] | name
func QuotaKey(owner counter.Ref, q *graph.Quota) []byte {
	return append(binary.BigEndian.AppendUint32(QuotaPrefix(owner), uint32(q.PeriodSeconds)), q.Name...)
}

// AllNeighbors selects the tombstone of a whole list. It is not a valid vertex ID.
const AllNeighbors = math.MaxUint64

// SlotTombstonePrefix returns the key prefix of all tombstones in a slot.
func SlotTombstonePrefix(slot uint16) []byte {
	return append(AppendSlotRowPrefix(make([]byte, 0, 32), slot), slotTombstone)
}

// TombstonePrefix returns the key prefix of a slot's tombstones of one edge type.
func TombstonePrefix(slot uint16, t graph.EdgeType) []byte {
	return binary.BigEndian.AppendUint16(SlotTombstonePrefix(slot), uint16(t))
}

// TombstoneRef returns the counter that remembers the deletion of the edge to neighbor in l. Its value is
// the time of the deletion.
//
//	slot [2] | TypeDedupe [2] | slotTombstone [1] | edge type [2] | direction [1] | vertex | neighbor [8]
func TombstoneRef(l graph.ListKey, neighbor uint64) counter.Ref {
	slot := uint16(graph.SlotOf(l.Vertex))
	row := AppendVertexKey(append(TombstonePrefix(slot, l.Type), byte(l.Dir)), l.Vertex)
	return counter.Ref{Slot: slot, Row: binary.BigEndian.AppendUint64(row, neighbor)}
}

// SlotReceiptPrefix returns the key prefix of all receipts in a slot.
func SlotReceiptPrefix(slot uint16) []byte {
	return append(AppendSlotRowPrefix(make([]byte, 0, 64), slot), slotReceipt)
}

// ReceiptPrefix returns the key prefix of the receipts of all metrics of v.
func ReceiptPrefix(v graph.Vertex) []byte {
	return AppendVertexKey(SlotReceiptPrefix(uint16(graph.SlotOf(v))), v)
}

// ReceiptRef returns the counter whose existence proves that c has had an edit with the given receipt.
//
//	slot [2] | TypeDedupe [2] | slotReceipt [1] | vertex | metric [1] | receipt
//	slot [2] | TypeDedupe [2] | slotReceipt [1] | 0xFF | SHA-256 of the free-form key [16] | receipt
//
// A receipt outlives a free-form counter, whose key may hold personal data, so it stores only a hash.
func ReceiptRef(c *graph.CounterRef, receipt string) counter.Ref {
	slot, row := uint16(c.Slot()), append(ReceiptPrefix(c.Vertex), byte(c.Metric))
	if c.Key != "" {
		hash := sha256.Sum256([]byte(c.Key))
		row = append(append(SlotReceiptPrefix(slot), 0xff), hash[:16]...)
	}
	return counter.Ref{Slot: slot, Row: append(row, receipt...)}
}

// ParseReceiptKey returns the metric to which a receipt belongs. It returns false for the receipt of a
// free-form counter, and for other rows.
func ParseReceiptKey(key []byte) (c graph.CounterRef, ok bool) {
	const prefix, metric = 5, 5 + len(VertexPrefix{})
	if len(key) <= metric || binary.BigEndian.Uint16(key[2:]) != TypeDedupe || key[4] != slotReceipt ||
		key[prefix] == 0xff {
		return c, false
	}
	c.Vertex, ok = VertexOfKey(key[prefix:])
	c.Metric = graph.Metric(key[metric])
	return c, ok
}

// appendQuota appends: "name" | ±limit | ±period | ±UTC offset.
func appendQuota(b []byte, q *graph.Quota) []byte {
	return appendVarints(wire.AppendBytes(b, q.Name), q.Limit, q.PeriodSeconds, q.UTCOffsetSeconds)
}

func decodeQuota(d *wire.Decoder) *graph.Quota {
	q := &graph.Quota{
		Name: string(d.Bytes()), Limit: d.Varint(), PeriodSeconds: d.Varint(), UTCOffsetSeconds: d.Varint(),
	}
	if len(q.Name) > graph.MaxQuotaName || q.Limit < 1 || q.PeriodSeconds < 1 ||
		q.PeriodSeconds > graph.MaxQuotaPeriodSeconds {
		d.Failf("invalid quota %+v", *q)
	}
	return q
}

func appendVarints(b []byte, values ...int64) []byte {
	for _, v := range values {
		b = binary.AppendVarint(b, v)
	}
	return b
}

const counterIsKey = 1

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

// These flags of an edit announce its optional fields and hold its Boolean fields.
const (
	editHasMin = 1 << iota
	editHasMax
	editHasExpiry
	editHasQuota
	editHasCondition
	editKeepExpiry
	editRejectPastExpiry
	editHasReceipt
	editFlagsEnd
)

// EncodeEdits returns a command with the edits at the given indexes, in that order. The result of the
// command is a []graph.EditResult.
//
//	edit = counter | kind [1] | flags | ±value | ±min | ±max | ±expiry | quota | condition [1] | "receipt"
//
// The fields after the value are present only if their flags are set.
func EncodeEdits(es []graph.CounterEdit, indexes []int) []byte {
	b := binary.AppendUvarint(append(make([]byte, 0, 32+32*len(indexes)), CmdEdit), uint64(len(indexes)))
	prev := new(graph.WriteID)
	for _, i := range indexes {
		e := &es[i]
		b, prev = appendWriteID(b, &e.ID, prev), &e.ID
		flags := flagIf(e.Bounds.HasMin, editHasMin) | flagIf(e.Bounds.HasMax, editHasMax) |
			flagIf(e.ExpireAt != 0, editHasExpiry) | flagIf(e.Quota != nil, editHasQuota) |
			flagIf(e.If != 0, editHasCondition) | flagIf(e.KeepExpiry, editKeepExpiry) |
			flagIf(e.RejectPastExpiry, editRejectPastExpiry) | flagIf(e.Receipt != "", editHasReceipt)
		b = binary.AppendUvarint(append(appendCounter(b, &e.Counter), byte(e.Kind)), flags)
		b = binary.AppendVarint(b, e.Value)
		for bit, v := range [...]int64{e.Bounds.Min, e.Bounds.Max, e.ExpireAt} { // in the order of their flags
			if flags&(1<<bit) != 0 {
				b = binary.AppendVarint(b, v)
			}
		}
		if e.Quota != nil {
			b = appendQuota(b, e.Quota)
		}
		if e.If != 0 {
			b = append(b, byte(e.If))
		}
		if e.Receipt != "" {
			b = wire.AppendBytes(b, e.Receipt)
		}
	}
	return b
}

// DecodeEdit reads one edit of a CmdEdit after its write ID. It leaves the ID field zero.
func DecodeEdit(d *wire.Decoder) graph.CounterEdit {
	e := graph.CounterEdit{Counter: DecodeCounterRef(d), Kind: counter.EditKind(d.Byte())}
	flags := decodeFlags(d, "counter edit", editFlagsEnd-1)
	optional := func(flag uint64) int64 {
		if flags&flag == 0 {
			return 0
		}
		return d.Varint()
	}
	e.Value = d.Varint()
	e.Bounds.Min = optional(editHasMin)
	e.Bounds.Max = optional(editHasMax)
	e.ExpireAt = optional(editHasExpiry)
	e.Bounds.HasMin, e.Bounds.HasMax = flags&editHasMin != 0, flags&editHasMax != 0
	e.KeepExpiry, e.RejectPastExpiry = flags&editKeepExpiry != 0, flags&editRejectPastExpiry != 0
	if flags&editHasQuota != 0 {
		e.Quota = decodeQuota(d)
	}
	if flags&editHasCondition != 0 {
		e.If = counter.Condition(d.Byte())
	}
	if flags&editHasReceipt != 0 {
		e.Receipt = string(d.Bytes())
	}
	if e.Kind < counter.Read || e.Kind > counter.Expire || e.If&^counter.AllConditions != 0 {
		d.Failf("counter edit has unknown kind %d or condition %#x", e.Kind, byte(e.If))
	}
	return e
}

// EditEffect is the result of an edit as it is saved for retries.
type EditEffect struct {
	counter.EditResult
	// QuotaResetAt is nonzero if the edit's quota rejected it. It is when the quota resets, in Unix
	// microseconds.
	QuotaResetAt int64
}

// These are the flags of a saved EditEffect.
const (
	editEffectChanged = 1 << iota
	editEffectExisted
	editEffectFlagsEnd
)

// Append appends: outcome [1] | flags | ±value | ±old value | ±old expiry | ±reset time.
func (e *EditEffect) Append(b []byte) []byte {
	b = append(b, byte(e.Outcome))
	b = binary.AppendUvarint(b, flagIf(e.Changed, editEffectChanged)|flagIf(e.Before.Exists, editEffectExisted))
	return appendVarints(b, e.Value, e.Before.Value, e.Before.ExpireAt, e.QuotaResetAt)
}

// DecodeEditEffect is the inverse of EditEffect.Append.
func DecodeEditEffect(b []byte) (e EditEffect, err error) {
	d := wire.Decoder{Rest: b}
	e.Outcome = counter.Outcome(d.Byte())
	flags := decodeFlags(&d, "saved result of a counter edit", editEffectFlagsEnd-1)
	e.Changed = flags&editEffectChanged != 0
	e.Before.Exists = flags&editEffectExisted != 0
	e.Value = d.Varint()
	e.Before.Value = d.Varint()
	e.Before.ExpireAt = d.Varint()
	e.QuotaResetAt = d.Varint()
	return e, d.Finish()
}
