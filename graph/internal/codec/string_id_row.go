package codec

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
)

// StringIDErasureLevel is the feature level from which string IDs are retired and erased.
const StringIDErasureLevel = 2

// A StringIDRow is the value of a dictionary row, or "" if there is none. Package dictionary describes its states.
//
//	in use   string ID
//	retired  0xFF | time of the retirement [8] | string ID
//	erased   0xFE | start of the SHA-256 of the string ID [16]
//
// A string ID is valid UTF-8, in which neither of the two tags can occur.
type StringIDRow string

const (
	retiredTag        = 0xFF
	retiredHeaderSize = 1 + 8
	erasedTag         = 0xFE
	erasedSize        = 1 + 16
)

// RetiredStringID returns the row of a string ID that was retired at the given time, in Unix microseconds.
func RetiredStringID(text string, at int64) StringIDRow {
	return StringIDRow(append(binary.BigEndian.AppendUint64([]byte{retiredTag}, uint64(at)), text...))
}

// ErasedStringID returns the row that replaces a string ID.
func ErasedStringID(text string) StringIDRow {
	sum := sha256.Sum256([]byte(text))
	return StringIDRow(append([]byte{erasedTag}, sum[:erasedSize-1]...))
}

// IsRetired reports whether the string ID awaits its erasure.
func (r StringIDRow) IsRetired() bool { return len(r) > retiredHeaderSize && r[0] == retiredTag }

// IsErased reports whether only a hash remains of the string ID.
func (r StringIDRow) IsErased() bool { return len(r) == erasedSize && r[0] == erasedTag }

// IsInUse reports whether the row has a string ID that is not retired.
func (r StringIDRow) IsInUse() bool { return r != "" && !r.IsRetired() && !r.IsErased() }

// RetiredAt returns the time of the retirement in Unix microseconds, or 0 if the string ID is not retired.
func (r StringIDRow) RetiredAt() int64 {
	if !r.IsRetired() {
		return 0
	}
	return int64(binary.BigEndian.Uint64([]byte(r[1:retiredHeaderSize])))
}

// Text returns the string ID, or "" if there is none or it has been erased.
func (r StringIDRow) Text() string {
	switch {
	case r.IsRetired():
		return string(r[retiredHeaderSize:])
	case r.IsErased():
		return ""
	}
	return string(r)
}

// ReadStringIDRow returns the dictionary row of a vertex.
func ReadStringIDRow(r kv.Reader, v graph.Vertex) (StringIDRow, error) {
	row, err := r.Get(nil, StringIDKey(v))
	if errors.Is(err, kv.ErrNotFound) {
		return "", nil
	}
	return StringIDRow(row), err
}

// FindStringID is like id.Probe, but also finds a string ID that has been erased. It returns the row of the vertex, or
// "" if id has none yet.
func FindStringID(
	id graph.StringID, read func(graph.Vertex) (StringIDRow, error),
) (v graph.Vertex, row StringIDRow, _ error) {
	v, found, err := id.Probe(func(candidate graph.Vertex) (_ string, err error) {
		row, err = read(candidate)
		switch {
		case !row.IsErased():
			return row.Text(), err
		case row == ErasedStringID(id.Text):
			return id.Text, err
		}
		return string(row), err // The candidate is taken, and this equals no string ID.
	})
	if !found {
		row = ""
	}
	return v, row, err
}

// A StringIDSweep is the command that moves string IDs toward their erasure, or back into use. The leader has chosen
// them from an earlier state, so a shard skips each one whose row is no longer in the expected state.
type StringIDSweep struct {
	Retire []graph.Vertex // must not be erased
	Revive []graph.Vertex // must be retired
	Erase  []graph.Vertex // must have been retired no later than RetiredBy
	// RetiredBy is a time in Unix microseconds.
	RetiredBy int64
}

// Len returns the number of vertices in s.
func (s StringIDSweep) Len() int { return len(s.Retire) + len(s.Revive) + len(s.Erase) }

// Encode returns s encoded for the Raft log.
func (s StringIDSweep) Encode() []byte { return encode(CmdSweepIDs, s) }
