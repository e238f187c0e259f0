package codec

import (
	"crypto/sha256"
	"encoding/binary"
	"strings"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/counter"
)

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
	slot := uint16(c.Slot())
	row := append(ReceiptPrefix(c.Vertex), byte(c.Metric))
	if c.Key != "" {
		hash := sha256.Sum256([]byte(c.Key))
		row = append(append(SlotReceiptPrefix(slot), 0xff), hash[:16]...)
	}
	return counter.Ref{Slot: slot, Row: append(row, receipt...)}
}

// periodSeparator follows the name of a period's receipt. It cannot occur in a name, which is valid UTF-8.
const periodSeparator = "\xff"

// PeriodReceipt returns the name under which a metric stores a receipt of one of its periods.
func PeriodReceipt(receipt string, p graph.Period) string {
	return string(binary.BigEndian.AppendUint32([]byte(receipt+periodSeparator), uint32(p)))
}

// SplitReceipt is the inverse of PeriodReceipt. The period is 0 for any other receipt.
func SplitReceipt(stored string) (receipt string, p graph.Period) {
	receipt, period, _ := strings.Cut(stored, periodSeparator)
	if len(period) != 4 {
		return stored, 0
	}
	return receipt, graph.Period(binary.BigEndian.Uint32([]byte(period)))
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
