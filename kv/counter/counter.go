package counter

import (
	"encoding/binary"
	"fmt"
	"math"
)

// Limits on rows and requests.
const (
	// MaxFields is the maximum number of counters in a row. A vertex's metrics share one row, so it
	// also limits the metrics per vertex type.
	MaxFields = 64
	// MaxRowKey is the maximum length of a row key in bytes. It leaves room for a client-chosen
	// counter name of 512 bytes plus the bytes that the caller's key encoding adds.
	MaxRowKey = 1024
	// MaxRequestID is the maximum length of a request ID in bytes.
	MaxRequestID = 64
)

// Never is a time later than all others.
const Never = math.MaxInt64

// Ref identifies a counter by its storage location.
type Ref struct {
	Slot  uint16
	Row   []byte // row key; State does not retain it
	Field uint16 // index in the row, below MaxFields; 0 for a free-form key
}

func (r Ref) String() string { return fmt.Sprintf("counter %x field %d", r.Row, r.Field) }

// Clock is the time at which a command is applied, in microseconds. Both fields come from the Raft
// log and never decrease.
type Clock struct {
	Now     int64 // leader-assigned time since the Unix epoch ("log time"); used for counter expiry
	Elapsed int64 // used for the dedupe window; never advances faster than real time
}

// Bounds are inclusive limits on a counter's value. The zero value allows any value.
type Bounds struct {
	Min, Max       int64
	HasMin, HasMax bool
}

// Contains reports whether v is within b.
func (b Bounds) Contains(v int64) bool {
	return !(b.HasMin && v < b.Min) && !(b.HasMax && v > b.Max)
}

// Intersect returns the bounds that satisfy both b and c.
func (b Bounds) Intersect(c Bounds) Bounds {
	if c.HasMin && (!b.HasMin || c.Min > b.Min) {
		b.Min, b.HasMin = c.Min, true
	}
	if c.HasMax && (!b.HasMax || c.Max < b.Max) {
		b.Max, b.HasMax = c.Max, true
	}
	return b
}

// add returns value + delta. If the addition is rejected, it returns the unchanged value and the reason. An
// int64 overflow is reported as Capped if b has a bound in the direction of the overflow.
func (b Bounds) add(value, delta int64) (int64, Outcome) {
	sum := value + delta
	switch {
	case delta > 0 && sum < value:
		if b.HasMax {
			return value, Capped
		}
		return value, Overflow
	case delta < 0 && sum > value:
		if b.HasMin {
			return value, Capped
		}
		return value, Overflow
	case !b.Contains(sum):
		return value, Capped
	}
	return sum, Applied
}

// Increment adds Delta to a counter. An absent counter starts at 0.
type Increment struct {
	Ref
	Delta int64
	// Caps holds the request's limits on the counter value, and Schema holds the limits from the
	// metric's definition. Both are enforced. Schema is ignored when a retry is compared with the
	// original request, so the retry still matches after a schema change.
	Caps, Schema Bounds
	// ExpireAt, if nonzero, sets the counter's expiry time in Unix microseconds, unless the counter
	// already has one. A time at or before Clock.Now is rejected with ExpiryInPast.
	ExpireAt int64
	// RequestID, if non-empty, deduplicates retries within Config.Window. It has at most
	// MaxRequestID bytes. Ordinal is the index of the increment within the request.
	RequestID string
	Ordinal   uint32
	// Quota, if non-nil, has Delta added to its usage when the increment is applied. Delta must be
	// positive if Quota is set.
	Quota *Quota
}

// appendArgs appends to buf the fields that must match for a request to count as a retry of this increment.
func (in *Increment) appendArgs(buf []byte) []byte {
	buf = binary.BigEndian.AppendUint16(buf, in.Field)
	for _, v := range [...]int64{in.Delta, in.ExpireAt, in.Caps.Min, in.Caps.Max} {
		buf = binary.BigEndian.AppendUint64(buf, uint64(v))
	}
	buf = append(buf, boolByte(in.Caps.HasMin), boolByte(in.Caps.HasMax)|boolByte(in.Quota != nil)<<1)
	if in.Quota != nil {
		buf = in.Quota.Append(buf)
	}
	return append(buf, in.Row...)
}

func boolByte(b bool) byte {
	if b {
		return 1
	}
	return 0
}

// Assignment sets a counter and its expiry.
type Assignment struct {
	Ref
	Value    int64
	Schema   Bounds // the metric's bounds; a value outside them is rejected with Capped
	ExpireAt int64  // log time in microseconds; 0 means no expiry
}

// Outcome is the result of a write. Only Applied modifies the counter.
type Outcome uint8

// Outcomes are persisted to deduplicate retries, so their numeric values must not change.
const (
	Applied         Outcome = iota + 1
	Capped                  // the new value would be out of bounds
	Overflow                // the new value would overflow int64
	ExpiryInPast            // ExpireAt is not in the future
	QuotaExceeded           // the quota of the increment is used up
	IDReused                // the request ID was already used with different arguments
	IDTooOld                // the request ID is a UUIDv7 that is older than Config.Window
	ConditionFailed         // a condition of an Edit was not met
)

func (o Outcome) String() string {
	switch o {
	case Applied:
		return "applied"
	case Capped:
		return "capped"
	case Overflow:
		return "overflow"
	case ExpiryInPast:
		return "expire_at is in the past"
	case QuotaExceeded:
		return "quota exceeded"
	case IDReused:
		return "request_id was already used with different arguments"
	case IDTooOld:
		return "request_id is older than the deduplication window"
	case ConditionFailed:
		return "condition not met"
	}
	return fmt.Sprintf("outcome %d", uint8(o))
}

// isRecorded reports whether the outcome is saved and returned to retries of the request. If it is
// not, each retry executes the request again.
func (o Outcome) isRecorded() bool {
	return o == Applied || o == Capped || o == Overflow || o == QuotaExceeded
}

// Result is the result of an Increment.
type Result struct {
	// Value is the counter's value after the call. If Outcome is IDReused or IDTooOld, the counter is
	// not read and Value is 0. If Outcome is QuotaExceeded, Value is the time at which the quota
	// resets, in Unix microseconds.
	Value   int64
	Outcome Outcome
	// Repeated is set if this is the saved result of an earlier call with the same request ID. The
	// counter was not modified again.
	Repeated bool
}

// Counter is the state of one counter.
type Counter struct {
	Value    int64
	Exists   bool
	ExpireAt int64 // log time in microseconds; 0 means no expiry
}
