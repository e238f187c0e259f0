package transport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lianadb/liana/proto/clocktest"
)

// echoReplica responds to a heartbeat with its term, and never responds to term 0.
type echoReplica struct{ Replica }

func (echoReplica) HandleHeartbeat(hb Heartbeat, _ time.Time, result chan<- HeartbeatResult) {
	if hb.Term > 0 {
		result <- HeartbeatResult{Term: hb.Term, Success: true}
	}
}

type countingConn struct {
	net.Conn
	writes *atomic.Int64
}

func (c countingConn) Write(b []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(b)
}

// newLoopbackHost returns node n of cluster "one", which has the replica n-1 and dials itself. It
// also returns the number of writes to dialed connections.
func newLoopbackHost(t *testing.T) (h *Host, writes *atomic.Int64) {
	writes = new(atomic.Int64)
	h = NewHost(Config{
		NodeID: "n", ClusterID: "one", HeartbeatTimeout: time.Second, Logger: slog.New(slog.DiscardHandler),
		OnNodeDown: func(string) {}, OnNodeSilent: func(string) {},
		Dial: func(context.Context, string) (net.Conn, error) { return countingConn{connect(t, h), writes}, nil },
		Lookup: func(_ uint32, replica string) (Replica, error) {
			if replica != "n-1" {
				return nil, errors.New("another replica")
			}
			return echoReplica{}, nil
		},
	})
	t.Cleanup(h.Close)
	return h, writes
}

func connect(t *testing.T, h *Host) net.Conn {
	client, server := net.Pipe()
	t.Cleanup(func() { client.Close() })
	go h.Accept(server)
	return client
}

func TestHeartbeatsAreCoalesced(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		h, writes := newLoopbackHost(t)
		var results []<-chan HeartbeatResult
		for i := range 64 {
			hb := Heartbeat{Shard: uint32(i), Term: uint64(i + 1), Target: fmt.Sprint("n-", 1+i%2)}
			results = append(results, h.SendHeartbeat(hb, func(uint64) LeaderProgress { return LeaderProgress{} }))
		}
		for i, result := range results {
			switch got := <-result; {
			case i%2 == 1 && fmt.Sprint(got.Err) != "another replica":
				t.Errorf("result %d = %+v, want the lookup error", i, got)
			case i%2 == 0 && (got.Err != nil || got.Term != uint64(i+1)):
				t.Errorf("result %d = %+v, want term %d", i, got, i+1)
			}
		}
		if n := writes.Load(); n != 2 {
			t.Errorf("got %d writes, want a handshake and one message", n)
		}
	})
}

func TestHeartbeatsForOtherNodesAreRejected(t *testing.T) {
	h, _ := newLoopbackHost(t)
	for _, req := range []handshake{{forHeartbeats, "another", 0, "n"}, {forHeartbeats, "one", 0, "another"}} {
		if err := req.send(t.Context(), connect(t, h)); !errors.Is(err, ErrRejected) {
			t.Errorf("%+v: got %v, want ErrRejected", req, err)
		}
	}
}

func TestMalformedHeartbeatClosesConnection(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		h, _ := newLoopbackHost(t)
		for _, garbage := range []string{"\xff\xff\xff\xff", "\x00\x00\x00\x02\x01\xff", "\x00\x10\x00\x01"} {
			conn := connect(t, h)
			if err := (handshake{forHeartbeats, "one", 0, "n"}).send(t.Context(), conn); err != nil {
				t.Fatal(err)
			}
			if _, err := io.WriteString(conn, garbage); err != nil {
				t.Fatal(err)
			}
			if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
				t.Errorf("read after %q = %v, want EOF", garbage, err)
			}
		}
	})
}

func TestStuckReplicaDoesNotDelayOtherHeartbeats(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		h, _ := newLoopbackHost(t)
		start := time.Now()
		results := h.dispatchHeartbeats(0, []Heartbeat{{Target: "n-1"}, {Target: "n-2", Term: 1}})
		if got, want := time.Since(start), h.cfg.coalesceDelay(); got != want {
			t.Errorf("the response took %v, want %v", got, want)
		}
		for i, want := range []string{"busy", "another replica"} {
			if err := results[i].Err; !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("result %d = %v, want %q", i, err, want)
			}
		}
	})
}

func TestPendingHandshakesAreBounded(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		h, _ := newLoopbackHost(t)
		var closed atomic.Int64
		for range maxHandshakes + 20 {
			_, server := net.Pipe()
			go func() { h.Accept(server); closed.Add(1) }()
		}
		synctest.Wait()
		if closed.Load() != 20 {
			t.Errorf("rejected %d connections, want 20", closed.Load())
		}
		h.Close()
		synctest.Wait()
		if closed.Load() != maxHandshakes+20 {
			t.Errorf("only %d connections were closed with the host", closed.Load())
		}
	})
}
