package server

import "encoding/binary"

// HTTP/2 framing, from RFC 9113, sections 3.4, 4.1 and 6.
const (
	clientPrefaceLen = 24
	frameHeaderLen   = 9

	frameData      = 0
	frameHeaders   = 1
	frameRSTStream = 3
	flagEndStream  = 1
	flagPadded     = 8
)

// frameHeader is the header of an HTTP/2 frame.
type frameHeader [frameHeaderLen]byte

func (h frameHeader) length() int    { return int(binary.BigEndian.Uint32(h[:]) >> 8) }
func (h frameHeader) kind() byte     { return h[3] }
func (h frameHeader) stream() uint32 { return binary.BigEndian.Uint32(h[5:]) &^ (1 << 31) }

func (h frameHeader) has(flag byte) bool { return h[4]&flag != 0 }

// endsResponse reports whether the frame is the last that a gRPC server sends on its stream.
func (h frameHeader) endsResponse() bool {
	isTrailers := h.kind() == frameHeaders && h.has(flagEndStream)
	return h.kind() == frameRSTStream || isTrailers
}

// frameScanner finds the frame headers in one direction of an HTTP/2 connection.
type frameScanner struct {
	header frameHeader
	filled int // bytes of the header read so far
	skip   int // bytes before the next header
}

// remaining returns the number of bytes up to the end of the current header or payload.
func (s *frameScanner) remaining() int {
	if s.skip > 0 {
		return s.skip
	}
	return frameHeaderLen - s.filled
}

// scan consumes b and calls visit each time it has read a complete frame header.
func (s *frameScanner) scan(b []byte, visit func(frameHeader)) {
	for len(b) > 0 {
		n := min(len(b), s.remaining())
		if s.skip > 0 {
			s.skip -= n
		} else if s.filled += copy(s.header[s.filled:], b); s.filled == frameHeaderLen {
			s.filled, s.skip = 0, s.header.length()
			visit(s.header)
		}
		b = b[n:]
	}
}
