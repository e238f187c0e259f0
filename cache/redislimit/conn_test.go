package redislimit

import (
	"errors"
	"io"
	"net"
	"strings"
	"testing"
)

// fakeServer sends data in pieces of at most step bytes.
type fakeServer struct {
	net.Conn
	data *strings.Reader
	step int
}

func (s fakeServer) Read(b []byte) (int, error) { return s.data.Read(b[:min(len(b), s.step)]) }
func (fakeServer) Write(b []byte) (int, error)  { return len(b), nil }
func (fakeServer) RemoteAddr() net.Addr         { return nil }

func newConn(data string, step int) *conn {
	return &conn{Conn: fakeServer{data: strings.NewReader(data), step: step}, scanner: scanner{limit: 20_000}}
}

func TestOnlyCompleteRepliesAreDelivered(t *testing.T) {
	for _, reply := range []string{
		"+OK\r\n", "-ERR a message that is longer than any header\r\n", "$-1\r\n", "*-1\r\n", "*0\r\n", "$0\r\n\r\n",
		"$9\r\n*999999\r\n\r\n", "*2\r\n*1\r\n:1\r\n_\r\n", "%1\r\n,1.5\r\n~1\r\n#t\r\n", "|1\r\n+a\r\n+b\r\n(1\r\n",
		">2\r\n=5\r\ntxt:a\r\n!1\r\nE\r\n", "$6000\r\n" + strings.Repeat("x", 6000) + "\r\n",
	} {
		for step := 1; step < 100; step++ {
			got, err := io.ReadAll(newConn(reply+reply+reply[:len(reply)-1], step))
			if err != nil || string(got) != reply+reply {
				t.Fatalf("%.40q in steps of %d: got %.80q, %v", reply, step, got, err)
			}
		}
	}
}

func TestBadRepliesAreRejected(t *testing.T) {
	replies := []string{
		"\n", "HTTP/1.1 400\r\n", "$?\r\n", "$-2\r\n", "|-1\r\n", "*1000\r\n", "*400\r\n*400\r\n",
		"$" + strings.Repeat("0", 30) + "2000000000\r\n", "+" + strings.Repeat("x", 20_000),
		strings.Repeat("*1\r\n", maxDepth+1), strings.Repeat("|0\r\n", maxDepth+1),
	}
	for _, kind := range "$!=*~>%|" {
		replies = append(replies, string(kind)+"2000000000\r\n", string(kind)+"9223372036854775807\r\n")
	}
	for _, reply := range replies {
		if got, err := io.ReadAll(newConn(reply, 3)); len(got) > 0 || !errors.Is(err, ErrBadReply) {
			t.Errorf("%.40q: got %.40q, %v", reply, got, err)
		}
	}
}

func TestLimitAppliesToARoundTrip(t *testing.T) {
	c := newConn(strings.Repeat(":1\r\n", 20_000), 4)
	for range 10_000 {
		_, _ = c.Write(nil)
		if _, err := c.Read(make([]byte, 4)); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := io.ReadAll(c); !errors.Is(err, ErrBadReply) {
		t.Errorf("10,000 replies to one request: %v", err)
	}
}

func FuzzReplies(f *testing.F) {
	f.Add("*2\r\n$1\r\na\r\n%1\r\n:1\r\n_\r\n+OK", uint8(3))
	f.Fuzz(func(t *testing.T, data string, step uint8) {
		want, wantErr := io.ReadAll(newConn(data, 1))
		got, err := io.ReadAll(newConn(data, int(step)+1))
		wrongLength := err == nil && len(got) != len(want)
		if !strings.HasPrefix(data, string(got)) || (err == nil) != (wantErr == nil) || wrongLength {
			t.Errorf("got %q, %v; byte by byte %q, %v", got, err, want, wantErr)
		}
	})
}
