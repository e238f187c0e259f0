package rediscache

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"

	"github.com/lianadb/liana/cache"
)

// replyBuffer gathers a reply as it comes. Values, of which it is told how long they are, are read
// to their place at once.
type replyBuffer []byte

// typicalValueBytes is how many bytes a small entry, or a p, takes in a reply.
const typicalValueBytes = 32

// chunkValueBytes is how many bytes a chunk takes in a reply.
const chunkValueBytes = len("$264\r\n") + numberSize + cache.ChunkBytes + len("\r\n")

// estimateValueBytes is about how many bytes the value of a key takes in a reply. A p may be taken for a chunk.
func estimateValueBytes(key string) int {
	if at := tagSize + genDigits; len(key) > at && key[at] == letterChunk {
		return chunkValueBytes
	}
	return typicalValueBytes
}

func (t *replyBuffer) Write(p []byte) (int, error) {
	*t = append(*t, p...)
	return len(p), nil
}

// ReadFrom implements io.ReaderFrom.
func (t *replyBuffer) ReadFrom(r io.Reader) (int64, error) {
	value, ok := r.(*io.LimitedReader)
	if !ok {
		all, err := io.ReadAll(r)
		*t = append(*t, all...)
		return int64(len(all)), err
	}
	from, size := len(*t), int(value.N)
	if cap(*t)-from < size {
		// Twice as much: append grows by a quarter, and would copy windows again and again.
		*t = slices.Grow(*t, max(size, from))
	}
	*t = (*t)[:from+size]
	n, err := io.ReadFull(value, (*t)[from:])
	*t = (*t)[:from+n]
	return int64(n), err
}

// serverError is an error that Redis answered.
type serverError string

func (e serverError) Error() string { return "redis: " + string(e) }

var errMalformedReply = errors.New("rediscache: a reply that is no list of values")

// parseMGetReply reads the reply to an MGET as it came: an array of strings, of which those
// that are absent are nil. The values stay in text.
func parseMGetReply(text []byte) ([][]byte, error) {
	kind, rest, text, ok := cutLine(text)
	if ok && kind == '-' {
		return nil, serverError(rest)
	}
	n, err := strconv.Atoi(string(rest))
	if !ok || kind != '*' || err != nil || n < 0 || n > len(text)/3 { // a value takes 3 bytes at least
		return nil, errMalformedReply
	}
	values := make([][]byte, n)
	for i := range values {
		if kind, rest, text, ok = cutLine(text); !ok || kind != '$' && kind != '_' {
			return nil, fmt.Errorf("%w: value %d", errMalformedReply, i)
		}
		if kind == '_' || len(rest) == 2 && rest[0] == '-' {
			continue
		}
		size, err := strconv.Atoi(string(rest))
		if err != nil || size < 0 || size > len(text)-2 {
			return nil, fmt.Errorf("%w: value %d", errMalformedReply, i)
		}
		values[i], text = text[:size:size], text[size+2:]
	}
	return values, nil
}

// cutLine cuts off the first line, and its first byte, which says what it is.
func cutLine(text []byte) (kind byte, line, rest []byte, ok bool) {
	end := bytes.IndexByte(text, '\n')
	if end < 2 {
		return 0, nil, nil, false
	}
	return text[0], text[1 : end-1], text[end+1:], true
}
