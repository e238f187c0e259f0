package codec

import (
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/wire"
)

// SlotQuotaPrefix returns the key prefix of all quota usage in a slot.
func SlotQuotaPrefix(slot uint16) []byte {
	return append(AppendSlotRowPrefix(make([]byte, 0, 64), slot), slotQuota)
}

// QuotaPrefix returns the key prefix of an owner's quota usage.
func QuotaPrefix(owner counter.Ref) []byte {
	return wire.AppendBytes(append(SlotQuotaPrefix(owner.Slot), byte(owner.Field)), owner.Row)
}

// These values select one of the two rows of a quota.
const (
	quotaUsage     = 0
	quotaPeriodEnd = 1
)

// QuotaRefs returns the counters that hold the usage of an owner's quota, and the end of its latest period.
//
//	slot [2] | TypeDedupe [2] | slotQuota [1] | owner's field [1] | "owner's row" | "name" | row [1]
func QuotaRefs(owner counter.Ref, name string) (usage, periodEnd counter.Ref) {
	key := wire.AppendBytes(QuotaPrefix(owner), name)
	periodEnd = counter.Ref{Slot: owner.Slot, Row: append(slices.Clip(key), quotaPeriodEnd)}
	usage = counter.Ref{Slot: owner.Slot, Row: append(key, quotaUsage)}
	return usage, periodEnd
}

// appendQuota appends: "name" | ±limit | ±period | ±UTC offset | "time zone".
//
// The time zone is present only if the period is negated, which a release without time zones refuses. A schema has
// zones only from feature level 2.
func appendQuota(b []byte, q *graph.Quota) []byte {
	b = wire.AppendBytes(b, q.Name)
	if q.TimeZone == "" {
		return appendVarints(b, q.Limit, q.PeriodSeconds, q.UTCOffsetSeconds)
	}
	return wire.AppendBytes(appendVarints(b, q.Limit, -q.PeriodSeconds, q.UTCOffsetSeconds), q.TimeZone)
}

func decodeQuota(d *wire.Decoder) *graph.Quota {
	q := &graph.Quota{
		Name:             string(d.Bytes()),
		Limit:            d.Varint(),
		PeriodSeconds:    d.Varint(),
		UTCOffsetSeconds: d.Varint(),
	}
	if q.PeriodSeconds < 0 {
		q.PeriodSeconds = -q.PeriodSeconds
		q.TimeZone = string(d.Bytes())
	}

	if len(q.Name) > graph.MaxQuotaName || q.Limit < 1 || q.PeriodSeconds < 1 ||
		q.PeriodSeconds > graph.MaxQuotaPeriodSeconds {
		d.Failf("invalid quota %+v", *q)
	}
	return q
}

// appendQuotaStatus appends: ±remaining | ±reset time.
func appendQuotaStatus(b []byte, s graph.QuotaStatus) []byte {
	return appendVarints(b, s.Remaining, s.ResetAt)
}

func decodeQuotaStatus(d *wire.Decoder) graph.QuotaStatus {
	return graph.QuotaStatus{Remaining: d.Varint(), ResetAt: d.Varint()}
}
