package rawio

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// connect returns the two ends of a connection.
func connect(t *testing.T) (local net.Conn, remote *net.TCPConn) {
	t.Helper()
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	must(t, err)
	defer l.Close()

	local, err = net.Dial("tcp", l.Addr().String())
	must(t, err)
	t.Cleanup(func() { _ = local.Close() })

	remote, err = l.AcceptTCP()
	must(t, err)
	t.Cleanup(func() { _ = remote.Close() })
	return local, remote
}

func TestResultsMatchPackageNet(t *testing.T) {
	past := time.Unix(1, 0)
	for name, prepare := range map[string]func(local net.Conn, remote *net.TCPConn) error{
		"closed":         func(local net.Conn, _ *net.TCPConn) error { return local.Close() },
		"past deadline":  func(local net.Conn, _ *net.TCPConn) error { return local.SetDeadline(past) },
		"end of stream":  func(_ net.Conn, remote *net.TCPConn) error { return remote.CloseWrite() },
		"reset by peer":  func(_ net.Conn, remote *net.TCPConn) error { return reset(remote) },
		"data available": func(_ net.Conn, remote *net.TCPConn) error { return send(remote, "a") },
	} {
		results := func(wrap func(net.Conn) net.Conn) string {
			local, remote := connect(t)
			c := wrap(local)
			must(t, prepare(c, remote))

			var out strings.Builder
			for _, call := range []func([]byte) (int, error){c.Read, c.Write} {
				for _, size := range []int{4, 0} {
					n, err := call(make([]byte, size))
					fmt.Fprintf(&out, "%d, %T %v, cause %T, timeout %v, closed %v\n", n, err, err, errors.Unwrap(err),
						errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, net.ErrClosed))
				}
			}
			return strings.ReplaceAll(out.String(), fmt.Sprintf("%v->%v", c.LocalAddr(), c.RemoteAddr()), "addresses")
		}

		if got, want := results(Wrap), results(func(c net.Conn) net.Conn { return c }); got != want {
			t.Errorf("%s: got\n%swant\n%s", name, got, want)
		}
	}
}

func reset(c *net.TCPConn) error { return errors.Join(c.SetLinger(0), c.Close()) }

func send(c net.Conn, text string) error {
	_, err := io.WriteString(c, text)
	return err
}

// TryWrite fills the socket, and Write then needs many system calls for the rest.
func TestPartialWritesKeepTheStream(t *testing.T) {
	local, remote := connect(t)
	must(t, local.(*net.TCPConn).SetWriteBuffer(128<<10))
	must(t, remote.SetReadBuffer(128<<10))
	c := Wrap(local)

	want := make([]byte, 16*maxCallBytes+1)
	_, _ = rand.NewChaCha8([32]byte{}).Read(want)

	must(t, c.SetWriteDeadline(time.Unix(1, 0)))
	sent := TryWrite(c, want)
	if sent == 0 || sent == len(want) {
		t.Fatalf("TryWrite wrote %d of %d bytes, want a part", sent, len(want))
	}
	must(t, c.SetWriteDeadline(time.Time{}))

	var writer sync.WaitGroup
	defer writer.Wait()
	writer.Go(func() {
		defer c.Close()
		if n, err := c.Write(want[sent:]); n != len(want)-sent || err != nil {
			t.Errorf("Write returned %d, %v; want %d", n, err, len(want)-sent)
		}
	})

	got, err := io.ReadAll(Wrap(remote))
	if err != nil || !bytes.Equal(got, want) {
		t.Errorf("read %d bytes with error %v, want the %d that were written", len(got), err, len(want))
	}
	if n := TryWrite(c, want); n != 0 {
		t.Errorf("TryWrite wrote %d bytes after Close", n)
	}
}

func TestOtherConnectionsAreLeftAlone(t *testing.T) {
	c, _ := net.Pipe()
	if Wrap(c) != c || Wrap(nil) != nil || TryWrite(c, []byte{1}) != 0 {
		t.Error("a connection that is not a socket was wrapped or written to")
	}
}

func TestCallsDoNotAllocate(t *testing.T) {
	local, remote := connect(t)
	sender, receiver, b := Wrap(local), Wrap(remote), make([]byte, 1)

	allocs := testing.AllocsPerRun(100, func() {
		_, err := sender.Write(b)
		must(t, err)
		_, err = receiver.Read(b)
		must(t, err)
	})
	if allocs != 0 {
		t.Errorf("a write and a read make %v allocations, want 0", allocs)
	}
}
