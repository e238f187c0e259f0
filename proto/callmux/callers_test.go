package callmux

import (
	"testing"
	"testing/synctest"

	"github.com/lianadb/liana/proto/clocktest"
)

// startSender returns a stream without a connection, and a channel that is closed when it would send a frame.
func startSender(callers *Callers) (*clientStream, <-chan struct{}) {
	s := newClientStream(nil, callers)
	ready := make(chan struct{})
	go func() {
		s.waitForRecords()
		close(ready)
	}()
	return s, ready
}

func isClosed(c <-chan struct{}) bool {
	synctest.Wait()
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// The woken callers may have used another stream, so the last of them must release the frames of all streams.
func TestFrameWaitsForWokenCallers(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		callers := new(Callers)
		callers.active.Store(100)
		callers.woken.Store(2)
		first, firstReady := startSender(callers)
		first.enqueue(new(clientCall))

		callers.woken.Add(1)
		second, secondReady := startSender(callers)
		second.enqueue(new(clientCall))

		for resumed := range 4 {
			want(t, "the first frame is ready", isClosed(firstReady), resumed >= 2)
			want(t, "the second frame is ready", isClosed(secondReady), resumed >= 3)
			callers.resume()
		}
	})
}

func TestFrameWithHalfOfAllCallsDoesNotWait(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		callers := new(Callers)
		callers.active.Store(6)
		callers.woken.Store(3)
		s, ready := startSender(callers)

		for queued := 1; queued <= 3; queued++ {
			s.enqueue(new(clientCall))
			want(t, "the frame is ready", isClosed(ready), queued == 3)
		}
	})
}
