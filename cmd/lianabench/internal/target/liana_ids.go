package target

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"strconv"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// uuidSchema is the default schema with string IDs.
const uuidSchema = `
vertices:
  - {name: user, ids: string, metrics: [{name: likes_received, derived: {sum: like, over: published}}]}
  - {name: note, ids: string, metrics: [{name: views}, {name: replies}, {name: shares}]}
  - {name: comment, ids: string}
edges:
  - {name: like, from: user, to: [note, comment], inverse: liked_by}
  - {name: favorite, from: user, to: note, inverse: favorited_by}
  - {name: follow, from: user, to: user, inverse: followed_by}
  - {name: published, from: user, to: note, inverse: published_by}
`

// schema returns the schema that the options need, or "" for the default schema.
func (o *LianaOptions) schema() string {
	switch {
	case o.UUIDs:
		return uuidSchema
	case o.Periods:
		return periodsSchema
	case o.Mix == "example":
		return exampleSchema
	}
	return ""
}

// idFormat converts between the integer IDs of a workload and those of the API. The zero value
// keeps them as integers.
type idFormat struct{ uuids bool }

// format converts id to the string that the API expects. In UUID mode, the string consists of a
// hash of id followed by id itself.
func (f idFormat) format(id uint64) string {
	if !f.uuids {
		return lianav1.FormatID(id)
	}
	var raw [16]byte
	binary.BigEndian.PutUint64(raw[:], id*0x9e3779b97f4a7c15)
	binary.BigEndian.PutUint64(raw[8:], id)
	text := hex.AppendEncode(make([]byte, 0, 36), raw[:4])
	for _, group := range [][]byte{raw[4:6], raw[6:8], raw[8:10], raw[10:]} {
		text = hex.AppendEncode(append(text, '-'), group)
	}
	return string(text)
}

func (f idFormat) append(text []byte, id uint64) []byte {
	if f.uuids {
		return append(text, f.format(id)...)
	}
	return strconv.AppendUint(text, id, 10)
}

func (f idFormat) parse(id string) (uint64, error) {
	if !f.uuids {
		return strconv.ParseUint(id, 10, 64)
	}
	if len(id) != 36 {
		return 0, fmt.Errorf("liana: ID %q is not a UUID", id)
	}
	return strconv.ParseUint(id[19:23]+id[24:], 16, 64)
}

// batch converts ids for a request. It returns them as strings in UUID mode, and as integers
// otherwise. The other result is nil.
func (f idFormat) batch(ids []uint64) (texts []string, packed []uint64) {
	if !f.uuids {
		return nil, ids
	}
	texts = make([]string, len(ids))
	for i, id := range ids {
		texts[i] = f.format(id)
	}
	return texts, nil
}

func (f idFormat) user(id uint64) *lianav1.Vertex {
	return &lianav1.Vertex{Type: userType, Id: f.format(id)}
}

func (f idFormat) note(id uint64) *lianav1.Vertex {
	return &lianav1.Vertex{Type: noteType, Id: f.format(id)}
}
