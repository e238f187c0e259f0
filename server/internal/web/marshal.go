package web

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/proto/wirejson"
)

// maxDepth limits message nesting in a request body. The API needs five levels.
const maxDepth = 32

// marshaler implements proto3 JSON with the field names of the .proto files. Unlike the default
// marshaler, it rejects trailing data and produces stable whitespace.
type marshaler struct {
	runtime.JSONPb // decodes requests
	encoder        wirejson.Encoder
}

func newMarshaler() *marshaler {
	return &marshaler{JSONPb: runtime.JSONPb{UnmarshalOptions: protojson.UnmarshalOptions{RecursionLimit: maxDepth}}}
}

// StreamContentType returns the content type of streaming responses.
func (*marshaler) StreamContentType(any) string { return "application/x-ndjson" }

// Marshal encodes a unary response, which it ends with a newline, or a line of a stream. grpc-gateway passes the
// latter as a map with one entry, and adds the newline.
func (m *marshaler) Marshal(v any) ([]byte, error) {
	switch v := v.(type) {
	case proto.Message:
		return m.enclose("", v, '\n')
	case map[string]proto.Message:
		return m.enclose(`{"error":`, v["error"], '}')
	case map[string]any:
		if result, ok := v["result"].(proto.Message); ok {
			return m.enclose(`{"result":`, result, '}')
		}
	}
	return nil, fmt.Errorf("cannot encode %T: not a protocol buffer", v)
}

// enclose returns the JSON of msg between a prefix and a suffix.
func (m *marshaler) enclose(prefix string, msg proto.Message, suffix byte) ([]byte, error) {
	b, err := m.encoder.Append([]byte(prefix), msg, wirejson.Options{})
	if err != nil {
		return nil, err
	}
	return append(b, suffix), nil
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
