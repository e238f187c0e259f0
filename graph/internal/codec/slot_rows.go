package codec

import (
	"bytes"
	"encoding/binary"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/dedupe"
	"github.com/lianadb/liana/kv/expiry"
)

// These are the kinds of rows that each slot has under the reserved type TypeDedupe. The kind is the
// byte that follows the type.
const (
	slotEdgeExpiry    = 0 // see EdgeExpiry
	slotCounterExpiry = 1 // see package counter
	slotRequestExpiry = 2 // see package dedupe
	slotRequest       = 3 // see package dedupe
	slotQuota         = 4 // see QuotaRefs
	slotTombstone     = 5 // see TombstoneRef
	slotReceipt       = 6 // see ReceiptRef
	slotFanOut        = 7 // see FanOutKey.RowKey
	slotPeriod        = 8 // see PeriodRow
	slotDeletion      = 9 // see DeletionRow
)

// kindPrefixSize is the length of such a key up to and including the kind.
const kindPrefixSize = 2 + 2 + 1

// AppendSlotRowPrefix appends the key prefix of a slot's expiry queues, request IDs, quotas, tombstones,
// receipts, fan-outs, periods and deletions.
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
		Expiry:       expiryKeys(own, slotRequestExpiry),
		RecordPrefix: slotRowPrefix(slotRequest),
		WriterPrefix: AppendLocalKey(nil, own.Shard, LocalWriters),
		// The shards divide one budget, so that a node with many shards needs little more memory.
		WriterBytes: max(16<<20/graph.NumSlots*(int(own.Last-own.First)+1), 1<<20),
	}
}
