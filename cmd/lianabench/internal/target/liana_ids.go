package target

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"

	"github.com/lianadb/liana/clients/go/client"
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
	if o.Schema != "" {
		return o.Schema
	}
	if o.Mix != "example" {
		if o.UUIDs {
			return uuidSchema
		}
		return ""
	}

	schema := exampleSchema
	if o.Periods {
		schema = periodsSchema
	}
	if o.UUIDs {
		// Each vertex type has metrics.
		return strings.ReplaceAll(schema, "    metrics:", "    ids: string\n    metrics:")
	}
	return schema
}

// idFormat converts between the integer IDs of a workload and those of the API. The zero value
// keeps them as integers.
type idFormat struct{ uuids bool }

// UUID returns the UUID that stands for id where vertex IDs are strings.
func UUID(id uint64) string { return idFormat{uuids: true}.format(id) }

// format converts id to the string that the API expects.
func (f idFormat) format(id uint64) string { return string(f.append(make([]byte, 0, 36), id)) }

// append appends the text of id. A UUID consists of a hash of id followed by id itself.
func (f idFormat) append(text []byte, id uint64) []byte {
	if !f.uuids {
		return strconv.AppendUint(text, id, 10)
	}

	var raw [16]byte
	binary.BigEndian.PutUint64(raw[:], id*0x9e3779b97f4a7c15)
	binary.BigEndian.PutUint64(raw[8:], id)
	text = hex.AppendEncode(text, raw[:4])
	for _, group := range [][]byte{raw[4:6], raw[6:8], raw[8:10], raw[10:]} {
		text = hex.AppendEncode(append(text, '-'), group)
	}
	return text
}

func (f idFormat) vertex(vertexType string, id uint64) client.Vertex {
	return client.V(vertexType, f.format(id))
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

// parsePair parses the IDs of an edge.
func (f idFormat) parsePair(srcText, dstText string) (src, dst uint64, err error) {
	if src, err = f.parse(srcText); err != nil {
		return 0, 0, err
	}
	dst, err = f.parse(dstText)
	return src, dst, err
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

// idTexts formats the IDs of a page with one allocation. The benchmark shares the cores with the system that it
// measures, so its own work must be cheap.
type idTexts struct {
	buffer []byte
	ends   []int
	texts  []string
}

// format returns the text of each ID after a prefix. The next call reuses the slice, but not the strings.
func (t *idTexts) format(prefix string, f idFormat, ids []uint64) []string {
	t.buffer = t.buffer[:0]
	t.ends = t.ends[:0]
	for _, id := range ids {
		t.buffer = f.append(append(t.buffer, prefix...), id)
		t.ends = append(t.ends, len(t.buffer))
	}

	all := string(t.buffer)
	start := 0
	t.texts = t.texts[:0]
	for _, end := range t.ends {
		t.texts = append(t.texts, all[start:end])
		start = end
	}
	return t.texts
}
