package codec

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/consistency"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wire"
)

// Stream tracks the delivery of outbox records in both directions between a shard and one peer
// shard. Each record carries a position, which is a change sequence number of the sending shard.
// All streams of a shard share an epoch, which restoring a backup increments.
//
// Invariant: Trimmed <= the peer's cursor <= Last.
type Stream struct {
	Peer uint32

	// These fields track the records that this shard sends to the peer.
	Trimmed     uint64 // rows up to this position are deleted
	Last        uint64 // position of the last record, but at least Reach
	Reach       uint64 // position that the peer must acknowledge even if no record is there
	Predecessor Predecessor

	// These fields track the records that this shard receives from the peer.
	HasCursor bool   // the cursor was set by a delivery or inherited in a split
	Cursor    uint64 // all records up to this position are applied
}

// Predecessor keeps outbox records in order when the sending shard is split. A receiver rejects
// records from the new shard until it has applied those from the parent (Shard) up to sequence
// number Base. The zero value imposes no such condition.
type Predecessor struct {
	Shard uint32
	Base  uint64
}

// A stream has one row per direction:
//
//	outgoing  version [1] | trimmed, reach, predecessor shard, predecessor base (uvarint)
//	incoming  version [1] | cursor (uvarint)
const streamVersion = 3

// EncodeOutgoing encodes the fields that track the records sent to the peer shard.
func (s *Stream) EncodeOutgoing() []byte {
	return encodeUvarints(streamVersion, s.Trimmed, s.Reach, uint64(s.Predecessor.Shard), s.Predecessor.Base)
}

// EncodeIncoming encodes the cursor that tracks the records received from the peer shard.
func (s *Stream) EncodeIncoming() []byte { return encodeUvarints(streamVersion, s.Cursor) }

// DecodeOutgoing decodes a row written by EncodeOutgoing. The row does not include s.Last, so the
// caller must advance s.Last to the last record stored in the outbox.
func (s *Stream) DecodeOutgoing(row []byte) error {
	d := rowDecoder("outgoing stream", streamVersion, row)
	s.Trimmed, s.Reach, s.Predecessor = d.Uvarint(), d.Uvarint(), Predecessor{d.Uint32(), d.Uvarint()}
	s.Last = max(s.Trimmed, s.Reach)
	return d.Finish()
}

// DecodeIncoming decodes a row written by EncodeIncoming.
func (s *Stream) DecodeIncoming(row []byte) error {
	d := rowDecoder("incoming stream", streamVersion, row)
	s.Cursor, s.HasCursor = d.Uvarint(), true
	return d.Finish()
}

// ReadStreams returns the state of outbox delivery between shard id and each peer shard, keyed by
// the peer's ID.
func ReadStreams(r kv.Reader, id uint32) (map[uint32]*Stream, error) {
	all := map[uint32]*Stream{}
	load := func(family byte, set func(s *Stream, row []byte) error) error {
		it, err := r.NewIter(kv.PrefixSpan(AppendLocalKey(nil, id, family)))
		if err != nil {
			return err
		}
		defer it.Close()
		for ok := it.First(); ok; ok = it.Next() {
			v, err := it.Value()
			if err != nil {
				return err
			}
			k := it.Key()
			peer := binary.BigEndian.Uint32(k[len(k)-4:])
			if all[peer] == nil {
				all[peer] = &Stream{Peer: peer}
			}
			if err := set(all[peer], v); err != nil {
				return err
			}
		}
		return it.Error()
	}
	if err := load(LocalStreamIn, (*Stream).DecodeIncoming); err != nil {
		return nil, fmt.Errorf("incoming streams: %w", err)
	}
	if err := load(LocalStreamOut, (*Stream).DecodeOutgoing); err != nil {
		return nil, fmt.Errorf("outgoing streams: %w", err)
	}
	return all, readOutboxEnds(r, id, all)
}

// readOutboxEnds advances each Stream.Last to the sequence number of the last record stored in that
// stream's outbox.
func readOutboxEnds(r kv.Reader, shard uint32, streams map[uint32]*Stream) error {
	for id, s := range streams { // any order: the streams are independent
		it, err := r.NewIter(kv.Span{Lower: OutboxKey(nil, shard, id, 0), Upper: OutboxKey(nil, shard, id+1, 0)})
		if err != nil {
			return err
		}
		if it.Last() {
			k := it.Key()
			s.Last = max(s.Last, binary.BigEndian.Uint64(k[len(k)-8:]))
		}
		err = errors.Join(it.Error(), it.Close())
		if err != nil {
			return fmt.Errorf("reading the outbox to shard %d: %w", id, err)
		}
	}
	return nil
}

// Delivery is the command that carries outbox rows from one shard to another. The rows continue
// from sequence number After, which lets the receiver detect a gap.
type Delivery struct {
	From          uint32
	Epoch         uint64
	After         uint64
	UpTo          uint64 // if not 0, the stream has no other records up to this position
	Predecessor   Predecessor
	SchemaVersion uint64 // minimum schema version needed to apply the rows
	Rows          [][]byte
}

// Encode returns the command encoded for the Raft log.
func (v *Delivery) Encode() []byte {
	n := 48
	for _, r := range v.Rows {
		n += len(r) + 4
	}
	b := appendUvarints(append(make([]byte, 0, n), CmdDeliver),
		v.SchemaVersion, uint64(v.From), v.Epoch, v.After, v.UpTo, uint64(v.Predecessor.Shard), v.Predecessor.Base)
	b = binary.AppendUvarint(b, uint64(len(v.Rows)))
	for _, r := range v.Rows {
		b = wire.AppendBytes(b, r)
	}
	return b
}

// DecodeDelivery decodes the body of a CmdDeliver.
func DecodeDelivery(b []byte) (*Delivery, error) {
	d := wire.Decoder{Rest: b}
	v := &Delivery{SchemaVersion: d.Uvarint(), From: d.Uint32(), Epoch: d.Uvarint(), After: d.Uvarint(), UpTo: d.Uvarint()}
	v.Predecessor = Predecessor{d.Uint32(), d.Uvarint()}
	v.Rows = make([][]byte, 0, min(d.Count(), 1024))
	for len(d.Rest) > 0 {
		v.Rows = append(v.Rows, d.Bytes())
	}
	return v, d.Finish()
}

// DeliveryVersion decodes only the schema version from the body of a delivery.
func DeliveryVersion(b []byte) (uint64, error) {
	d := wire.Decoder{Rest: b}
	version := d.Uvarint()
	return version, d.Err
}

// Trim is the command that deletes acknowledged outbox rows up to position Pos. To is their destination shard.
type Trim struct {
	To    uint32
	Epoch uint64
	Pos   uint64
}

// Encode returns the command encoded for the Raft log.
func (t Trim) Encode() []byte {
	return encodeUvarints(CmdTrim, uint64(t.To), t.Epoch, t.Pos)
}

// DecodeTrim decodes the body of a CmdTrim.
func DecodeTrim(b []byte) (Trim, error) {
	d := wire.Decoder{Rest: b}
	t := Trim{To: d.Uint32(), Epoch: d.Uvarint(), Pos: d.Uvarint()}
	return t, d.Finish()
}

// EncodeStreamEnd returns a command that reads the sequence number of the last outbox record
// addressed to the shard that owns slot. The command goes through the Raft log, so its result
// covers all previously acknowledged writes.
func EncodeStreamEnd(slot graph.Slot) []byte {
	return binary.AppendUvarint([]byte{CmdStreamEnd}, uint64(slot))
}

// DecodeStreamEnd decodes the body of a CmdStreamEnd.
func DecodeStreamEnd(b []byte) (graph.Slot, error) {
	d := wire.Decoder{Rest: b}
	slot := consistency.DecodeSlot(&d)
	return slot, d.Finish()
}

// RecoveryGap is how many sequence numbers a shard skips when it is recovered from a single
// replica. Other shards may have applied records that this replica lost, and would drop new records
// with the same numbers as duplicates.
const RecoveryGap = 1 << 40

// Skip is the command that advances a receiving shard past records that cannot be resent: the
// receiver lost them while recovering from quorum loss, and the sender has already deleted them.
// Without it, the receiver would reject all later deliveries because of the gap. A consistency
// check finds the missing inverse edges.
type Skip struct {
	From       uint32
	Epoch      uint64
	Cursor, To uint64
}

// Encode returns the command encoded for the Raft log.
func (s Skip) Encode() []byte {
	return encodeUvarints(CmdSkip, uint64(s.From), s.Epoch, s.Cursor, s.To)
}

// DecodeSkip decodes the body of a CmdSkip.
func DecodeSkip(b []byte) (Skip, error) {
	d := wire.Decoder{Rest: b}
	s := Skip{From: d.Uint32(), Epoch: d.Uvarint(), Cursor: d.Uvarint(), To: d.Uvarint()}
	return s, d.Finish()
}
