package codec

import (
	"encoding/binary"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/wire"
)

// StringIDKey returns the key of the row that maps a vertex's integer ID to its string ID. The
// row's value is a StringIDRow.
func StringIDKey(v graph.Vertex) []byte {
	return append(AppendVertexKey(make([]byte, 0, len(VertexPrefix{})+1), v), FamilyStringID)
}

// IsStringIDKey reports whether key was returned by StringIDKey.
func IsStringIDKey(key []byte) bool {
	return len(key) == len(VertexPrefix{})+1 && key[len(key)-1] == FamilyStringID
}

// ReadStringID returns the string ID of a vertex, or "" if it has none or that has been erased.
func ReadStringID(r kv.Reader, v graph.Vertex) (string, error) {
	row, err := ReadStringIDRow(r, v)
	return row.Text(), err
}

// EncodeIntern returns a command that assigns integer IDs to the string IDs at the given indexes.
func EncodeIntern(ids []graph.StringID, indexes []int) []byte {
	b := appendUvarints(append(make([]byte, 0, 32), CmdIntern), uint64(len(indexes)))
	for _, i := range indexes {
		b = binary.AppendUvarint(b, uint64(ids[i].Type))
		b = wire.AppendBytes(binary.AppendUvarint(b, ids[i].Hash), ids[i].Text)
	}
	return b
}

// DecodeIntern decodes the body of a CmdIntern.
func DecodeIntern(b []byte) ([]graph.StringID, error) {
	d := wire.Decoder{Rest: b}
	var ids []graph.StringID
	for n := d.Count(); n > 0 && d.Err == nil; n-- {
		id := graph.StringID{Type: graph.VertexType(d.Uint16()), Hash: d.Uvarint(), Text: string(d.Bytes())}
		if err := graph.ValidateStringID("string ID", id.Text); err != nil && d.Err == nil {
			d.Failf("%v", err)
		}
		ids = append(ids, id)
	}
	return ids, d.Finish()
}

// InternResult is the result of CmdIntern. IDs holds the integer ID of each string in the command,
// in order. IDs is cut short at the first string whose slot the shard does not serve or whose
// vertex type the shard does not know.
type InternResult struct{ IDs []uint64 }
