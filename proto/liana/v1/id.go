package lianav1

import (
	"encoding/binary"
	"math"
	"math/bits"
	"slices"
	"strconv"
	"strings"
)

// FormatID returns an integer vertex ID in the form that Vertex.Id uses.
func FormatID(id uint64) string { return strconv.FormatUint(id, 10) }

// FormatIDs applies FormatID to each element of ids. The results share their memory.
func FormatIDs(ids []uint64) []string {
	texts := make([]string, len(ids))
	var all strings.Builder
	if len(ids) > 0 {
		all.Grow(len(ids) * (bits.Len64(slices.Max(ids))/3 + 1)) // A digit holds more than three bits.
	}
	for i, id := range ids {
		var buf [20]byte
		start := all.Len()
		all.Write(strconv.AppendUint(buf[:0], id, 10))
		texts[i] = all.String()[start:]
	}
	return texts
}

// IntID is the inverse of FormatID. If id is not a decimal integer, it returns math.MaxUint64, which
// is not a valid vertex ID.
func IntID(id string) uint64 {
	if id == "" {
		return math.MaxUint64
	}

	// These loops are faster than strconv.ParseUint, which also allocates an error for every string ID.
	var n uint64
	start := 0
	for ; start < 16 && start+8 <= len(id); start += 8 {
		digits, ok := parseEightDigits(id[start:])
		if !ok {
			return math.MaxUint64
		}
		n = n*1e8 + digits
	}

	for i := start; i < len(id); i++ {
		digit := uint64(id[i] - '0')
		overflows := i >= 19 && n > (math.MaxUint64-digit)/10 // Any 19 digits fit.
		if digit > 9 || overflows {
			return math.MaxUint64
		}
		n = n*10 + digit
	}
	return n
}

// parseEightDigits returns the number in the first eight bytes of s, which it handles as one word.
func parseEightDigits(s string) (n uint64, ok bool) {
	const eachByte = 0x0101010101010101
	n = binary.LittleEndian.Uint64([]byte(s[:8])) ^ '0'*eachByte

	// A byte is at most 9 if its high half is zero, and stays so when 6 is added.
	ok = (n|(n+6*eachByte))&(0xf0*eachByte) == 0

	// Each step joins neighbors into a number of twice as many digits. The first digit is in the lowest byte.
	n = (n*10 + n>>8) & 0x00ff00ff00ff00ff
	n = (n*100 + n>>16) & 0x0000ffff0000ffff
	return (n*10000 + n>>32) & 0xffffffff, ok
}
