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

	var out outgoing
	failed := false
	for last := false; !last; {
		last = s.nextFrame(&out)
		if failed {
			continue
		}

		timeout.Reset(maxSendTime)
		err := s.send(&out)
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

// outgoing is what sendLoop sends next.
type outgoing struct {
	frame     pb.CallFrame
	link      *link // nil unless the server has accepted one
	linked    bool  // the link carries the records
	heartbeat bool
}

func (s *serverStream) send(out *outgoing) error {
	if out.heartbeat {
		if err := out.link.sendHeartbeat(s.rpc); err != nil {
			return err
		}
	}

	frame := &out.frame
	if len(frame.Records) > 0 && !out.linked {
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
	return out.link.send(frame.Records)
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

// nextFrame waits for something to send and stores it in out. It takes ownership of the frame's previous
// buffer, in which the stream collects the next records.
func (s *serverStream) nextFrame(out *outgoing) (last bool) {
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

	frame := &out.frame
	frame.Records, s.unsent = s.unsent, frame.Records[:0]
	frame.Announcement, s.announcement = s.announcement, nil
	out.heartbeat, s.heartbeat = s.heartbeat, false
	out.link, out.linked = s.link, s.linked
	s.writable.Broadcast()
	if s.finished = s.draining && len(s.calls) == 0; s.finished {
		frame.Records = record{kind: kindEnd}.appendTo(frame.Records)
	}
	return s.finished
}
