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

// ParseMetricsKey returns the vertex whose metrics are stored under key. It returns false for other rows.
func ParseMetricsKey(key []byte) (graph.Vertex, bool) {
	v, ok := VertexOfKey(key)
	return v, ok && len(key) == len(VertexPrefix{})+1 && key[len(key)-1] == FamilyCounter
}

// HoldsCounters reports whether a row holds the metrics of a vertex, periods of a metric, or a free-form counter.
func HoldsCounters(key []byte) bool {
	_, isPeriods := ParsePeriodKey(key)
	return isPeriods || IsCounterKey(key)
}

// AppendCounters appends the counters of a row that exist at the given time. HoldsCounters must be true for key.
// It omits periods if the schema has another calendar for their metric.
func AppendCounters(
	counters []graph.CounterValue, s *graph.Schema, key, value []byte, now int64,
) ([]graph.CounterValue, error) {
	periods, isPeriods := ParsePeriodKey(key)
	var ps *graph.Periods
	if isPeriods {
		if ps = periods.periodsIn(s); ps == nil || periods.IsIndex() {
			return counters, nil
		}
	}

	row, err := counter.ParseRow(value)
	if err != nil {
		return counters, err
	}

	owner, isMetrics := ParseMetricsKey(key)
	for field := range uint16(row.Fields()) {
		c := row.Get(field, now)
		if !c.Exists {
			continue
		}

		var ref graph.CounterRef
		switch {
		case isPeriods:
			ref = graph.CounterRef{Vertex: periods.Vertex, Metric: periods.Metric}
			ref.Period = periods.Period(ps.Calendar, field)
		case isMetrics:
			ref = graph.CounterRef{Vertex: owner, Metric: graph.Metric(field + 1)}
		default:
			ref.Key = string(key[4:])
		}
		counters = append(counters,
			graph.CounterValue{Counter: ref, Value: c.Value, Exists: true, ExpireAt: c.ExpireAt})
	}
	return counters, nil
}

// AddMetrics adds the metrics in the row of a vertex of type t to totals, except those that have expired by now. It
// returns the time at which the first of the added ones expires, or counter.Never.
func AddMetrics(
	totals *graph.Totals, s *graph.Schema, t graph.VertexType, value []byte, now int64,
) (validUntil int64, _ error) {
	row, err := counter.ParseRow(value)
	if err != nil {
		return 0, err
	}

	validUntil = counter.Never
	for field := range uint16(row.Fields()) {
		c := row.Get(field, now)
		ref := graph.CounterRef{Vertex: graph.Vertex{Type: t}, Metric: graph.Metric(field + 1)}
		totals.Replace(graph.MetricTotal(t, ref.Metric), 0, c.Value)
		if s.IsOverflowed(&ref, c.Value) {
			totals.CountOverflowed(t, ref.Metric, 1)
		}
		if c.ExpireAt != 0 {
			validUntil = min(validUntil, c.ExpireAt)
		}
	}
	return validUntil, nil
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
	editHasCause
	editHasReceiptTTL
	editHasTime
	editHasPeriod
	editTotalOnly
	editFlagsEnd
)

// EncodeEdits returns a command with the edits at the given indexes, in that order. The result of the
// command is a []graph.EditResult.
//
//	edit = counter | kind [1] | flags | ±value | ±min | ±max | ±expiry | quota | condition [1] | "receipt"
//	       | cause [1] | ±seconds until the receipt expires | ±time | ±period
//
// The fields after the value are present only if their flags are set.
func EncodeEdits(es []graph.CounterEdit, indexes []int) []byte {
	b := binary.AppendUvarint(append(make([]byte, 0, 32+32*len(indexes)), CmdEdit), uint64(len(indexes)))
	prev := new(graph.WriteID)
	for _, i := range indexes {
		e := &es[i]
		b = appendWriteID(b, &e.ID, prev)
		prev = &e.ID

		flags := flagIf(e.Bounds.HasMin, editHasMin) | flagIf(e.Bounds.HasMax, editHasMax) |
			flagIf(e.ExpireAt != 0, editHasExpiry) | flagIf(e.Quota != nil, editHasQuota) |
			flagIf(e.If != 0, editHasCondition) | flagIf(e.KeepExpiry, editKeepExpiry) |
			flagIf(e.RejectPastExpiry, editRejectPastExpiry) | flagIf(e.Receipt != "", editHasReceipt) |
			flagIf(e.Cause != graph.CauseApplication, editHasCause) |
			flagIf(e.ReceiptTTLSeconds != 0, editHasReceiptTTL) | flagIf(e.Time != 0, editHasTime) |
			flagIf(e.Counter.Period != 0, editHasPeriod) | flagIf(e.TotalOnly, editTotalOnly)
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
		if flags&editHasCause != 0 {
			b = append(b, byte(e.Cause))
		}
		if e.ReceiptTTLSeconds != 0 {
			b = binary.AppendVarint(b, e.ReceiptTTLSeconds)
		}
		if e.Time != 0 {
			b = binary.AppendVarint(b, e.Time)
		}
		if e.Counter.Period != 0 {
			b = binary.AppendVarint(b, int64(e.Counter.Period))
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
	e.Bounds.HasMin = flags&editHasMin != 0
	e.Bounds.HasMax = flags&editHasMax != 0
	e.KeepExpiry = flags&editKeepExpiry != 0
	e.RejectPastExpiry = flags&editRejectPastExpiry != 0

	if flags&editHasQuota != 0 {
		e.Quota = decodeQuota(d)
	}
	if flags&editHasCondition != 0 {
		e.If = counter.Condition(d.Byte())
	}
	if flags&editHasReceipt != 0 {
		e.Receipt = string(d.Bytes())
	}
	if flags&editHasCause != 0 {
		e.Cause = decodeCause(d)
	}
	e.ReceiptTTLSeconds = optional(editHasReceiptTTL)
	e.Time = optional(editHasTime)
	e.Counter.Period = graph.Period(optional(editHasPeriod))
	e.TotalOnly = flags&editTotalOnly != 0

	if e.Kind < counter.Read || e.Kind > counter.Expire || e.If&^counter.AllConditions != 0 {
		d.Failf("counter edit has unknown kind %d or condition %#x", e.Kind, byte(e.If))
	}
	return e
}

// EditEffect is the result of an edit as it is saved for retries.
type EditEffect struct {
	counter.EditResult
	Quota         graph.QuotaStatus // see graph.EditResult
	QuotaExceeded bool              // the quota rejected the edit
}

// These are the flags of a saved EditEffect.
const (
	editEffectChanged = 1 << iota
	editEffectExisted
	editEffectHasQuota
	editEffectQuotaExceeded
	editEffectFlagsEnd
)

// Append appends: outcome [1] | flags | ±value | ±old value | ±old expiry | quota status. The status is
// present only if its flag is set.
func (e *EditEffect) Append(b []byte) []byte {
	flags := flagIf(e.Changed, editEffectChanged) |
		flagIf(e.Before.Exists, editEffectExisted) |
		flagIf(e.Quota.ResetAt != 0, editEffectHasQuota) |
		flagIf(e.QuotaExceeded, editEffectQuotaExceeded)
	b = append(b, byte(e.Outcome))
	b = binary.AppendUvarint(b, flags)
	b = appendVarints(b, e.Value, e.Before.Value, e.Before.ExpireAt)
	if flags&editEffectHasQuota != 0 {
		b = appendQuotaStatus(b, e.Quota)
	}
	return b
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
	e.QuotaExceeded = flags&editEffectQuotaExceeded != 0
	if flags&editEffectHasQuota != 0 {
		e.Quota = decodeQuotaStatus(&d)
	}
	return e, d.Finish()
}
