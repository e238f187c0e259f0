package codec

import (
	"github.com/lianadb/liana/graph"
)

// Meta is the row that every batch of a shard writes.
type Meta struct {
	Timeline    graph.Timeline
	Position    graph.Position // position of the last change
	ChangeFloor graph.Position // the change log is trimmed up to this position
	ChangeBytes uint64         // total size of all rows ever added to the change log
	EdgeTime    int64          // latest time that was assigned to a write, in Unix microseconds
	RewoundFrom int64          // latest log time from which the clock was set back, or 0
}

const metaVersion = 3

// Encode returns the encoded row value.
func (m Meta) Encode() []byte { return encode(metaVersion, m) }

// DecodeMeta decodes a row written by Meta.Encode.
func DecodeMeta(row []byte) (*Meta, error) { return decodeRow[*Meta](metaVersion, row) }

// Recoveries records how recoveries from a lost quorum have affected a shard.
type Recoveries struct {
	Count uint64 // recoveries of this shard
	// Unverified is true if any shard may have lost changes since the last clean check of the cluster.
	Unverified bool
	Incident   uint64 // increases with each event that sets Unverified
}

const recoveriesVersion = 3

// Encode returns the encoded row value.
func (r Recoveries) Encode() []byte { return encode(recoveriesVersion, r) }

// DecodeRecoveries decodes a row written by Recoveries.Encode.
func DecodeRecoveries(row []byte) (Recoveries, error) {
	return decodeRow[Recoveries](recoveriesVersion, row)
}
