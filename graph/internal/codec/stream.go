package codec

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wire"
)

// stream is both directions between this shard and a peer. Records on it are
// numbered by the sender's change counter; a delivery says after which number it
// begins, so gaps are told from losses.
//
// All streams of a shard share one epoch, restore.epoch.
//
// Invariant: trimmed <= acknowledged by the peer <= last.
type Stream struct {
	Peer uint32

	// The outgoing direction.
	Trimmed     uint64 // rows up to this position are deleted
	Last        uint64 // position of the last record, or Reach if that is higher
	Reach       uint64 // the peer's cursor must reach this position even if no record has it
	Predecessor Predecessor

	// The incoming direction.
	HasCursor bool   // the cursor was set by a delivery or inherited in a split
	Cursor    uint64 // all records up to this position are applied
}

// Predecessor is the stream that a child's stream goes on from: of shard, up to base.
// The zero value is none.
type Predecessor struct {
	Shard uint32
	Base  uint64
}

// A question to a shard is a command too, so that the answer is of its log: how far the
// stream has come on which it sends what is for a slot. What it had acknowledged before it
// was asked lies up to there.

func EncodeStreamEnd(slot graph.Slot) []byte {
	return binary.AppendUvarint([]byte{CmdStreamEnd}, uint64(slot))
}

func DecodeStreamEnd(b []byte) (graph.Slot, error) {
	d := wire.Decoder{Rest: b}
	slot := graph.DecodeSlot(&d)
	return slot, d.Finish()
}

// A stream has one row per direction:
//
//	outgoing  version [1] | trimmed, reach, predecessor shard, predecessor base (uvarint)
//	incoming  version [1] | cursor (uvarint)
const streamVersion = 3

// EncodeOutgoing returns the row of the outgoing direction.
func (s *Stream) EncodeOutgoing() []byte {
	return encodeUvarints(streamVersion, s.Trimmed, s.Reach, uint64(s.Predecessor.Shard), s.Predecessor.Base)
}

// EncodeIncoming returns the row of the incoming direction.
func (s *Stream) EncodeIncoming() []byte { return encodeUvarints(streamVersion, s.Cursor) }

// DecodeOutgoing reads the row of the outgoing direction. Last does not include the outbox rows yet.
func (s *Stream) DecodeOutgoing(row []byte) error {
	d := rowDecoder("outgoing stream", streamVersion, row)
	s.Trimmed, s.Reach, s.Predecessor = d.Uvarint(), d.Uvarint(), Predecessor{d.Uint32(), d.Uvarint()}
	s.Last = max(s.Trimmed, s.Reach)
	return d.Finish()
}

// DecodeIncoming reads the row of the incoming direction.
func (s *Stream) DecodeIncoming(row []byte) error {
	d := rowDecoder("incoming stream", streamVersion, row)
	s.Cursor, s.HasCursor = d.Uvarint(), true
	return d.Finish()
}

// ReadStreams returns the streams of a shard by peer.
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

// readOutboxEnds finds the last position given on each outgoing stream.
func readOutboxEnds(r kv.Reader, shard uint32, streams map[uint32]*Stream) error {
	for id, s := range streams { // any order: each is read for itself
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
			return fmt.Errorf("outbox to %d: %w", id, err)
		}
	}
	return nil
}

// A shard whose majority was lost goes on from what one replica had, so two things that
// streams rest on no longer hold. What it sent last may be forgotten here, and yet be
// applied by its receivers: new records under the same numbers would be dropped there,
// silently. And what it was sent last may be forgotten here, and yet be trimmed by its
// senders: what comes next would be refused for ever.
//
// So a recovered shard gives no number a second time (RecoveryGap), and lets a sender
// that has nothing older any more skip to where it begins (CmdSkip). Both make the
// streams flow again; what was lost stays missing at one end, and a check finds it.

// RecoveryGap is more than the changes that a recovered shard can have lost.
const RecoveryGap = 1 << 40

// Skip moves the cursor of a stream over what its sender does not have any more.
type Skip struct {
	From       uint32
	Epoch      uint64
	Cursor, To uint64
}

func (s Skip) Encode() []byte {
	b := binary.AppendUvarint([]byte{CmdSkip}, uint64(s.From))
	b = binary.AppendUvarint(b, s.Epoch)
	b = binary.AppendUvarint(b, s.Cursor)
	return binary.AppendUvarint(b, s.To)
}

func DecodeSkip(b []byte) (Skip, error) {
	d := wire.Decoder{Rest: b}
	s := Skip{From: d.Uint32(), Epoch: d.Uvarint(), Cursor: d.Uvarint(), To: d.Uvarint()}
	return s, d.Finish()
}
