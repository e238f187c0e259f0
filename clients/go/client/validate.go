package client

import (
	"cmp"
	"fmt"
	"unicode/utf8"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// InvalidUTF8Field returns the path of a string field of req that is not valid UTF-8, such as
// "mutations[2].src_id", or "" if there is none. A call with such a request fails with ErrInvalid.
func InvalidUTF8Field(req proto.Message) string {
	return findString(req.ProtoReflect(), func(s string) bool { return !utf8.ValidString(s) })
}

// requestError is like fromStatus, but returns an invalid-argument error if gRPC rejected req before
// any handler saw it. Inspecting requests only after a failure costs successful calls nothing. sentBytes is
// the size of the request as it was sent.
func requestError(req proto.Message, sentBytes int, err error) *Error {
	e := fromStatus(err)
	if req == nil || e.Reason != "" {
		return e
	}
	if e.Code == codes.Internal {
		if field := InvalidUTF8Field(req); field != "" {
			return invalidField(field, "valid UTF-8", "must be valid UTF-8")
		}
	}
	// gRPC uses the same text for an oversized response, which does not mean that a write failed.
	if size, limit := e.exceededSize(); size > 0 && size == sentBytes {
		field := findString(req.ProtoReflect(), func(s string) bool { return len(s) > limit })
		return oversizedError(field, size, limit)
	}
	return e
}

// exceededSize returns the sizes in gRPC's error for an oversized message, or zeros for other errors.
func (e *Error) exceededSize() (size, limit int) {
	if e.Code == codes.ResourceExhausted {
		_, _ = fmt.Sscanf(e.Message, "grpc: received message larger than max (%d vs. %d)", &size, &limit)
	}
	return size, limit
}

// oversizedError reports a request of size bytes. field is empty unless it exceeds the limit by itself.
func oversizedError(field string, size, limit int) *Error {
	return invalidField(cmp.Or(field, "request"), fmt.Sprintf("at most %d bytes per request", limit),
		fmt.Sprintf("the request has %d bytes, but the server accepts at most %d; send fewer items or shorter values",
			size, limit))
}

func invalidField(field, limit, message string) *Error {
	return &Error{
		Code:     codes.InvalidArgument,
		Reason:   "INVALID_FIELD",
		Message:  field + ": " + message,
		Metadata: map[string]string{"field": field, "limit": limit},
	}
}

// findString returns the path of a string in m that satisfies match, or "" if there is none.
func findString(m protoreflect.Message, match func(string) bool) (path string) {
	search := func(f protoreflect.FieldDescriptor, v protoreflect.Value) (suffix string, found bool) {
		if f.Kind() != protoreflect.MessageKind {
			return "", f.Kind() == protoreflect.StringKind && match(v.String())
		}
		nested := findString(v.Message(), match)
		return "." + nested, nested != ""
	}

	for f, v := range m.Range {
		switch {
		case f.IsMap():
			for key, value := range v.Map().Range {
				if _, found := search(f.MapValue(), value); found || match(key.String()) {
					return string(f.Name())
				}
			}
		case f.IsList():
			for i := range v.List().Len() {
				if suffix, found := search(f, v.List().Get(i)); found {
					return fmt.Sprintf("%s[%d]%s", f.Name(), i, suffix)
				}
			}
		default:
			if suffix, found := search(f, v); found {
				return string(f.Name()) + suffix
			}
		}
	}
	return ""
}
