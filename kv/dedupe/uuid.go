package dedupe

import (
	"encoding/binary"
	"uuid"
)

// uuidV7Time returns the Unix timestamp of a version 7 UUID (RFC 9562). It accepts only the
// 36-character form with dashes. Without the dashes, one in 64 random hex IDs would have the right
// version and variant bits by chance and be mistaken for such a UUID.
func uuidV7Time(id string) (micros int64, ok bool) {
	if len(id) != 36 || id[14] != '7' {
		return 0, false
	}

	parsed, err := uuid.Parse(id)
	if err != nil {
		return 0, false
	}
	millis, variant := binary.BigEndian.Uint64(parsed[:])>>16, parsed[8]>>6
	return int64(millis) * 1000, variant == 0b10
}
