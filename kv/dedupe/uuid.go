package dedupe

import "strconv"

// uuidV7Time returns the Unix timestamp of a version 7 UUID (RFC 9562). It accepts only the
// 36-character form with dashes. Without the dashes, one in 64 random hex IDs would have the right
// version and variant bits by chance and be mistaken for such a UUID.
func uuidV7Time(id string) (micros int64, ok bool) {
	if len(id) != 36 || id[8] != '-' || id[13] != '-' || id[18] != '-' || id[23] != '-' || id[14] != '7' {
		return 0, false
	}
	var groups [5]uint64
	for i, text := range [...]string{id[:8], id[9:13], id[14:18], id[19:23], id[24:]} {
		var err error
		if groups[i], err = strconv.ParseUint(text, 16, 64); err != nil {
			return 0, false
		}
	}
	variant := groups[3] >> 14
	return int64(groups[0]<<16|groups[1]) * 1000, variant == 0b10
}
