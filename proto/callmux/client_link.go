package callmux

import (
	"context"
	"errors"
	"io"
	"time"
)

const (
	// LinkWriteBytes is how much the connection from [ClientConfig.DialLink] must accept without blocking, even if
	// nothing reaches the server. Callers write their own frames, and nothing could interrupt them.
	LinkWriteBytes = maxUnconfirmedBytes + maxCallFrameBytes

	// relinkInterval is how long a client does without links after one has failed to open. A proxy is the usual reason.
	relinkInterval = 10 * time.Minute
)

// tryLink opens a link for the payload of a ready record. It returns nil if the stream must carry its own records.
// Only the goroutine that opens a stream may call it.
func (c *Client) tryLink(ctx context.Context, offer []byte) *link {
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

func (c *Client) openLink(ctx context.Context, ticket []byte) *link {
	conn, err := c.cfg.DialLink(ctx)
	if err != nil {
		return nil
	}

	l := newLink(conn, conn)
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
	frame, err := s.rpc.Recv()
	for err == nil && len(frame.Records) == 0 {
		if frame.Announcement == nil {
			s.answerHeartbeat()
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

// answerHeartbeat checks the link, and makes sendLoop send a heartbeat so that the server can do the same.
func (s *clientStream) answerHeartbeat() {
	s.link.expectHeartbeat(func(err error) { s.end(brokenResult(err)) })

	s.mu.Lock()
	defer s.mu.Unlock()
	s.heartbeat = true
	s.sendable.Signal()
}

// sendHeartbeatLocked releases the lock while it sends.
func (s *clientStream) sendHeartbeatLocked() error {
	s.heartbeat = false
	s.sending = true
	s.mu.Unlock()

	err := s.link.sendHeartbeat(s.rpc)

	s.mu.Lock()
	s.sending = false
	return err
}

func startsWith(records []byte, k kind) bool {
	r, _, err := cutRecord(records)
	return err == nil && r.kind == k
}
