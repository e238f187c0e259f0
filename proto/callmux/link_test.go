package callmux

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/test/bufconn"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// testLinks controls the links of an env.
type testLinks struct {
	dials   atomic.Int64
	serve   func(conn net.Conn) // if non-nil, it takes the place of the server
	refused bool                // the server does not admit links
	latest  atomic.Pointer[faultyConn]
}

// A faultyConn is the client's end of a link.
type faultyConn struct {
	net.Conn
	written     atomic.Int64
	dropsWrites atomic.Bool
	dropsReads  atomic.Bool
}

func (c *faultyConn) Write(b []byte) (int, error) {
	if c.dropsWrites.Load() {
		return len(b), nil
	}
	c.written.Add(int64(len(b)))
	return c.Conn.Write(b)
}

func (c *faultyConn) Read(b []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(b); err != nil || !c.dropsReads.Load() {
			return n, err
		}
	}
}

func (e *env) dialLink(ctx context.Context) (net.Conn, error) {
	e.links.dials.Add(1)
	serve := e.links.serve
	if serve == nil {
		serve = func(conn net.Conn) {
			e.server.AcceptLink(conn, conn, func(context.Context) bool { return !e.links.refused })
		}
	}

	listener := bufconn.Listen(LinkWriteBytes)
	go func() {
		if conn, err := listener.Accept(); err == nil {
			serve(conn)
		}
	}()

	conn, err := listener.DialContext(ctx)
	if err != nil {
		return nil, err
	}
	e.links.latest.Store(&faultyConn{Conn: conn})
	return e.links.latest.Load(), nil
}

func runLinked(t *testing.T, test func(*testing.T, *env)) {
	runWith(t, ServerConfig{OfferLink: func(context.Context) bool { return true }}, test)
}

// reopen lets the current stream become idle and end, and starts to open another.
func (e *env) reopen() {
	time.Sleep(time.Minute)
	e.openStream()
}

func TestLinkCarriesTheCalls(t *testing.T) {
	runLinked(t, func(t *testing.T, e *env) {
		text := strings.Repeat("x", 10_000)
		want(t, "response", e.call(t.Context(), text), text)
		if n := e.links.latest.Load().written.Load(); n < int64(len(text)) {
			t.Errorf("the link has carried %d bytes, want the whole request", n)
		}

		// Heartbeats must keep the link open during a slow call.
		want(t, "slow response", e.call(t.Context(), "25s"), "25s")
		want(t, "streams", e.opened.Load(), 1)
	})
}

func TestStreamCarriesTheCallsIfItsLinkFails(t *testing.T) {
	reply := func(text string) func(net.Conn) {
		return func(conn net.Conn) {
			_, _ = io.WriteString(conn, text)
			_, _ = io.Copy(io.Discard, conn)
		}
	}

	for name, change := range map[string]func(*env){
		"refused":    func(e *env) { e.links.refused = true },
		"closed":     func(e *env) { e.links.serve = func(conn net.Conn) { conn.Close() } },
		"silent":     func(e *env) { e.links.serve = reply("") },
		"HTTP/1.1":   func(e *env) { e.links.serve = reply("HTTP/1.1 400 Bad Request\r\n\r\n") },
		"other node": func(e *env) { e.links.serve = acceptWith(NewServer(ServerConfig{})) },
		"lost greeting": func(e *env) {
			e.links.serve = func(conn net.Conn) {
				mute := &faultyConn{Conn: conn}
				mute.dropsWrites.Store(true)
				acceptWith(e.server)(mute)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			runLinked(t, func(t *testing.T, e *env) {
				change(e)
				e.reopen()
				time.Sleep(openTimeout + time.Millisecond)
				want(t, "response", e.call(t.Context(), "5s"), "5s")
				want(t, "streams", e.opened.Load(), 2)

				e.reopen()
				want(t, "response of the next stream", e.call(t.Context(), "a"), "a")
				want(t, "attempts", e.links.dials.Load(), 2)

				time.Sleep(relinkInterval)
				e.reopen()
				want(t, "attempts after the interval", e.links.dials.Load(), 3)
			})
		})
	}
}

func acceptWith(s *Server) func(net.Conn) {
	return func(conn net.Conn) {
		s.AcceptLink(conn, conn, func(context.Context) bool { return true })
	}
}

func TestBrokenLinkFailsAndCancelsItsCalls(t *testing.T) {
	for name, fault := range map[string]func(*faultyConn){
		"closed": func(c *faultyConn) { c.Close() },
		"silent": func(c *faultyConn) {
			c.dropsReads.Store(true)
			c.dropsWrites.Store(true)
		},
		"silent toward the client": func(c *faultyConn) { c.dropsReads.Store(true) },
		"silent toward the server": func(c *faultyConn) { c.dropsWrites.Store(true) },
	} {
		t.Run(name, func(t *testing.T) {
			runLinked(t, func(t *testing.T, e *env) {
				result := e.start(t.Context(), "1h")
				start := time.Now()
				fault(e.links.latest.Load())

				want(t, "result", <-result, "Unavailable")
				if elapsed := time.Since(start); elapsed > 3*heartbeatInterval+heartbeatTimeout {
					t.Errorf("the call has failed after %v", elapsed)
				}
				synctest.Wait()
				want(t, "calls on the server", e.server.inFlight.Load(), 0)

				time.Sleep(reopenInterval)
				e.openStream()
				want(t, "response of the next stream", e.call(t.Context(), "a"), "a")
				want(t, "links", e.links.dials.Load(), 2)
			})
		})
	}
}

func TestLinkThatLosesItsResponsesBreaksAlthoughTheServerIsBusy(t *testing.T) {
	runLinked(t, func(t *testing.T, e *env) {
		e.links.latest.Load().dropsReads.Store(true)
		result := e.start(t.Context(), "a")
		for range 50 {
			time.Sleep(100 * time.Millisecond)
			e.start(t.Context(), "a")
		}

		select {
		case got := <-result:
			want(t, "result", got, "Unavailable")
		default:
			t.Error("the first call is still waiting")
		}
	})
}

func TestCallIsDeclinedIfItsStreamEndsBeforeTheFirstFrameArrives(t *testing.T) {
	runLinked(t, func(t *testing.T, e *env) {
		e.links.latest.Load().dropsWrites.Store(true)
		result := e.start(t.Context(), "a")
		close(e.stopping)
		want(t, "result", <-result, "declined")
		want(t, "started calls", e.started.Load(), 0)
	})
}

// openByHand opens a stream without a Client, and returns it with its ticket.
func (e *env) openByHand(t *testing.T) (pb.Multiplexer_MultiplexClient, []byte) {
	t.Helper()
	rpc, err := e.client.rpc.Multiplex(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	offer, _ := receiveReady(rpc)
	return rpc, offer
}

func TestTicketAdmitsOneLinkWhileItsStreamIsOpen(t *testing.T) {
	runLinked(t, func(t *testing.T, e *env) {
		admits := func(offer []byte) bool { return e.client.openLink(t.Context(), offer) != nil }

		_, offer := e.openByHand(t)
		wrong := bytes.Clone(offer)
		wrong[0]++
		want(t, "wrong ticket", admits(wrong), false)
		want(t, "right ticket", admits(offer), true)
		want(t, "used ticket", admits(offer), false)

		rpc, offer := e.openByHand(t)
		_ = rpc.CloseSend()
		synctest.Wait()
		want(t, "ticket of an ended stream", admits(offer), false)
	})
}

func TestBadFrameOnALinkEndsItsStream(t *testing.T) {
	first := record{kind: kindCancel}.appendTo(binary.LittleEndian.AppendUint32(nil, headerBytes))
	for want, frame := range map[string]string{
		"allowed: 61440": "\xff\xff\xff\xff",
		"is truncated":   "\x01\x00\x00\x00x",
	} {
		runLinked(t, func(t *testing.T, e *env) {
			rpc, offer := e.openByHand(t)
			l := e.client.openLink(t.Context(), offer)
			_, _ = l.conn.Write(append(first, frame...))

			if _, err := rpc.Recv(); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want an error with %q", err, want)
			}
		})
	}
}

func TestLinkThatIsNotReadLosesItsStream(t *testing.T) {
	runLinked(t, func(t *testing.T, e *env) {
		e.handle = func(context.Context, string) (string, error) { return strings.Repeat("x", 100_000), nil }
		_, offer := e.openByHand(t)
		l := e.client.openLink(t.Context(), offer)

		for id := range uint32(100) {
			_ = l.send(record{kind: kindCall, id: id, method: []byte(testMethod)}.appendTo(nil))
		}
		synctest.Wait()
		if e.server.inFlight.Load() == 0 {
			t.Fatal("the server has buffered all responses")
		}

		time.Sleep(maxSendTime + 2*lingerTime)
		want(t, "calls on the server", e.server.inFlight.Load(), 0)
	})
}

// FuzzLinkReceive compares the frames of a link with a reader that takes one at a time.
func FuzzLinkReceive(f *testing.F) {
	f.Add([]byte("\x01\x00\x00\x00a\x00\x00\x00\x00\x02\x00\x00\x00bc\x05\x00\x00\x00d"), uint16(16))
	f.Add([]byte("\x01\x00\x00\x00a\xff\xff\xff\xff"), uint16(100))
	f.Add(bytes.Repeat(append([]byte{0, 16, 0, 0}, make([]byte, 4096)...), 9), uint16(60_000))

	f.Fuzz(func(t *testing.T, input []byte, buffer uint16) {
		var wantRecords []byte
		for rest := input; len(rest) >= 4; {
			size := int64(binary.LittleEndian.Uint32(rest))
			if size > maxCallFrameBytes || size > int64(len(rest)-4) {
				break
			}
			wantRecords = append(wantRecords, rest[4:][:size]...)
			rest = rest[4+size:]
		}

		var got, records []byte
		var err error
		for l := (&link{in: bufio.NewReaderSize(bytes.NewReader(input), int(buffer))}); err == nil; {
			records, err = l.receive(records, maxCallFrameBytes)
			if len(records) > maxCallFrameBytes {
				t.Fatalf("got a frame of %d bytes", len(records))
			}
			got = append(got, records...)
		}
		if !bytes.Equal(got, wantRecords) {
			t.Errorf("got the records %x, want %x", got, wantRecords)
		}
	})
}
