package codec

import (
	"encoding/binary"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wire"
)

// Each mutation or edit of a command is preceded by its ID:
//
//	write ID = ordinal × 8 + kind | fields of the kind
const (
	idNone       = iota
	idSameCall   // no fields; only the ordinal differs from the previous ID
	idRequest    // "request ID"
	idWriter     // writer ID [16] | sequence number
	idLateWriter // like idWriter, but with Late set
	idKinds      = 8
)

// appendWriteID appends id. prev is the previous ID in the command, or the zero ID.
func appendWriteID(b []byte, id, prev *graph.WriteID) []byte {
	tag := uint64(id.Ordinal) * idKinds
	switch {
	case !id.IsSet():
		return append(b, idNone)
	case id.Sequence == prev.Sequence && id.Writer == prev.Writer && id.Request == prev.Request && id.Late == prev.Late:
		return binary.AppendUvarint(b, tag+idSameCall)
	case id.Request != "":
		return wire.AppendBytes(binary.AppendUvarint(b, tag+idRequest), id.Request)
	case id.Late:
		tag += idLateWriter - idWriter
	}
	return binary.AppendUvarint(append(binary.AppendUvarint(b, tag+idWriter), id.Writer[:]...), id.Sequence)
}

// DecodeWriteID reads the ID of the next mutation or edit into id. id must hold the previous ID of
// the command, or be zero for the first.
func DecodeWriteID(d *wire.Decoder, id *graph.WriteID) {
	tag := d.Uint32()
	switch kind := tag % idKinds; kind {
	case idNone:
		*id = graph.WriteID{}
		return
	case idSameCall:
	case idRequest:
		*id = graph.WriteID{Request: string(d.Bytes())}
	case idWriter, idLateWriter:
		*id = graph.WriteID{Late: kind == idLateWriter}
		d.Rest = d.Rest[copy(id.Writer[:], d.Rest):]
		id.Sequence = d.Uvarint()
	default:
		d.Failf("write ID has unknown kind %d", kind)
	}

	id.Ordinal = tag / idKinds
	if !id.IsSet() {
		d.Failf("write ID is empty")
	}
}
