package callmux

import (
	"bufio"
	"context"
	"errors"
	"io"
	"sync/atomic"
	"time"
)

const (
	// LinkWriteBytes is how much the connection from [ClientConfig.DialLink] must accept without blocking, even if
	// nothing reaches the server. Callers write their own frames, and nothing could interrupt them.
	LinkWriteBytes = maxUnconfirmedBytes + maxCallFrameBytes

	// heartbeatTimeout is how long a link may stay silent after a heartbeat has arrived on its stream.
	heartbeatTimeout = 2 * time.Second
	// relinkInterval is how long a client does without links after one has failed to open. A proxy is the usual reason.
	relinkInterval = 10 * time.Minute
)

// A clientLink is the client's side of a link.
type clientLink struct {
	link
	reads atomic.Uint64 // counts the reads of the connection, which show progress even within a large frame
}

// Read reads from the connection.
func (l *clientLink) Read(b []byte) (int, error) {
	defer l.reads.Add(1)
	return l.conn.Read(b)
}

var errSilentLink = errors.New("the connection for its frames is silent")

// tryLink opens a link for the payload of a ready record. It returns nil if the stream must carry its own records.
// Only the goroutine that opens a stream may call it.
func (c *Client) tryLink(ctx context.Context, offer []byte) *clientLink {
	if c.cfg.DialLink == nil || len(offer) != len(ticket{}) || time.Now().Before(c.nextLink) {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, c.openTimeout())
	defer cancel()

	l := c.openLink(ctx, offer)
	if l == nil {
		c.nextLink = time.Now().Add(relinkInterval)
	}
	return l
}

func (c *Client) openLink(ctx context.Context, ticket []byte) *clientLink {
	conn, err := c.cfg.DialLink(ctx)
	if err != nil {
		return nil
	}

	l := &clientLink{link: link{conn: conn}}
	l.in = bufio.NewReaderSize(l, linkBufferBytes)
	stop := context.AfterFunc(ctx, l.close)
	_, err = conn.Write(append([]byte(linkGreeting), ticket...))
	accepted := err == nil && l.readGreeting()
	if !stop() || !accepted {
		l.close()
		return nil
	}
	return l
}

// receiveLinkLoop is receiveLoop for a stream with a link.
func (s *clientStream) receiveLinkLoop() {
	var buf []byte
	var err error
	for err == nil {
		var records []byte
		if records, err = s.link.receive(buf, maxFrameBytes); err == nil {
			err = s.dispatch(records)
		}
		if cap(records) <= maxReusedFrameBytes {
			buf = records
		}
	}
	s.end(brokenResult(err))
}

// watchLoop reads the gRPC stream beside a link, so that its announcements arrive and the link ends with it.
func (s *clientStream) watchLoop() {
	var reads uint64 // at the previous heartbeat
	frame, err := s.rpc.Recv()
	for err == nil && len(frame.Records) == 0 {
		if frame.Announcement == nil {
			s.expectHeartbeat(reads)
			reads = s.link.reads.Load()
		}
		frame, err = s.rpc.Recv()
	}

	switch {
	case errors.Is(err, io.EOF): // The last responses may still be on their way.
		_ = s.link.conn.SetReadDeadline(time.Now().Add(closeTimeout))
	case err != nil:
		s.end(brokenResult(err))
	case startsWith(frame.Records, kindEnd): // The stream has ended before the first frame of the link arrived.
		s.end(result{kind: kindDeclined})
	default:
		s.end(brokenResult(errMalformed))
	}
}

// expectHeartbeat breaks the stream unless the link soon has had more than the given number of reads. The link's part
// of a heartbeat may arrive before or after the stream's.
func (s *clientStream) expectHeartbeat(reads uint64) {
	time.AfterFunc(heartbeatTimeout, func() {
		if s.link.reads.Load() == reads {
			s.end(brokenResult(errSilentLink))
		}
	})
}

func startsWith(records []byte, k kind) bool {
	r, _, err := cutRecord(records)
	return err == nil && r.kind == k
}
