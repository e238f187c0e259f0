package callmux

import (
	"runtime"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// sendLoop sends frames until the stream is drained. After a send fails, it discards all later
// frames. Otherwise the client could receive the end record without an earlier response, and would
// conclude that a completed call was never started.
func (s *serverStream) sendLoop() {
	timeout := time.AfterFunc(maxSendTime, s.abort)
	timeout.Stop()

	var frame pb.CallFrame
	failed := false
	for last := false; !last; {
		var l *link
		l, last = s.nextFrame(&frame)
		if failed {
			continue
		}

		timeout.Reset(maxSendTime)
		err := s.send(&frame, l)
		if !timeout.Stop() {
			return // abort ends the stream.
		}
		if err != nil {
			failed = true
			s.drain(err)
		}
	}

	close(s.ended)
}

// send sends a frame. Its records go to l unless that is nil.
func (s *serverStream) send(frame *pb.CallFrame, l *link) error {
	if len(frame.Records) == 0 && frame.Announcement == nil {
		return s.sendHeartbeat()
	}
	if l == nil {
		return s.rpc.Send(frame)
	}

	if frame.Announcement != nil {
		if err := s.rpc.Send(&pb.CallFrame{Announcement: frame.Announcement}); err != nil {
			return err
		}
	}
	if len(frame.Records) == 0 {
		return nil
	}
	return l.send(frame.Records)
}

// abort ends a stream whose sendLoop is blocked. It cancels the calls and discards their responses.
func (s *serverStream) abort() {
	s.drain(status.Errorf(codes.ResourceExhausted, "the client did not read its responses for %v", maxSendTime))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.finished = true
	s.unsent = nil
	s.writable.Broadcast()
	close(s.ended)
}

// nextFrame waits for something to send and stores it in frame. It takes ownership of the frame's previous
// buffer, in which the stream collects the next records. l is the link for those, or nil.
func (s *serverStream) nextFrame(frame *pb.CallFrame) (l *link, last bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.unsent) == 0 && s.announcement == nil && !s.heartbeat && (!s.draining || len(s.calls) > 0) {
		s.sendable.Wait()
	}

	// Handlers that waited for the same event become runnable together, but the scheduler runs this goroutine right
	// after the first of them. Yielding lets their responses share a frame.
	if len(s.calls) > 0 && s.queue.head == nil {
		s.mu.Unlock()
		runtime.Gosched()
		s.mu.Lock()
	}

	frame.Records, s.unsent = s.unsent, frame.Records[:0]
	frame.Announcement, s.announcement = s.announcement, nil
	s.heartbeat = false
	s.quiet = s.quiet && len(frame.Records) == 0
	s.writable.Broadcast()
	if s.finished = s.draining && len(s.calls) == 0; s.finished {
		frame.Records = record{kind: kindEnd}.appendTo(frame.Records)
	}
	if s.linked {
		l = s.link
	}
	return l, s.finished
}
