package transport

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/proto/clocktest"
)

// fakePeer lets a test respond to probes manually.
type fakePeer struct{ conn net.Conn }

func (p fakePeer) readRequest(t *testing.T) [probeBytes]byte {
	t.Helper()
	var req [probeBytes]byte
	if _, err := io.ReadFull(p.conn, req[:]); err != nil {
		t.Fatal(err)
	}
	return req
}

func (p fakePeer) respond(t *testing.T, req [probeBytes]byte, term uint64) {
	t.Helper()
	b := append(append([]byte{}, req[:]...), make([]byte, statusBytes-probeBytes)...)
	binary.BigEndian.PutUint64(b[probeBytes:], term)
	if _, err := p.conn.Write(b); err != nil {
		t.Fatal(err)
	}
}

func newTestProber(t *testing.T, dial func(context.Context) (net.Conn, error)) *Prober {
	p := &Prober{clients: map[string]*probeClient{}, cfg: probeConfig{
		dial:    func(ctx context.Context, _ string, _ Purpose) (net.Conn, error) { return dial(ctx) },
		timeout: time.Minute,
	}}
	t.Cleanup(p.Close)
	return p
}

// A response to a request that was sent before the call cannot confirm leadership for that call.
func TestProbeNeverReusesEarlierRequest(t *testing.T) {
	client, server := net.Pipe()
	p := newTestProber(t, func(context.Context) (net.Conn, error) { return client, nil })
	other := fakePeer{server}
	first := p.Probe([]string{"a"})
	req := other.readRequest(t)
	second := p.Probe([]string{"a"})
	third := p.Probe([]string{"a"})
	other.respond(t, req, 5)
	if a := <-first; a.Term != 5 || a.Replica != "a" {
		t.Fatalf("%+v", a)
	}
	req = other.readRequest(t)
	select {
	case a := <-second:
		t.Fatalf("got %+v before the peer responded to the second request", a)
	default:
	}
	other.respond(t, req, 6)
	if a, b := <-second, <-third; a.Term != 6 || b.Term != 6 {
		t.Fatalf("%+v, %+v", a, b)
	}
}

func TestProbeReconnects(t *testing.T) {
	var ends []fakePeer
	dialed := make(chan struct{}, 9)
	p := newTestProber(t, func(context.Context) (net.Conn, error) {
		client, server := net.Pipe()
		ends = append(ends, fakePeer{server})
		dialed <- struct{}{}
		return client, nil
	})
	for i := range 3 {
		c := p.Probe([]string{"a"})
		<-dialed
		end := ends[i]
		end.respond(t, end.readRequest(t), uint64(i+1))
		if a := <-c; a.Err != nil || a.Term != uint64(i+1) {
			t.Fatalf("%d: %+v", i, a)
		}
		end.conn.Close()
	}
}

func TestProbeTimesOut(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		client, server := net.Pipe()
		calls := 0
		p := newTestProber(t, func(context.Context) (net.Conn, error) {
			calls++
			if calls > 1 {
				return nil, errors.New("unreachable")
			}
			return client, nil
		})
		c := p.Probe([]string{"a"})
		fakePeer{server}.readRequest(t) // Never respond.
		start := time.Now()
		if a := <-c; a.Err == nil || time.Since(start) > p.cfg.timeout {
			t.Fatalf("got %+v after %v, want an error within the timeout", a, time.Since(start))
		}
		for range 100 { // The prober must not redial immediately.
			if a := <-p.Probe([]string{"a"}); a.Err == nil {
				t.Fatal("a probe of an unreachable replica succeeded")
			}
		}
		if calls > 1 {
			t.Errorf("dialed %d times, want 1", calls)
		}
		p.Close()
		if a := <-p.Probe([]string{"a"}); !errors.Is(a.Err, kv.ErrStopped) {
			t.Errorf("Probe after Close = %v, want ErrStopped", a.Err)
		}
	})
}

func TestDisconnectReleasesClient(t *testing.T) {
	p := newTestProber(t, func(context.Context) (net.Conn, error) { return nil, net.ErrClosed })
	<-p.Probe([]string{"a", "b"})
	p.Disconnect(func(replica string) bool { return replica == "a" })
	if p.clients["a"] != nil || p.clients["b"] == nil {
		t.Errorf("clients = %v, want only b", p.clients)
	}
}
