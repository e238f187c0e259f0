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
	"google.golang.org/protobuf/reflect/protoreflect"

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

// An Encoder keeps the tables of the types that it has seen, and its buffers. The zero value is ready to use. It is
// safe for concurrent use, and must not be copied.
type Encoder struct {
	layouts     sync.Map  // from the descriptor of a message to its *layout
	translators sync.Pool // of *translator
}

// Append appends the JSON of m to b, which grows at most once. It fails if a string is not valid UTF-8.
func (e *Encoder) Append(b []byte, m proto.Message, o Options) ([]byte, error) {
	t, ok := e.translators.Get().(*translator)
	if !ok {
		t = new(translator)
	}

	wire, err := protocodec.Append(t.wire[:0], m)
	if err != nil {
		return nil, err
	}

	t.Options, t.wire = o, wire
	t.text = t.appendMessage(t.text[:0], e.layoutOf(m.ProtoReflect().Descriptor()), wire)
	if t.err != nil {
		return nil, t.err
	}

	b = append(b, t.text...)
	if len(t.text) <= maxPooledBytes {
		e.translators.Put(t)
	}
	return b, nil
}

func (e *Encoder) layoutOf(d protoreflect.MessageDescriptor) *layout {
	l, ok := e.layouts.Load(d)
	if !ok {
		l, _ = e.layouts.LoadOrStore(d, builder{}.layout(d))
	}
	return l.(*layout)
}
