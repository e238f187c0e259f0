package codec

import (
	"encoding/binary"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wire"
)

// rowDecoder checks the version byte of a row and returns a decoder for the rest.
func rowDecoder(name string, version byte, row []byte) wire.Decoder {
	d := wire.Decoder{Rest: row}
	if v := d.Byte(); v != version {
		d.Failf("%s row has version %d, want %d", name, v, version)
	}
	return d
}

func appendUvarints(b []byte, values ...uint64) []byte {
	for _, v := range values {
		b = binary.AppendUvarint(b, v)
	}
	return b
}

func decodeVertex(d *wire.Decoder) graph.Vertex {
	return graph.Vertex{Type: graph.VertexType(d.Uint16()), ID: d.Uvarint()}
}

func flagIf(set bool, flag uint64) uint64 {
	if set {
		return flag
	}
	return 0
}

// decodeFlags reads a uvarint of flags, and rejects any that are not in known. A flag may announce a field,
// so the input after an unknown one cannot be interpreted.
func decodeFlags(d *wire.Decoder, name string, known uint64) uint64 {
	flags := d.Uvarint()
	if unknown := flags &^ known; unknown != 0 {
		d.Failf("%s has the flags %#x, which are unknown to this version of Liana", name, unknown)
		return 0
	}
	return flags
}

// decodeProps reads the Props of an edge, and rejects unknown attributes.
func decodeProps(d *wire.Decoder) []byte {
	props := d.Bytes()
	if err := edgelist.CheckAttributes(props); err != nil {
		d.Failf("%w", err)
	}
	return props
}

func appendVarints(b []byte, values ...int64) []byte {
	for _, v := range values {
		b = binary.AppendVarint(b, v)
	}
	return b
}
