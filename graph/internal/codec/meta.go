package codec

import (
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/timeline"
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

// Timelines is the history of a shard's positions.
type Timelines struct {
	Term    uint64 // the Raft term of the last timeline, or 0 if that belongs to the shard's parent
	History timeline.History
}

const timelinesVersion = 1

// Encode returns the encoded row value.
func (t Timelines) Encode() []byte { return encode(timelinesVersion, t) }

// DecodeTimelines decodes a row written by Timelines.Encode.
func DecodeTimelines(row []byte) (Timelines, error) {
	return decodeRow[Timelines](timelinesVersion, row)
}
