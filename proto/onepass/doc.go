// Package onepass supports the generated code that encodes and decodes the API's frequent messages in one pass.
// Programs use that code through package protocodec.
//
// The code handles only regular messages. It gives up on anything else: an unknown field, a string that is not valid
// UTF-8, malformed input, or a valid encoding that no common library writes, such as a list of numbers that is not
// packed. Package proto then repeats the work, so it alone decides what is an error.
//
// A tag is a field's number and wire type, as protowire.EncodeTag combines them.
package onepass

// Message is implemented by the code of protoc-gen-onepass. proto/buf.gen.yaml lists the messages that have it.
type Message interface {
	// AppendWire appends the encoding of the message, which may be nil. If ok is false, the appended bytes are useless.
	AppendWire(b []byte) (_ []byte, ok bool)
	// UnmarshalWire replaces the message with the one in b, which it does not retain. If it returns false, the
	// contents of the message are undefined.
	UnmarshalWire(b []byte) (ok bool)
}
