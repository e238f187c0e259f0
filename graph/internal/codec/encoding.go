package codec

import (
	"encoding/binary"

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
