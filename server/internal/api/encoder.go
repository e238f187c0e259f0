package api

import (
	"context"
	"strconv"
	"strings"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/dictionary"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// encoder builds response messages. String vertex IDs are missing from the messages until flush is called.
type encoder struct {
	schemaCodec
	digits strings.Builder // backs all integer IDs, to save allocations

	dict    *dictionary.Dictionary
	pending []graph.Vertex // vertices with string IDs
	targets []*string      // where to store the ID of each pending vertex
}

// encoder returns an encoder with space preallocated for about n vertex IDs. sc must have been
// created by c.
func (c idCodec) encoder(sc schemaCodec, n int) *encoder {
	enc := &encoder{schemaCodec: sc, dict: c.dict}
	enc.digits.Grow(n * maxIntIDBytes / 2)
	return enc
}

// setID stores the client-visible ID of v in *dst. If v has a string ID, *dst is not set until
// flush is called.
func (enc *encoder) setID(dst *string, v graph.Vertex) {
	if enc.stringIDs != nil && enc.StringIDs(v.Type) {
		enc.pending, enc.targets = append(enc.pending, v), append(enc.targets, dst)
		return
	}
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

// flush looks up, in one batch, the string IDs of the vertices encoded so far, and writes them into
// the response messages.
func (enc *encoder) flush(ctx context.Context) error {
	if len(enc.pending) == 0 {
		return nil
	}
	texts, err := enc.dict.Strings(ctx, enc.pending)
	for i, text := range texts {
		*enc.targets[i] = text
	}
	enc.pending = nil
	enc.targets = nil
	return err
}
