package rediscache

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
)

// replyBuffer collects a raw RESP reply. Values of known length are read straight into the buffer
// without an intermediate copy.
type replyBuffer []byte

// typicalValueBytes is the average RESP size of the entries and slot headers of a feed page.
const typicalValueBytes = 80

func (b *replyBuffer) Write(p []byte) (int, error) {
	*b = append(*b, p...)
	return len(p), nil
}

// ReadFrom implements io.ReaderFrom.
func (b *replyBuffer) ReadFrom(r io.Reader) (int64, error) {
	value, ok := r.(*io.LimitedReader)
	if !ok {
		all, err := io.ReadAll(r)
		*b = append(*b, all...)
		return int64(len(all)), err
	}
	from := len(*b)
	size := int(value.N)
	if cap(*b)-from < size {
		// Double the capacity. Growing by 25%, as append does, would copy large replies many times.
		*b = slices.Grow(*b, max(size, from))
	}
	*b = (*b)[:from+size]
	n, err := io.ReadFull(value, (*b)[from:])
	*b = (*b)[:from+n]
	return int64(n), err
}

// serverError is an error reply from Redis.
type serverError string

func (e serverError) Error() string { return "redis: " + string(e) }

var errMalformedReply = errors.New("rediscache: malformed MGET reply")

// parseMGetReply parses a RESP array of bulk strings. The values alias text, and missing keys are
// nil.
func parseMGetReply(text []byte) ([][]byte, error) {
	kind, rest, text, ok := cutLine(text)
	if ok && kind == '-' {
		return nil, serverError(rest)
	}

	n, err := strconv.Atoi(string(rest))
	if !ok || kind != '*' || err != nil || n < 0 || n > len(text)/3 { // Each value takes at least 3 bytes.
		return nil, errMalformedReply
	}

	values := make([][]byte, n)
	for i := range values {
		kind, rest, text, ok = cutLine(text)
		stringOrNull := kind == '$' || kind == '_'
		if !ok || !stringOrNull {
			return nil, fmt.Errorf("%w: cannot parse the value at index %d", errMalformedReply, i)
		}

		nullInRESP2 := len(rest) == 2 && rest[0] == '-'
		if kind == '_' || nullInRESP2 {
			continue
		}

		size, err := strconv.Atoi(string(rest))
		if err != nil || size < 0 || size > len(text)-2 {
			return nil, fmt.Errorf("%w: cannot parse the value at index %d", errMalformedReply, i)
		}
		values[i], text = text[:size:size], text[size+2:]
	}

	return values, nil
}

// cutLine splits off the first RESP line and its type byte.
func cutLine(text []byte) (kind byte, line, rest []byte, ok bool) {
	end := bytes.IndexByte(text, '\n')
	if end < 2 {
		return 0, nil, nil, false
	}
	return text[0], text[1 : end-1], text[end+1:], true
}
