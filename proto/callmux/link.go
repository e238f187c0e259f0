package callmux

import (
	"bufio"
	"encoding/binary"
	"io"
	"net"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	// linkGreeting starts a link in both directions. A proxy rejects it without waiting for more: it has the form of a
	// whole HTTP/1.1 request, and with the ticket it is longer than the preface of HTTP/2.
	linkGreeting = "LIANA LINK 1\r\n\r\n"

	frameSizeBytes  = 4
	linkBufferBytes = 32 << 10
)

// A ticket is the secret with which a link joins its stream.
type ticket [16]byte

// A link is a plain connection that carries the records of one stream. The package comment describes its format. One
// goroutine may send while another receives.
type link struct {
	conn net.Conn
	in   *bufio.Reader // reads conn
	out  []byte
}

func (l *link) close() { _ = l.conn.Close() }

// send writes one frame. If that fails, it closes the link, so that the receiving goroutine notices.
func (l *link) send(records []byte) error {
	frame := binary.LittleEndian.AppendUint32(l.out[:0], uint32(len(records)))
	frame = append(frame, records...)
	if cap(frame) <= maxReusedFrameBytes {
		l.out = frame
	}

	_, err := l.conn.Write(frame)
	if err != nil {
		l.close()
	}
	return err
}

// receive waits for a frame of at most limit bytes, and returns its records. It may use the memory of buf.
//
// It adds the frames that have arrived with that one, up to fullFrameBytes. Their calls can then share their work.
func (l *link) receive(buf []byte, limit int) ([]byte, error) {
	header, err := l.in.Peek(frameSizeBytes)
	if err != nil {
		return nil, errLinkBroke(err)
	}

	size := int64(binary.LittleEndian.Uint32(header))
	if size > int64(limit) {
		return nil, errFrameSize(size, limit)
	}

	_, _ = l.in.Discard(frameSizeBytes)
	records := slices.Grow(buf[:0], max(int(size), min(l.in.Buffered(), fullFrameBytes)))[:size]
	if _, err := io.ReadFull(l.in, records); err != nil {
		return nil, errLinkBroke(err)
	}

	for l.in.Buffered() >= frameSizeBytes {
		next, _ := l.in.Peek(l.in.Buffered())
		end := frameSizeBytes + int64(binary.LittleEndian.Uint32(next))
		if end > int64(len(next)) || int64(len(records))+end > fullFrameBytes {
			break
		}

		records = append(records, next[frameSizeBytes:end]...)
		_, _ = l.in.Discard(int(end))
	}
	return records, nil
}

// readGreeting reports whether the other side has begun with linkGreeting.
func (l *link) readGreeting() bool {
	var greeting [len(linkGreeting)]byte
	_, err := io.ReadFull(l.in, greeting[:])
	return err == nil && string(greeting[:]) == linkGreeting
}

func errLinkBroke(err error) error {
	return status.Errorf(codes.Unavailable, "the connection for its frames has ended: %v", err)
}
