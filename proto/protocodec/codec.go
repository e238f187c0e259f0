// Package protocodec encodes and decodes protocol buffers with the code that vtprotobuf generates.
// Its functions behave like their counterparts in package proto.
//
// The generated code omits three checks: that strings are valid UTF-8, that a map key does not
// extend beyond its map entry, and that messages are not nested too deeply. This package therefore
// scans the encoded message first, and falls back to package proto if it finds anything unusual. Do
// not call UnmarshalVT directly on untrusted input.
//
// proto/buf.gen.yaml lists the messages that have generated code. All others use package proto.
package protocodec

import (
	"fmt"
	"slices"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
)

// generated is a message with vtprotobuf methods.
type generated interface {
	Reset()
	SizeVT() int
	MarshalToSizedBufferVT([]byte) (int, error)
	UnmarshalVT([]byte) error
}

// Size returns the encoded size of m in bytes.
func Size(m proto.Message) int {
	if g, ok := m.(generated); ok {
		return g.SizeVT()
	}
	return proto.Size(m)
}

// Append appends the encoding of m to b. It fails if a string is not valid UTF-8.
func Append(b []byte, m proto.Message) ([]byte, error) { return AppendSized(b, m, Size(m)) }

// AppendSized is like Append for a caller that has just obtained size from Size(m).
func AppendSized(b []byte, m proto.Message, size int) ([]byte, error) {
	b = slices.Grow(b, size)
	g, ok := m.(generated)
	if !ok {
		return proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(b, m)
	}
	encoded := b[len(b) : len(b)+size]
	if n, err := g.MarshalToSizedBufferVT(encoded); err != nil || n != size || !isRegular(m, encoded) {
		return proto.MarshalOptions{}.MarshalAppend(b, m)
	}
	return b[:len(b)+size], nil
}

// Unmarshal replaces the contents of m with the message in b. It does not retain b.
func Unmarshal(b []byte, m proto.Message) error { return GRPC{}.Decode(b, m) }

// Decode is like the function Unmarshal, but applies c.Requests.
func (c GRPC) Decode(b []byte, m proto.Message) error {
	if g, ok := m.(generated); ok && isRegular(m, b) {
		g.Reset()
		if g.UnmarshalVT(b) == nil {
			return nil
		}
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

	size := Size(m)
	if mem.IsBelowBufferPoolingThreshold(size) {
		b, err := AppendSized(nil, m, size)
		return mem.BufferSlice{mem.SliceBuffer(b)}, err
	}

	pool := mem.DefaultBufferPool()
	buf := pool.Get(size)
	b, err := AppendSized((*buf)[:0], m, size)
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
