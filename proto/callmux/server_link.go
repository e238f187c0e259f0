package callmux

import (
	"bufio"
	"context"
	"crypto/rand"
	"io"
	"net"
	"time"
)

const (
	// heartbeatInterval is how often a stream with a link sends a heartbeat.
	heartbeatInterval = time.Second
	// lingerTime is how long a stream waits after its end record for the client to close the link. If the server closed
	// a socket while calls arrive, the client's system could discard the last responses.
	lingerTime = time.Second
)

// StartsLink waits for the first byte of a connection, and reports whether it is for [Server.AcceptLink]. Otherwise it
// is for gRPC.
func StartsLink(in *bufio.Reader) bool {
	first, err := in.Peek(1)
	return err == nil && first[0] == linkGreeting[0]
}

// AcceptLink takes ownership of a connection, and joins it to the stream whose ticket it has. It returns when that has
// succeeded or failed. in must read conn, and the Close method of conn must not wait for the client.
//
// admit gets the context of that stream. If it returns false, the connection is closed, and the stream goes on without.
func (s *Server) AcceptLink(conn net.Conn, in io.Reader, admit func(stream context.Context) bool) {
	l := newLink(conn, in)
	stream := s.redeemTicket(l)
	if stream == nil || !admit(stream.values) || !stream.attach(l) {
		l.close()
		return
	}

	// The stream writes nothing before the client's first frame. If this write fails, so does the next read.
	_, _ = io.WriteString(conn, linkGreeting)
	go stream.receiveLinkLoop(l)
	go stream.heartbeatLoop()
}

// redeemTicket reads the start of a link, and returns its stream or nil. A ticket is valid only once.
func (s *Server) redeemTicket(l *link) *serverStream {
	if !l.readGreeting() {
		return nil
	}

	var t ticket
	if _, err := io.ReadFull(l.in, t[:]); err != nil {
		return nil
	}

	value, _ := s.tickets.LoadAndDelete(t)
	stream, _ := value.(*serverStream)
	return stream
}

// offerLink returns the payload of a stream's ready record. The caller must call withdraw when the stream has ended.
func (s *Server) offerLink(stream *serverStream) (payload []byte, withdraw func()) {
	if s.cfg.OfferLink == nil || !s.cfg.OfferLink(stream.values) {
		return nil, func() {}
	}

	var t ticket
	_, _ = rand.Read(t[:]) // It never fails.
	s.tickets.Store(t, stream)
	return t[:], func() { s.tickets.Delete(t) }
}

// attach makes l the link of the stream, unless that is ending.
func (s *serverStream) attach(l *link) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.draining {
		return false
	}
	s.link = l
	s.linkClosed = make(chan struct{})
	return true
}

// receiveLinkLoop dispatches the frames of the stream's link until that ends.
func (s *serverStream) receiveLinkLoop(l *link) {
	defer close(s.linkClosed)
	defer l.close()

	// A client may give up on a link after the server has accepted it. Only the first frame shows that it has not.
	records, err := l.receive(nil, maxCallFrameBytes)
	if err != nil {
		return
	}

	s.mu.Lock()
	s.linked = true
	s.mu.Unlock()

	for err == nil {
		if err = s.dispatch(records); err == nil {
			records, err = l.receive(nil, maxCallFrameBytes) // The calls keep the memory of their frame.
		}
	}

	s.mu.Lock()
	finished := s.finished
	s.mu.Unlock()
	if !finished {
		s.drain(err)
	}
}

// heartbeatLoop makes sendLoop send heartbeats until the link has closed.
func (s *serverStream) heartbeatLoop() {
	for tick := time.Tick(heartbeatInterval); ; {
		select {
		case <-s.linkClosed:
			return
		case <-tick:
		}

		s.mu.Lock()
		s.heartbeat = true
		s.sendable.Signal()
		s.mu.Unlock()
	}
}

// checkLink handles the client's heartbeat on the stream.
func (s *serverStream) checkLink() {
	s.mu.Lock()
	l := s.link
	s.mu.Unlock()

	if l != nil {
		l.expectHeartbeat(s.drain)
	}
}

// closeLink closes the link of a stream that has ended, if it has one.
func (s *serverStream) closeLink() {
	s.mu.Lock()
	l := s.link
	s.mu.Unlock()
	if l == nil {
		return
	}

	select {
	case <-s.linkClosed:
	case <-time.After(lingerTime):
	}
	l.close()
	<-s.linkClosed
}
