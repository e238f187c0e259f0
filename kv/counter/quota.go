package counter

import (
	"encoding/binary"

	"github.com/lianadb/liana/kv/wire"
)

// Limits on the fields of a Quota.
const (
	MaxQuotaName          = 320 // bytes; enough for a string vertex ID and a prefix
	MaxQuotaPeriodSeconds = 366 * 24 * 60 * 60
	MaxUTCOffsetSeconds   = 18 * 60 * 60
)

const microsPerSecond = 1_000_000

// Quota limits the total cost of writes per period. Usage is keyed by Name, PeriodSeconds and the owner
// passed to State.Consume. Changing the limit or the time zone therefore does not reset the usage.
type Quota struct {
	Name          string
	Limit         int64
	PeriodSeconds int64
	// UTCOffsetSeconds selects the time zone for period boundaries, in seconds east of UTC. Periods
	// are counted from midnight on January 1, 1970 in that zone.
	UTCOffsetSeconds int64
}

// Append appends the length-prefixed name, followed by the other fields as signed varints.
func (q *Quota) Append(b []byte) []byte {
	b = binary.AppendVarint(wire.AppendBytes(b, q.Name), q.Limit)
	return binary.AppendVarint(binary.AppendVarint(b, q.PeriodSeconds), q.UTCOffsetSeconds)
}

// DecodeQuota is the inverse of Quota.Append.
func DecodeQuota(d *wire.Decoder) *Quota {
	q := &Quota{Name: string(d.Bytes()), Limit: d.Varint(), PeriodSeconds: d.Varint(), UTCOffsetSeconds: d.Varint()}
	if len(q.Name) > MaxQuotaName || q.Limit < 1 || q.PeriodSeconds < 1 || q.PeriodSeconds > MaxQuotaPeriodSeconds {
		d.Failf("invalid quota %+v", *q)
	}
	return q
}

// periodEnd returns the end of the period that contains now. Both times are in microseconds.
func (q *Quota) periodEnd(now int64) int64 {
	period := q.PeriodSeconds * microsPerSecond
	local := now + q.UTCOffsetSeconds*microsPerSecond
	return now + period - (local%period+period)%period
}

// Consume adds cost, which must be positive, to owner's usage of quota q and returns 0. If that
// would exceed the limit, it adds nothing and returns the time at which the quota resets, in Unix
// microseconds. owner is only a key for the usage and need not refer to an existing counter.
func (s *State) Consume(owner Ref, q *Quota, cost int64, clk Clock) (resetAt int64, err error) {
	if err := s.prepareWrite(owner, clk); err != nil {
		return 0, err
	}
	return s.consume(owner, q, cost, clk.Now)
}

func (s *State) consume(owner Ref, q *Quota, cost, now int64) (resetAt int64, err error) {
	key := binary.BigEndian.AppendUint32(s.quotaPrefix(owner), uint32(q.PeriodSeconds))
	ref := Ref{Slot: owner.Slot, Row: append(key, q.Name...)}
	row, err := s.loadLive(ref, now)
	if err != nil {
		return 0, err
	}
	usage := row.get(0)
	if !usage.Exists {
		usage.ExpireAt = q.periodEnd(now)
	}
	if cost > q.Limit-usage.Value {
		return usage.ExpireAt, nil
	}
	s.put(row, ref, usage.Value+cost, usage.ExpireAt)
	return 0, nil
}

// quotaPrefix returns the key prefix of the rows that hold an owner's quota usage.
func (s *State) quotaPrefix(owner Ref) []byte {
	key := append(s.keys.appendPrefix(make([]byte, 0, 64), owner.Slot, kindQuota), byte(owner.Field))
	return wire.AppendBytes(key, owner.Row)
}

// DeleteQuotas deletes an owner's usage of all quotas.
func (s *State) DeleteQuotas(owner Ref) error {
	if err := s.checkRef(owner); err != nil {
		return err
	}
	keys, err := s.rows.keysWithPrefix(s.quotaPrefix(owner))
	if err != nil {
		return err
	}
	for _, key := range keys {
		ref := Ref{Slot: owner.Slot, Row: []byte(key)}
		row, err := s.rows.load(ref.Row)
		if err != nil {
			return err
		}
		s.remove(row, ref)
	}
	return nil
}
