package layout

import (
	"encoding/binary"
	"fmt"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/timeline"
)

// corruptf returns the error for a Redis value that cannot be decoded.
func corruptf(format string, args ...any) error {
	return fmt.Errorf("rediscache: corrupt value: "+format, args...)
}

// These are sizes in the value formats that the package comment describes.
const (
	NumberSize     = 8
	slotHeaderSize = 2*NumberSize + 4
)

// SlotHeader is the per-slot metadata in Redis. Nonce is the ID in the keys of the slot's valid
// entries. Applied is the change log position through which those entries are up to date.
type SlotHeader struct {
	Nonce    Nonce
	Applied  graph.Position
	Timeline timeline.ID // of Applied
}

// Encode returns the Redis value for h.
func (h SlotHeader) Encode() string {
	var b [slotHeaderSize]byte
	return string(h.appendTo(b[:0]))
}

func (h SlotHeader) appendTo(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(h.Nonce))
	b = binary.BigEndian.AppendUint64(b, uint64(h.Applied))
	return binary.BigEndian.AppendUint32(b, uint32(h.Timeline))
}

// DecodeHeader is the inverse of SlotHeader.Encode.
func DecodeHeader(b []byte) (SlotHeader, error) {
	if len(b) != slotHeaderSize {
		return SlotHeader{}, corruptf("slot header has invalid length %d", len(b))
	}
	h := SlotHeader{
		Nonce:    Nonce(binary.BigEndian.Uint64(b)),
		Applied:  graph.Position(binary.BigEndian.Uint64(b[8:])),
		Timeline: timeline.ID(binary.BigEndian.Uint32(b[16:])),
	}
	if h.Applied > cache.MaxPosition || h.Nonce>>NonceBits != 0 {
		return SlotHeader{}, corruptf("slot header position %d or nonce %x is out of range", h.Applied, uint64(h.Nonce))
	}
	return h, nil
}

// EncodeNumber encodes a nonce or a position for a script.
func EncodeNumber(n uint64) string { return string(binary.BigEndian.AppendUint64(nil, n)) }

// EncodeEntry returns the Redis value for e.
func EncodeEntry(e *cache.Entry) string { return EncodeNumber(uint64(e.At)) + string(e.Data) }

// DecodeEntry decodes a Redis value, whose memory the entry shares. The entry gets the change log position stored in
// the value, which may be lower than the position in the slot header.
func DecodeEntry(k cache.Kind, b []byte) (cache.Entry, error) {
	if len(b) < NumberSize {
		return cache.Entry{}, corruptf("entry has invalid length %d", len(b))
	}

	at := graph.Position(binary.BigEndian.Uint64(b))
	if at > cache.MaxPosition {
		return cache.Entry{}, corruptf("entry's change log position %d is out of range", at)
	}

	e := cache.Entry{At: at, Data: b[NumberSize:], Kind: k, Origin: cache.FromRedis}
	if !e.Valid() {
		return cache.Entry{}, corruptf("entry of kind %d and length %d is malformed", k, len(b))
	}
	return e, nil
}
