package api

import (
	"context"
	"strconv"
	"strings"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

// idCodec converts between the vertex IDs of callers and the integers that storage uses.
type idCodec struct {
	schema schemaFunc
}

// read calls decode, which must decode all vertex IDs of a read request, and returns the codec that
// decode used. It may call decode twice, first to collect string IDs and again after it has
// resolved them in one batch, so decode must overwrite its results instead of appending to them.
func (c idCodec) read(_ context.Context, _ graph.ReadOptions, decode func(schemaCodec) error) (schemaCodec, error) {
	sc := c.schema.codec()
	return sc, decode(sc)
}

// write is like read for a write request. See also schemaCodec.creating.
func (c idCodec) write(ctx context.Context, decode func(schemaCodec) error) (schemaCodec, error) {
	return c.read(ctx, graph.ReadOptions{Level: graph.Linearizable}, decode)
}

// creating returns a codec for the IDs of an operation. If create is set, the operation can give a
// vertex its first data, so unknown string IDs are added to the dictionary.
func (sc schemaCodec) creating(create bool) schemaCodec {
	sc.create = create
	return sc
}

// decodeID returns the internal ID of a vertex of type t.
func (sc schemaCodec) decodeID(field string, t graph.VertexType, text string) (uint64, error) {
	id, err := strconv.ParseUint(text, 10, 64)
	if err == nil {
		return id, graph.ValidateID(field, id)
	}
	limit := "0 to " + pb.FormatID(graph.MaxID)
	if text == "" {
		return 0, graph.Invalidf(field, limit, "is missing")
	}
	return 0, graph.Invalidf(field, limit, "%q is not an unsigned 64-bit integer; for other IDs, declare vertex type %q with `ids: string`",
		rpcerr.Truncate(text, 64), sc.VertexTypeName(t))
}

// decodeVertexID is like decodeID for the id of the Vertex message in the given field.
func (sc schemaCodec) decodeVertexID(field string, t graph.VertexType, v *pb.Vertex) (uint64, error) {
	id, err := sc.decodeID("id", t, v.GetId())
	if err != nil {
		return 0, prefixField(field, err)
	}
	return id, nil
}

// decodeIDs decodes a repeated ID field, or its alternative with the prefix "packed_". The caller
// must have checked the number of IDs.
func (sc schemaCodec) decodeIDs(field string, t graph.VertexType, texts []string, packed []uint64) ([]uint64, error) {
	if len(packed) > 0 {
		if len(texts) > 0 {
			return nil, graph.Invalidf("packed_"+field, field+" or packed_"+field, "cannot be combined with %s", field)
		}
		for i, id := range packed {
			if graph.ValidateID("", id) != nil { // Format the field path only on failure.
				return nil, graph.ValidateID(elementPath("packed_"+field, i), id)
			}
		}
		return packed, nil
	}
	ids := make([]uint64, len(texts))
	for i, text := range texts {
		var err error
		if ids[i], err = sc.decodeID(field, t, text); err != nil {
			return nil, fieldMap{field, elementPath(field, i)}.rename(err)
		}
	}
	return ids, nil
}

// maxIntIDBytes is the length of the largest integer ID in decimal.
const maxIntIDBytes = 20

// maxIDBytes returns the maximum length of an ID of type t in a response.
func (sc schemaCodec) maxIDBytes(graph.VertexType) int { return maxIntIDBytes }

// encoder builds response messages. Their vertex IDs are complete only after flush.
type encoder struct {
	schemaCodec
	digits strings.Builder // backs all integer IDs, to save allocations
}

// encoder returns an encoder for about n vertex IDs.
func (c idCodec) encoder(sc schemaCodec, n int) *encoder {
	enc := &encoder{schemaCodec: sc}
	enc.digits.Grow(n * maxIntIDBytes / 2)
	return enc
}

// setID arranges for *dst to hold the caller's ID of v.
func (enc *encoder) setID(dst *string, v graph.Vertex) {
	var buf [maxIntIDBytes]byte
	start := enc.digits.Len()
	enc.digits.Write(strconv.AppendUint(buf[:0], v.ID, 10))
	*dst = enc.digits.String()[start:]
}

// setVertex encodes v into dst and returns dst.
func (enc *encoder) setVertex(dst *pb.Vertex, v graph.Vertex) *pb.Vertex {
	dst.Type = enc.VertexTypeName(v.Type)
	enc.setID(&dst.Id, v)
	return dst
}

func (enc *encoder) vertex(v graph.Vertex) *pb.Vertex { return enc.setVertex(new(pb.Vertex), v) }

// flush looks up the pending string IDs in one batch.
func (enc *encoder) flush(context.Context) error { return nil }
