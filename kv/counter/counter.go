package counter

import (
	"fmt"

	"github.com/lianadb/liana/kv/expiry"
)

// Limits on rows.
const (
	// MaxFields is the maximum number of counters in a row. A vertex's metrics share one row, so it
	// also limits the metrics per vertex type.
	MaxFields = 64
	// MaxRowKey is the maximum length of a row key in bytes. It leaves room for a client-chosen
	// counter name of 512 bytes plus the bytes that the caller's key encoding adds.
	MaxRowKey = 1024
)

// Never is a time later than all others.
const Never = expiry.Never

// Ref identifies a counter by its storage location.
type Ref struct {
	Slot  uint16
	Row   []byte // row key; State does not retain it
	Field uint16 // index in the row, below MaxFields; 0 for a free-form key
}

func (r Ref) String() string { return fmt.Sprintf("counter %x field %d", r.Row, r.Field) }

// Bounds are inclusive limits on a counter's value. The zero value allows any value.
type Bounds struct {
	Min, Max       int64
	HasMin, HasMax bool
}

// BoundsOf returns the bounds with the given limits, each of which may be nil.
func BoundsOf(lowest, highest *int64) (b Bounds) {
	if lowest != nil {
		b.Min = *lowest
		b.HasMin = true
	}
	if highest != nil {
		b.Max = *highest
		b.HasMax = true
	}
	return b
}

// Contains reports whether v is within b.
func (b Bounds) Contains(v int64) bool {
	return !(b.HasMin && v < b.Min) && !(b.HasMax && v > b.Max)
}

// Intersect returns the bounds that satisfy both b and c.
func (b Bounds) Intersect(c Bounds) Bounds {
	if c.HasMin && (!b.HasMin || c.Min > b.Min) {
		b.Min = c.Min
		b.HasMin = true
	}
	if c.HasMax && (!b.HasMax || c.Max < b.Max) {
		b.Max = c.Max
		b.HasMax = true
	}
	return b
}

// including returns the narrowest bounds that contain both b and v.
func (b Bounds) including(v int64) Bounds {
	b.Min = min(b.Min, v)
	b.Max = max(b.Max, v)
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

// Outcome is the result of an Edit. Only Applied modifies the counter.
type Outcome uint8

// Outcomes are persisted to deduplicate retries, so their numeric values must not change.
const (
	Applied         Outcome = iota + 1
	Capped                  // the new value would be out of bounds
	Overflow                // the new value would overflow int64
	ExpiryInPast            // ExpireAt is not in the future
	ConditionFailed         // a condition of an Edit was not met
)

// Counter is the state of one counter.
type Counter struct {
	Value    int64
	Exists   bool
	ExpireAt int64 // log time in microseconds; 0 means no expiry
}
