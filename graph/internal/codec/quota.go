package codec

import (
	"encoding/binary"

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

// QuotaKey returns the key of the counter row that holds an owner's usage of q.
//
//	slot [2] | TypeDedupe [2] | slotQuota [1] | owner's field [1] | "owner's row" | period [4] | name
func QuotaKey(owner counter.Ref, q *graph.Quota) []byte {
	return append(binary.BigEndian.AppendUint32(QuotaPrefix(owner), uint32(q.PeriodSeconds)), q.Name...)
}

// appendQuota appends: "name" | ±limit | ±period | ±UTC offset.
func appendQuota(b []byte, q *graph.Quota) []byte {
	return appendVarints(wire.AppendBytes(b, q.Name), q.Limit, q.PeriodSeconds, q.UTCOffsetSeconds)
}

func decodeQuota(d *wire.Decoder) *graph.Quota {
	q := &graph.Quota{
		Name:             string(d.Bytes()),
		Limit:            d.Varint(),
		PeriodSeconds:    d.Varint(),
		UTCOffsetSeconds: d.Varint(),
	}
	if len(q.Name) > graph.MaxQuotaName || q.Limit < 1 || q.PeriodSeconds < 1 ||
		q.PeriodSeconds > graph.MaxQuotaPeriodSeconds {
		d.Failf("invalid quota %+v", *q)
	}
	return q
}
