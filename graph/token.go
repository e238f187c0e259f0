package graph

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/lianadb/liana/kv/wire"
)

// Token is a decoded consistency token. It lists the latest change sequence number (position) that
// a client has seen for each slot, and the inverse edges that were still pending when the client's
// writes returned. A read with the token reflects all of those changes. In the encoding, fields
// without a size in bytes are uvarints:
//
//	base64url( version [1] | flags [1] | timeline [8] | n | n × (slot, position)
//	           | n | n × (source shard, position, destination slot) | CRC-32C [4] )
type Token struct {
	Timeline uint64
	// Overflow is set if an entry was dropped because Seen or Pending was full. The dropped entry
	// could concern any slot, even a listed one, so every read with this token must be
	// linearizable.
	Overflow bool
	// Undelivered is set if a write returned before its inverse edge was applied. If Overflow is
	// set too, a read must wait for everything that other shards have queued for the shard it
	// reads.
	Undelivered bool
	Seen        []SlotPosition
	Pending     []PendingInverse
}

// SlotPosition pairs a hash slot with a position: a sequence number in the change log of the shard
// that owns the slot. In a Token, it means that reads of Slot must reflect all changes up to Pos.
type SlotPosition struct {
	Slot Slot
	Pos  uint64
}

// PendingInverse is an undelivered inverse edge. Reads of slot Dst must wait until the slot's owner
// has applied the updates from shard Src up to Src's sequence number Pos. Both fields stay valid
// after a split: undelivered updates remain with shard Src, and a new owner of Dst inherits the
// record of which updates were received.
type PendingInverse struct {
	Src uint32
	Pos uint64
	Dst Slot
}

const (
	tokenVersion = 2

	// Flag bits.
	tokenOverflow    = 1
	tokenUndelivered = 2
)

// Observe records that the client has seen the changes of slot up to sequence number pos. It sets
// Overflow if the token has no room for another slot.
func (t *Token) Observe(slot Slot, pos uint64) {
	for i := range t.Seen {
		if t.Seen[i].Slot == slot {
			t.Seen[i].Pos = max(t.Seen[i].Pos, pos)
			return
		}
	}
	if len(t.Seen) >= MaxTokenSlots {
		t.Overflow = true
		return
	}
	t.Seen = append(t.Seen, SlotPosition{slot, pos})
}

// AddPending records a pending inverse edge. It sets Overflow if the token is full.
func (t *Token) AddPending(p PendingInverse) {
	for i := range t.Pending {
		if t.Pending[i].Src == p.Src && t.Pending[i].Dst == p.Dst {
			t.Pending[i].Pos = max(t.Pending[i].Pos, p.Pos)
			return
		}
	}
	if len(t.Pending) >= MaxTokenSlots {
		t.Overflow = true
		return
	}
	t.Pending = append(t.Pending, p)
}

// Position returns the change sequence number that reads of slot must reflect, or 0 if the token
// does not list the slot.
func (t *Token) Position(slot Slot) uint64 {
	for i := range t.Seen {
		if t.Seen[i].Slot == slot {
			return t.Seen[i].Pos
		}
	}
	return 0
}

// IsEmpty reports whether t is nil or places no requirement on reads. An empty token remains valid after
// a restore, because a node without replicas issues such tokens and may not know of the latest restore.
func (t *Token) IsEmpty() bool {
	return t == nil || !t.Overflow && len(t.Seen)+len(t.Pending) == 0
}

// MergeTokens returns a token that combines the requirements of all the given tokens. If they are
// all empty, the result has timeline as its cluster history ID. MergeTokens returns ErrOldTimeline
// if the tokens have different history IDs.
func MergeTokens(timeline uint64, texts []string) (string, error) {
	if len(texts) == 1 {
		return texts[0], nil
	}
	out, first := Token{Timeline: timeline}, true
	for _, text := range texts {
		t, err := ParseToken(text)
		if err != nil {
			return "", fmt.Errorf("merging tokens: %w", err)
		}
		if t.IsEmpty() {
			continue
		}
		if first {
			out.Timeline, first = t.Timeline, false
		}
		if t.Timeline != out.Timeline {
			return "", ErrOldTimeline
		}
		out.Overflow = out.Overflow || t.Overflow
		out.Undelivered = out.Undelivered || t.Undelivered
		for _, s := range t.Seen {
			out.Observe(s.Slot, s.Pos)
		}
		for _, p := range t.Pending {
			out.AddPending(p)
		}
	}
	return out.Encode(), nil
}

// Encode returns the token as URL-safe text.
func (t *Token) Encode() string {
	var stack [128]byte
	b := append(stack[:0], tokenVersion, 0)
	if t.Overflow {
		b[1] |= tokenOverflow
	}
	if t.Undelivered {
		b[1] |= tokenUndelivered
	}
	b = binary.BigEndian.AppendUint64(b, t.Timeline)
	b = binary.AppendUvarint(b, uint64(len(t.Seen)))
	for _, s := range t.Seen {
		b = binary.AppendUvarint(b, uint64(s.Slot))
		b = binary.AppendUvarint(b, s.Pos)
	}
	b = binary.AppendUvarint(b, uint64(len(t.Pending)))
	for _, p := range t.Pending {
		b = binary.AppendUvarint(b, uint64(p.Src))
		b = binary.AppendUvarint(b, p.Pos)
		b = binary.AppendUvarint(b, uint64(p.Dst))
	}
	return EncodeTokenText(b)
}

// EncodeTokenText appends a CRC-32C to a token's body and returns the result as unpadded base64url.
func EncodeTokenText(b []byte) string {
	b = binary.BigEndian.AppendUint32(b, crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)))
	return base64.RawURLEncoding.EncodeToString(b)
}

// DecodeTokenText is the inverse of EncodeTokenText. It checks the length of the text, the checksum
// and the leading version byte, and returns the rest of the body.
func DecodeTokenText(text string, version byte, maxLen int) ([]byte, error) {
	if len(text) > maxLen {
		return nil, fmt.Errorf("the token is too long: %d bytes, limit is %d", len(text), maxLen)
	}
	b, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || len(b) <= crc32.Size {
		return nil, errors.New("the token is malformed or truncated")
	}
	body := b[:len(b)-crc32.Size]
	if crc32.Checksum(body, crc32.MakeTable(crc32.Castagnoli)) != binary.BigEndian.Uint32(b[len(body):]) {
		return nil, errors.New("checksum mismatch: the token was modified or truncated")
	}
	if body[0] != version {
		return nil, errors.New("wrong kind or version of token")
	}
	return body[1:], nil
}

// ParseToken decodes a token. It returns nil for "" and an *InvalidError for malformed text.
func ParseToken(text string) (*Token, error) {
	if text == "" {
		return nil, nil
	}
	invalid := func(reason string) error {
		return Invalidf("token", "an unmodified token from an earlier response", "%s", reason)
	}
	body, err := DecodeTokenText(text, tokenVersion, maxTokenTextBytes)
	if err != nil {
		return nil, invalid(err.Error())
	}
	d := wire.Decoder{Rest: body}
	flags := d.Byte()
	t := &Token{Timeline: d.Fixed64(), Overflow: flags&tokenOverflow != 0, Undelivered: flags&tokenUndelivered != 0}
	for n := d.Count(); n > 0 && d.Err == nil; n-- {
		t.Seen = append(t.Seen, SlotPosition{DecodeSlot(&d), d.Uvarint()})
	}
	for n := d.Count(); n > 0 && d.Err == nil; n-- {
		t.Pending = append(t.Pending, PendingInverse{d.Uint32(), d.Uvarint(), DecodeSlot(&d)})
	}
	if d.Finish() != nil || len(t.Seen) > MaxTokenSlots || len(t.Pending) > MaxTokenSlots {
		return nil, invalid("the token's contents are malformed")
	}
	return t, nil
}

// DecodeSlot reads a uvarint and fails the decoder if it is not a valid slot.
func DecodeSlot(d *wire.Decoder) Slot {
	v := d.Uvarint()
	if v >= NumSlots {
		d.Failf("slot %d is out of range", v)
	}
	return Slot(v)
}
