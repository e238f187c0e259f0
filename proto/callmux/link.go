package callmux

import (
	"bufio"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

const (
	// linkGreeting starts a link in both directions. A proxy rejects it without waiting for more: it has the form of a
	// whole HTTP/1.1 request, and with the ticket it is longer than the preface of HTTP/2.
	linkGreeting = "LIANA LINK 1\r\n\r\n"

	// heartbeatTimeout is how long a link may stay silent after a heartbeat has arrived on its stream.
	heartbeatTimeout = 2 * time.Second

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

	reads            atomic.Uint64 // counts the reads of conn, which show progress even within a large frame
	readsAtHeartbeat uint64        // belongs to the goroutine that reads the stream
}

// newLink returns a link that writes to conn, and reads it through in.
func newLink(conn net.Conn, in io.Reader) *link {
	l := &link{conn: conn}
	l.in = bufio.NewReaderSize(countingReader{in, &l.reads}, linkBufferBytes)
	return l
}

type countingReader struct {
	io.Reader
	reads *atomic.Uint64
}

func (r countingReader) Read(b []byte) (int, error) {
	defer r.reads.Add(1)
	return r.Reader.Read(b)
}

var errSilentLink = status.Error(codes.Unavailable, "the connection for its frames is silent")

// expectHeartbeat notes a heartbeat on the stream. It calls fail if the link has been silent since the previous one,
// and stays so. The link's part of a heartbeat may arrive before or after the stream's.
func (l *link) expectHeartbeat(fail func(error)) {
	before := l.readsAtHeartbeat
	if l.readsAtHeartbeat = l.reads.Load(); l.readsAtHeartbeat != before {
		return
	}

	time.AfterFunc(heartbeatTimeout, func() {
		if l.reads.Load() == before {
			fail(errSilentLink)
		}
	})
}

// sendHeartbeat sends an empty message on the stream, and an empty frame. It returns only the error of the stream,
// because the goroutine that receives the frames decides what the end of the link means.
func (l *link) sendHeartbeat(stream interface{ Send(*pb.CallFrame) error }) error {
	err := stream.Send(new(pb.CallFrame))
	_ = l.send(nil)
	return err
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
