// Package timeline tells apart different changes that have the same position.
//
// A shard that starts from an old copy of its disks assigns the positions of its lost changes again. Neither the
// cluster ID, the epoch nor the Raft term shows that. Each term of a shard therefore starts a timeline, whose ID
// depends on the time of the election. The name comes from PostgreSQL, which starts a timeline at each recovery.
//
// A restart always leads to an election. Thus, if two logs have the same timeline at a position, they have the same
// changes up to that position. A reader stores the timeline with its position, and compares it when it resumes.
package timeline

import (
	"encoding/base64"
	"encoding/binary"
	"hash/crc32"
)

// An ID identifies a timeline.
type ID uint32

// Unknown is the timeline of a position that precedes a History.
const Unknown ID = 0

// NewID returns the ID of the timeline that starts in a Raft term, at a log time in Unix microseconds.
func NewID(term uint64, now int64) ID {
	b := binary.BigEndian.AppendUint64(nil, term)
	b = binary.BigEndian.AppendUint64(b, uint64(now))
	return max(ID(crc32.ChecksumIEEE(b)), 1)
}

// Conflicts reports whether both timelines are known and differ.
func (id ID) Conflicts(other ID) bool { return id != other && id != Unknown && other != Unknown }

// A History lists the recent timelines of a shard in order. A timeline has the positions after its base, up to and
// including the next base. The last timeline has no end. The value is its own encoding, with big-endian integers:
//
//	n × ( base [8] | ID [4] )
//
// The methods accept any value, so a History from a file or a peer needs no validation.
type History string

const (
	baseSize   = 8
	recordSize = baseSize + 4
	// minTimelines is how many timelines Trim keeps at least. They let a reader tell lost changes from trimmed ones.
	minTimelines = 32
)

func (h History) count() int { return len(h) / recordSize }

func (h History) base(i int) uint64 {
	return binary.BigEndian.Uint64([]byte(h[i*recordSize:][:baseSize]))
}

// find returns the index of the timeline that has a position, or -1. Most positions are in the last one.
func (h History) find(position uint64) int {
	i := h.count() - 1
	for i >= 0 && h.base(i) >= position {
		i--
	}
	return i
}

// At returns the timeline of a position.
func (h History) At(position uint64) ID {
	i := h.find(position)
	if i < 0 {
		return Unknown
	}
	return ID(binary.BigEndian.Uint32([]byte(h[i*recordSize+baseSize : (i+1)*recordSize])))
}

// Start returns h with a new timeline for the positions after base. That replaces a timeline without positions, so the
// elections of an idle shard take no space.
func (h History) Start(id ID, base uint64) History {
	b := []byte(h[:(h.find(base)+1)*recordSize])
	b = binary.BigEndian.AppendUint64(b, base)
	return History(binary.BigEndian.AppendUint32(b, uint32(id)))
}

// From returns the timelines of a position and of all later ones.
func (h History) From(position uint64) History { return h[max(h.find(position), 0)*recordSize:] }

// Trim is like From, but also keeps some earlier timelines.
func (h History) Trim(position uint64) History {
	first := min(h.find(position), h.count()-minTimelines)
	return h[max(first, 0)*recordSize:]
}

// MarshalText implements encoding.TextMarshaler with base64.
func (h History) MarshalText() ([]byte, error) {
	return base64.StdEncoding.AppendEncode(nil, []byte(h)), nil
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (h *History) UnmarshalText(text []byte) error {
	b, err := base64.StdEncoding.AppendDecode(nil, text)
	*h = History(b)
	return err
}
