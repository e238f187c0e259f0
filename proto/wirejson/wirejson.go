// Package wirejson writes messages as compact proto3 JSON, with the field names of the .proto files and with the
// fields that are empty.
//
// The output is that of package protojson without its random spaces, but takes a fraction of the time. That package
// reads each field by reflection, and sorts the fields of each message. This one encodes the message with its
// generated code, and translates the wire format with a table that it builds once for each type.
//
// A message is therefore written as its receiver would decode it. In particular, a sender may attach elements of a
// list that are already encoded as unknown fields. Other unknown fields are omitted.
//
// The groups and extensions of proto2 are not supported.
package wirejson

import (
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/proto/protocodec"
)

// Options selects a variant of the output.
type Options struct {
	// Nulls writes null for an absent message, unless its field is optional or belongs to a oneof. By default, the
	// field is omitted.
	Nulls bool
}

// maxPooledBytes limits the output after which the buffers are reused, so that a rare large message does not hold on
// to memory.
const maxPooledBytes = 4 << 20

var encoders = sync.Pool{New: func() any { return new(encoder) }}

// Append appends the JSON of m to b, which grows at most once. It fails if a string is not valid UTF-8.
func (o Options) Append(b []byte, m proto.Message) ([]byte, error) {
	e := encoders.Get().(*encoder)
	wire, err := protocodec.Append(e.wire[:0], m)
	if err != nil {
		return nil, err
	}

	e.Options, e.wire = o, wire
	e.text = e.appendMessage(e.text[:0], layoutOf(m.ProtoReflect().Descriptor()), wire)
	if e.err != nil {
		return nil, e.err
	}

	b = append(b, e.text...)
	if len(e.text) <= maxPooledBytes {
		encoders.Put(e)
	}
	return b, nil
}
