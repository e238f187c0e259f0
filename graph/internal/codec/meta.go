package codec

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

// Encode returns the encoded row value.
func (m Meta) Encode() []byte {
	return encodeUvarints(metaVersion, m.Timeline, m.Position, m.ChangeFloor, m.ChangeBytes)
}

// DecodeMeta decodes a row written by Meta.Encode.
func DecodeMeta(row []byte) (*Meta, error) {
	d := rowDecoder("meta", metaVersion, row)
	m := &Meta{d.Uvarint(), d.Uvarint(), d.Uvarint(), d.Uvarint()}
	return m, d.Finish()
}
