package counter

// These constants identify the kinds of bookkeeping rows that each slot has. The kind is stored in
// the key, in the byte after the slot prefix.
const (
	kindExpiry       = 1
	kindDedupeExpiry = 2
	kindDedupe       = 3
	kindQuota        = 4
)

// keySpace builds the keys of the per-slot rows for slots [first, end).
type keySpace struct {
	prefix     func(dst []byte, slot uint16) []byte
	first, end uint16
}

func (k keySpace) slots() int { return int(k.end) - int(k.first) }

func (k keySpace) owns(slot uint16) bool { return slot >= k.first && slot < k.end }

func (k keySpace) appendPrefix(dst []byte, slot uint16, kind byte) []byte {
	return append(k.prefix(dst, slot), kind)
}

// IsDedupeKey reports whether a per-slot row holds deduplication state. suffix is the part of the
// key after Config.Prefix.
func IsDedupeKey(suffix []byte) bool {
	return len(suffix) > 0 && suffix[0] != kindExpiry && suffix[0] != kindQuota
}
