package callmux

import (
	"encoding/binary"
	"math"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	// MaxRequestBytes is the size of the largest request that is multiplexed. A larger one would
	// delay other calls and gain little.
	MaxRequestBytes = 32 << 10
	// MaxTraceparentBytes limits the trace context of a call.
	MaxTraceparentBytes = 128
	// fullFrameBytes is the size at which the client stops adding calls to a frame. A frame thus stays
	// below maxCallFrameBytes.
	fullFrameBytes = 24 << 10
	// maxCallFrameBytes limits a frame from the client, because a waiting call can keep its whole frame
	// in memory. It is below 64 KiB, the lowest message limit that a server can have.
	maxCallFrameBytes = 60 << 10
	// maxStreamCalls limits the calls in flight on one stream.
	maxStreamCalls = 512
	// maxReusedBytes is the capacity of the largest buffer that is reused for another call.
	maxReusedBytes = 64 << 10

	headerBytes = 14
	maxTimeout  = math.MaxUint32 * time.Microsecond
)

// kind is the type of a record. The package comment describes the values.
type kind byte

const (
	kindCall kind = iota + 1
	kindCancel
	kindReady
	kindResponse
	kindError
	kindDeclined
	kindEnd
	kindTrace
)

var errMalformed = status.Error(codes.InvalidArgument,
	"records: a multiplexed record is truncated, has an unknown kind or reuses a call ID")

var errMalformedTrace = status.Errorf(codes.InvalidArgument,
	"records: a trace record must have at most %d bytes and directly precede its call", MaxTraceparentBytes)

func errFrameSize(size int64, limit int) error {
	return status.Errorf(codes.InvalidArgument, "records: got %d bytes (allowed: %d)", size, limit)
}

type record struct {
	kind            kind
	id              uint32
	timeout         time.Duration // at most maxTimeout
	method, payload []byte
}

func (r record) appendTo(b []byte) []byte {
	b = append(b, byte(r.kind))
	b = binary.LittleEndian.AppendUint32(b, r.id)
	b = binary.LittleEndian.AppendUint32(b, uint32(r.timeout/time.Microsecond))
	b = append(b, byte(len(r.method)))
	b = binary.LittleEndian.AppendUint32(b, uint32(len(r.payload)))
	return append(append(b, r.method...), r.payload...)
}

// cutRecord decodes the first record of b. The record refers to the memory of b.
func cutRecord(b []byte) (r record, rest []byte, err error) {
	if len(b) < headerBytes {
		return r, nil, errMalformed
	}
	start := headerBytes + int64(b[9])
	end := start + int64(binary.LittleEndian.Uint32(b[10:]))
	if end > int64(len(b)) {
		return r, nil, errMalformed
	}
	return record{
		kind:    kind(b[0]),
		id:      binary.LittleEndian.Uint32(b[1:]),
		timeout: time.Duration(binary.LittleEndian.Uint32(b[5:])) * time.Microsecond,
		method:  b[headerBytes:start],
		payload: b[start:end:end],
	}, b[end:], nil
}

// cutTracedRecord is like cutRecord, but decodes a trace record together with its call record.
func cutTracedRecord(b []byte) (r record, traceparent, rest []byte, err error) {
	first, rest, err := cutRecord(b)
	if err != nil {
		return first, nil, rest, err
	}
	if first.kind != kindTrace {
		return first, nil, rest, nil
	}

	r, rest, err = cutRecord(rest)
	if err != nil || r.kind != kindCall || r.id != first.id || len(first.payload) > MaxTraceparentBytes {
		return record{}, nil, nil, errMalformedTrace
	}
	return r, first.payload, rest, nil
}
