// Package protocodec encodes and decodes protocol buffers. Its functions behave like their counterparts in package
// proto, but they first try the faster generated code of package onepass, if a message has it.
package protocodec

import (
	"fmt"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"

	"github.com/lianadb/liana/proto/onepass"
)

// Append appends the encoding of m to b. It fails if a string is not valid UTF-8.
func Append(b []byte, m proto.Message) ([]byte, error) {
	if generated, ok := m.(onepass.Message); ok {
		if encoded, ok := generated.AppendWire(b); ok {
			return encoded, nil
		}
	}
	return proto.MarshalOptions{}.MarshalAppend(b, m)
}

// Unmarshal replaces the contents of m with the message in b. It does not retain b.
func Unmarshal(b []byte, m proto.Message) error { return GRPC{}.Decode(b, m) }

// Decode is like the function Unmarshal, but applies c.Requests.
func (c GRPC) Decode(b []byte, m proto.Message) error {
	if generated, ok := m.(onepass.Message); ok && generated.UnmarshalWire(b) {
		return nil
	}

	if err := proto.Unmarshal(b, m); err != nil {
		return err
	}
	if !c.Requests {
		return nil
	}

	return protorange.Range(m.ProtoReflect(), func(path protopath.Values) error {
		if last := path.Index(-1); last.Step.Kind() == protopath.UnknownAccessStep {
			m.ProtoReflect().SetUnknown(last.Value.Bytes())
		}
		return nil
	})
}

// GRPC is a codec for grpc.ForceCodecV2 and grpc.ForceServerCodecV2. It is not registered with gRPC,
// so it does not affect the other connections of a program.
type GRPC struct {
	// Requests makes a decoded message have unknown fields if any message nested in it has some. A
	// server can then detect a newer client without searching each request, which would be slow.
	Requests bool
}

// Name returns the content subtype of protocol buffers.
func (GRPC) Name() string { return "proto" }

// Marshal encodes v, which must be a proto.Message.
func (GRPC) Marshal(v any) (mem.BufferSlice, error) {
	m, ok := v.(proto.Message)
	if !ok {
		return nil, fmt.Errorf("cannot encode %T: not a protocol buffer", v)
	}

	size := proto.Size(m)
	if mem.IsBelowBufferPoolingThreshold(size) {
		b, err := Append(make([]byte, 0, size), m)
		return mem.BufferSlice{mem.SliceBuffer(b)}, err
	}

	pool := mem.DefaultBufferPool()
	buf := pool.Get(size)
	b, err := Append((*buf)[:0], m)
	if err != nil {
		pool.Put(buf)
		return nil, err
	}
	*buf = b
	return mem.BufferSlice{mem.NewBuffer(buf, pool)}, nil
}

// Unmarshal decodes data into v, which must be a proto.Message.
func (c GRPC) Unmarshal(data mem.BufferSlice, v any) error {
	m, ok := v.(proto.Message)
	if !ok {
		return fmt.Errorf("cannot decode into %T: not a protocol buffer", v)
	}
	buf := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer buf.Free()
	return c.Decode(buf.ReadOnlyData(), m)
}
