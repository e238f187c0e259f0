package codec

import (
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wire"
)

// SharedOutbox is a reserved shard ID that marks the key of a shared outbox row. A shared row holds
// the records that one Raft entry sends to all other shards, so the number of rows does not grow with
// the number of shards. Its key ends with the highest position in the row.
//
//	shared row = repeated (destination shard | last position | "row of records")
const SharedOutbox = graph.MaxShards

// A SharedRow is a shared outbox row and the highest position in it.
type SharedRow struct {
	Last  graph.Position
	Value []byte
}

// An OutboxRow holds the records that one Raft entry sends to shard To.
type OutboxRow struct {
	To      uint32
	Last    graph.Position // position of the last record
	Records []byte         // see ReadRow
}

// AppendTo appends r to a shared outbox row.
func (r OutboxRow) AppendTo(shared []byte) []byte {
	return wire.AppendBytes(appendUvarints(shared, uint64(r.To), uint64(r.Last)), r.Records)
}

// ForEachOutboxRow calls fn with each destination's part of a shared outbox row. The records that
// it passes to fn point into shared.
func ForEachOutboxRow(shared []byte, fn func(OutboxRow)) error {
	d := wire.Decoder{Rest: shared}
	for len(d.Rest) > 0 {
		r := OutboxRow{d.Uint32(), graph.Position(d.Uvarint()), d.Bytes()}
		if d.Err == nil {
			fn(r)
		}
	}
	return d.Err
}

// Trim is the command that deletes acknowledged outbox records, for all destinations at once.
type Trim struct {
	// UpTo is the position up to which shared rows are deleted. If a destination has not
	// acknowledged its part of such a row, that part is first copied to a separate row for that
	// destination. This is called spilling. It ensures that one unavailable shard does not prevent
	// the deletion of the records for other shards.
	UpTo graph.Position
	// Acked holds the position that each destination has acknowledged.
	Acked []StreamPosition
}

// Encode returns the command encoded for the Raft log.
func (t Trim) Encode() []byte { return encode(CmdTrim, t) }

// Barrier is the command that tests whether a shard has delivered and deleted its outbox records up to
// Position. Its result is a DeliverResult that holds the shard's position and slot owners, and that is
// rejected if such records or rows of dropped types remain.
type Barrier struct {
	Position graph.Position
	// EdgeTime is a time in Unix microseconds. From now on, the shard assigns only later times to writes.
	EdgeTime int64
}

// Encode returns the command encoded for the Raft log.
func (b Barrier) Encode() []byte { return encode(CmdBarrier, b) }
