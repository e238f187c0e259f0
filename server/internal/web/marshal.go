package web

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

// maxDepth limits message nesting in a request body. The API needs five levels.
const maxDepth = 32

// marshaler implements proto3 JSON with the field names of the .proto files. Unlike the default
// marshaler, it rejects trailing data and produces stable whitespace.
type marshaler struct {
	runtime.JSONPb
}

func newMarshaler() *marshaler {
	return &marshaler{runtime.JSONPb{
		MarshalOptions:   protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true},
		UnmarshalOptions: protojson.UnmarshalOptions{RecursionLimit: maxDepth},
	}}
}

// StreamContentType returns the content type of streaming responses.
func (*marshaler) StreamContentType(any) string { return "application/x-ndjson" }

// Marshal encodes v as compact JSON and ends a unary response with a newline. In a stream,
// grpc-gateway adds the newlines.
func (m *marshaler) Marshal(v any) ([]byte, error) {
	b, err := m.JSONPb.Marshal(v)
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	out.Grow(len(b) + 1)
	if err := json.Compact(&out, b); err != nil {
		return nil, err
	}
	if _, isUnary := v.(proto.Message); isUnary {
		out.WriteByte('\n')
	}
	return out.Bytes(), nil
}

// NewDecoder returns a decoder that reads all of r as one message.
func (m *marshaler) NewDecoder(r io.Reader) runtime.Decoder {
	return runtime.DecoderFunc(func(v any) error {
		b, err := io.ReadAll(r)
		if err != nil {
			return err
		}
		if len(bytes.TrimSpace(b)) == 0 { // A missing body must not count as an empty message.
			return errors.New("request body is empty; send {} for a message without fields")
		}
		msg, ok := v.(proto.Message)
		if !ok { // the route maps the body to a scalar field
			return m.JSONPb.Unmarshal(b, v)
		}
		return m.UnmarshalOptions.Unmarshal(quoteNumericIDs(b), msg)
	})
}
