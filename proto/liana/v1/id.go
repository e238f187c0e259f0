package lianav1

import (
	"math"
	"strconv"
	"strings"
)

// FormatID returns an integer vertex ID in the form that Vertex.Id uses.
func FormatID(id uint64) string { return strconv.FormatUint(id, 10) }

// FormatIDs applies FormatID to each element of ids. The results share their memory.
func FormatIDs(ids []uint64) []string {
	texts := make([]string, len(ids))
	var all strings.Builder
	all.Grow(10 * len(ids))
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

	// This loop is faster than strconv.ParseUint, which also allocates an error for every string ID.
	var n uint64
	for i, c := range []byte(id) {
		digit := uint64(c - '0')
		overflows := i >= 19 && n > (math.MaxUint64-digit)/10 // Any 19 digits fit.
		if digit > 9 || overflows {
			return math.MaxUint64
		}
		n = n*10 + digit
	}
	return n
}
