package client

import (
	"encoding/binary"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// feedResponse is the response to a FeedQuery. It decodes into the columns of the previous response, which the
// generated code cannot do. That saves a tenth of the client's CPU time.
type feedResponse struct{ pb.GetVerticesResponse }

// Field numbers of GetVerticesResponse, and of the values in its columns.
const (
	fieldCounts      = 1
	fieldMetrics     = 2
	fieldViewerEdges = 3
	fieldToken       = 4

	fieldValues = 1
)

// DecodeSelf implements protocodec.SelfDecoder. It skips the fields that a FeedQuery cannot ask for.
func (r *feedResponse) DecodeSelf(b []byte) error {
	r.Counts = r.Counts[:0]
	r.Metrics = r.Metrics[:0]
	r.ViewerEdges = r.ViewerEdges[:0]
	r.Token = ""

	for len(b) > 0 {
		number, value, rest, ok := cutField(b)
		switch number {
		case fieldCounts:
			ok = decodeColumn(&addColumn(&r.Counts).Values, value, toInt64)
		case fieldMetrics:
			ok = decodeColumn(&addColumn(&r.Metrics).Values, value, toInt64)
		case fieldViewerEdges:
			ok = decodeColumn(&addColumn(&r.ViewerEdges).Exists, value, protowire.DecodeBool)
		case fieldToken:
			r.Token = string(value)
		}

		if !ok {
			return errMalformed
		}
		b = rest
	}
	return nil
}

func toInt64(v uint64) int64 { return int64(v) }

// addColumn appends a column and returns it. It reuses one that the slice had before.
func addColumn[C any](columns *[]*C) *C {
	n := len(*columns)
	*columns = slices.Grow(*columns, 1)[:n+1]
	if (*columns)[n] == nil {
		(*columns)[n] = new(C)
	}
	return (*columns)[n]
}

// decodeColumn replaces *values with those of an encoded column, and reports whether that is well-formed.
func decodeColumn[T any](values *[]T, column []byte, convert func(uint64) T) bool {
	decoded := (*values)[:0]
	for len(column) > 0 {
		number, varints, rest, ok := cutField(column)
		if !ok {
			return false
		}

		for number == fieldValues && len(varints) > 0 {
			v, n := binary.Uvarint(varints)
			if n <= 0 {
				return false
			}
			decoded = append(decoded, convert(v))
			varints = varints[n:]
		}
		column = rest
	}

	*values = decoded
	return true
}

// cutField returns the first field of an encoded message, without its tag and length. number is 0 unless ok is true.
func cutField(b []byte) (number protowire.Number, value, rest []byte, ok bool) {
	number, wireType, n := protowire.ConsumeTag(b)
	if n < 0 {
		return 0, nil, nil, false
	}

	b = b[n:]
	if wireType == protowire.BytesType {
		value, n = protowire.ConsumeBytes(b)
	} else {
		n = protowire.ConsumeFieldValue(number, wireType, b)
		value = b[:max(n, 0)]
	}
	if n < 0 {
		return 0, nil, nil, false
	}
	return number, value, b[n:], true
}
