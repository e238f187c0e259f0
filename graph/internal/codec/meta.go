package codec

import (
	"encoding/binary"

	"github.com/lianadb/liana/kv/wire"
)

// Meta is the row that every batch of a shard writes:
//
//	version [1] | timeline, position, change floor, change bytes (uvarint)
type Meta struct {
	Timeline    uint64
	Position    uint64 // position of the last change
	ChangeFloor uint64 // the change log is trimmed up to this position
	ChangeBytes uint64 // total size of all rows ever added to the change log
}

const metaVersion = 3

// Encode returns the row.
func (m Meta) Encode() []byte {
	return encodeUvarints(metaVersion, m.Timeline, m.Position, m.ChangeFloor, m.ChangeBytes)
}

// DecodeMeta decodes the row.
func DecodeMeta(row []byte) (*Meta, error) {
	d := rowDecoder("meta", metaVersion, row)
	m := &Meta{d.Uvarint(), d.Uvarint(), d.Uvarint(), d.Uvarint()}
	return m, d.Finish()
}

// rowDecoder checks the version byte of a row and returns a decoder for the rest.
func rowDecoder(name string, version byte, row []byte) wire.Decoder {
	d := wire.Decoder{Rest: row}
	if v := d.Byte(); v != version {
		d.Failf("%s row has version %d, want %d", name, v, version)
	}
	return d
}

// encodeUvarints returns a version or command byte followed by the values.
func encodeUvarints(first byte, values ...uint64) []byte {
	return appendUvarints(append(make([]byte, 0, 32), first), values...)
}

func appendUvarints(b []byte, values ...uint64) []byte {
	for _, v := range values {
		b = binary.AppendUvarint(b, v)
	}
	return b
}
