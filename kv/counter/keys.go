package counter

// Kinds of a slot's rows, the byte after its prefix. They are stored.
const (
	kindExpiry       = 1
	kindDedupeExpiry = 2
	kindDedupe       = 3
	kindDedupeCount  = 4
)

// keySpace makes the keys of the rows of slots [first, end).
type keySpace struct {
	prefix     func(dst []byte, slot uint16) []byte
	first, end uint16
}

func (k keySpace) slots() int { return int(k.end) - int(k.first) }

func (k keySpace) owns(slot uint16) bool { return slot >= k.first && slot < k.end }

func (k keySpace) appendPrefix(dst []byte, slot uint16, kind byte) []byte {
	return append(k.prefix(dst, slot), kind)
}

// IsDedupeKey reports whether a row of a slot is of the memory of request ids. tail is what
// follows the slot's prefix in its key.
func IsDedupeKey(suffix []byte) bool { return len(suffix) > 0 && suffix[0] != kindExpiry }
