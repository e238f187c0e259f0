package codec

import (
	"fmt"
	"math"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wire"
)

// Stream tracks the delivery of outbox records in both directions between a shard and one remote
// shard. Each record carries a position of the sending shard.
//
// Invariant: Trimmed <= the remote shard's cursor <= Last.
type Stream struct {
	Remote uint32

	// These fields track the records that this shard sends to the remote shard.
	Trimmed     graph.Position // rows up to this position are acknowledged and may be deleted
	Spilled     graph.Position // rows up to this position are stored separately, later ones in shared rows; see Trim
	Last        graph.Position // position of the last record, but at least Reach
	Reach       graph.Position // position that the remote shard must acknowledge even if no record is there
	Predecessor Predecessor

	// These fields track the records that this shard receives from the remote shard.
	HasCursor bool           // the cursor was set by a delivery or inherited in a split
	Cursor    graph.Position // all records up to this position are applied
}

// Predecessor keeps outbox records in order when the sending shard is split. A receiver rejects
// records from the new shard until it has applied those from the parent (Shard) up to position
// Base. The zero value imposes no such condition.
type Predecessor struct {
	Shard uint32
	Base  graph.Position
}

// StreamsPerRow is the number of streams that are stored together in one row. Their remote shards have
// consecutive shard IDs. A busy shard changes nearly all of its streams between two writes to the
// store, so one row per stream would be costly.
const StreamsPerRow = 16

const streamVersion = 4

// EncodeStreams encodes a row of streams. It omits unused streams. Replicas may differ in which
// unused streams they have in memory, but they must write identical rows.
//
//	row    = version [1] | repeated stream
//	stream = remote | trimmed | spilled | last | reach | predecessor shard | predecessor base | cursor
//
// The cursor is stored plus one, or as zero if HasCursor is false.
func EncodeStreams(streams ...*Stream) []byte {
	b := append(make([]byte, 0, 1+20*len(streams)), streamVersion)
	for _, s := range streams {
		cursor := graph.Position(0)
		if s.HasCursor {
			cursor = s.Cursor + 1
		} else if s.Last == 0 {
			continue
		}
		b = appendUvarints(b, uint64(s.Remote), uint64(s.Trimmed), uint64(s.Spilled), uint64(s.Last), uint64(s.Reach),
			uint64(s.Predecessor.Shard), uint64(s.Predecessor.Base), uint64(cursor))
	}
	return b
}

// DecodeStreams adds the streams of a row to dst, keyed by remote shard.
func DecodeStreams(dst map[uint32]*Stream, row []byte) error {
	d := rowDecoder("stream", streamVersion, row)
	for len(d.Rest) > 0 {
		s := &Stream{
			Remote:  d.Uint32(),
			Trimmed: graph.Position(d.Uvarint()),
			Spilled: graph.Position(d.Uvarint()),
			Last:    graph.Position(d.Uvarint()),
			Reach:   graph.Position(d.Uvarint()),
		}
		s.Predecessor = Predecessor{d.Uint32(), graph.Position(d.Uvarint())}
		if cursor := d.Uvarint(); cursor > 0 {
			s.HasCursor, s.Cursor = true, graph.Position(cursor-1)
		}

		if s.Last > 0 && s.Remote >= graph.MaxShards {
			d.Failf("stream row has the invalid destination shard %d", s.Remote)
		}
		dst[s.Remote] = s
	}

	return d.Err
}

// ReadStreams returns the state of outbox delivery between shard id and each remote shard, keyed by
// the remote shard's ID.
func ReadStreams(r kv.Reader, id uint32) (map[uint32]*Stream, error) {
	all := map[uint32]*Stream{}
	span := kv.PrefixSpan(AppendLocalKey(nil, id, LocalStreams))
	if err := kv.ForEach(r, span, func(_, row []byte) error { return DecodeStreams(all, row) }); err != nil {
		return nil, fmt.Errorf("reading the outbox streams: %w", err)
	}
	return all, nil
}

// A Delivery carries outbox rows from one shard to another. The rows continue from position
// After, which lets the receiver detect a gap. A CmdDeliver holds one or more deliveries, which are
// accepted or rejected independently. Its result is a []DeliverResult in the same order.
type Delivery struct {
	From          uint32
	After         graph.Position
	UpTo          graph.Position // if not 0, the stream has no other records up to this position
	Predecessor   Predecessor
	SchemaVersion uint64 // minimum schema version needed to apply the rows
	FeatureLevel  uint32 // the sender's level, to which the receiver raises its own
	Gaps          uint64 // the recovery gaps that the sender has skipped so far; see RecoveryGap
	Rows          [][]byte
}

// Encode returns a CmdDeliver that holds only v.
func (v *Delivery) Encode() []byte { return v.AppendTo([]byte{CmdDeliver}) }

// AppendTo appends v to a CmdDeliver.
func (v *Delivery) AppendTo(cmd []byte) []byte {
	cmd = appendUvarints(cmd, uint64(v.FeatureLevel),
		v.SchemaVersion, uint64(v.From), uint64(v.After), uint64(v.UpTo), uint64(v.Predecessor.Shard),
		uint64(v.Predecessor.Base), v.Gaps, uint64(len(v.Rows)))
	for _, r := range v.Rows {
		cmd = wire.AppendBytes(cmd, r)
	}
	return cmd
}

// ForEachDelivery calls fn with each delivery in the body of a CmdDeliver, and stops at the first
// error. The delivery is valid only during the call.
func ForEachDelivery(b []byte, fn func(*Delivery) error) error {
	var buf struct { // allocates both fields at once
		Delivery
		rows [1][]byte
	}

	d := wire.Decoder{Rest: b}
	v := &buf.Delivery
	for v.Rows = buf.rows[:0]; ; v.Rows = v.Rows[:0] {
		v.FeatureLevel = d.Uint32()
		v.SchemaVersion = d.Uvarint()
		v.From = d.Uint32()
		v.After = graph.Position(d.Uvarint())
		v.UpTo = graph.Position(d.Uvarint())
		v.Predecessor = Predecessor{d.Uint32(), graph.Position(d.Uvarint())}
		v.Gaps = d.Uvarint()
		for n := d.Count(); n > 0 && d.Err == nil; n-- {
			v.Rows = append(v.Rows, d.Bytes())
		}
		if d.Err != nil {
			return d.Err
		}

		if err := fn(v); err != nil {
			return err
		}
		if len(d.Rest) == 0 {
			return nil
		}
	}
}

// DeliveryVersion returns the lowest schema version that a delivery in the body of a CmdDeliver needs.
func DeliveryVersion(b []byte) (uint64, error) {
	version := uint64(math.MaxUint64)
	err := ForEachDelivery(b, func(v *Delivery) error {
		version = min(version, v.SchemaVersion)
		return nil
	})
	return version, err
}

// EncodeStreamEnd returns a command that reads the position of the last outbox record
// addressed to the shard that owns slot. The command goes through the Raft log, so its result
// covers all previously acknowledged writes.
func EncodeStreamEnd(slot graph.Slot) []byte { return encode(CmdStreamEnd, slot) }

// Skip is the command that advances a receiving shard past records that cannot be resent: the
// receiver lost them while recovering from quorum loss, and the sender has already deleted them.
// Without it, the receiver would reject all later deliveries because of the gap. A repair makes up for
// the skipped records.
type Skip struct {
	From       uint32
	Cursor, To graph.Position
}

// Encode returns the command encoded for the Raft log.
func (s Skip) Encode() []byte { return encode(CmdSkip, s) }
