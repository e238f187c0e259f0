package codec

import (
	"github.com/lianadb/liana/graph"
)

// Meta is the row that every batch of a shard writes.
type Meta struct {
	Position    graph.Position // position of the last change
	TrimmedUpTo graph.Position // the change log is trimmed up to this position
	ChangeBytes uint64         // total size of all rows ever added to the change log
	EdgeTime    int64          // latest time that was assigned to a write, in Unix microseconds
	RewoundFrom int64          // latest log time from which the clock was set back, or 0
	KeptFloor   graph.Position // the rows after this position are stored; see view.View.ChangesKept
}

const metaVersion = 5

// Encode returns the encoded row value.
func (m Meta) Encode() []byte { return encode(metaVersion, m) }

// DecodeMeta decodes a row written by Meta.Encode.
func DecodeMeta(row []byte) (*Meta, error) { return decodeRow[*Meta](metaVersion, row) }
