package shard

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lianadb/liana/kv"
)

// fakePeer lets a test respond to probes manually.
type fakePeer struct{ conn net.Conn }

func (a fakePeer) readRequest(t *testing.T) [questionBytes]byte {
	t.Helper()
	var q [questionBytes]byte
	if _, err := io.ReadFull(a.conn, q[:]); err != nil {
		t.Fatal(err)
	}
	return q
}

func (a fakePeer) respond(t *testing.T, q [questionBytes]byte, term uint64) {
	t.Helper()
	b := append(append([]byte{}, q[:]...), make([]byte, answerBytes-questionBytes)...)
	binary.BigEndian.PutUint64(b[questionBytes:], term)
	if _, err := a.conn.Write(b); err != nil {
		t.Fatal(err)
	}
}

func newTestProber(t *testing.T, dial func(context.Context) (net.Conn, error)) *lines {
	l := newLines(SystemClock(), time.Minute, func(ctx context.Context, _ string) (net.Conn, error) { return dial(ctx) })
	t.Cleanup(l.close)
	return l
}

// A response to a request that was sent before the call cannot confirm leadership for that call.
func TestProbeNeverReusesEarlierRequest(t *testing.T) {
	here, there := net.Pipe()
	l := newTestProber(t, func(context.Context) (net.Conn, error) { return here, nil })
	other := fakePeer{there}
	first := l.ask([]string{"a"})
	q := other.readRequest(t)
	second := l.ask([]string{"a"})
	third := l.ask([]string{"a"})
	other.respond(t, q, 5)
	if a := <-first; a.term != 5 || a.replica != "a" {
		t.Fatalf("%+v", a)
	}
	q = other.readRequest(t)
	select {
	case a := <-second:
		t.Fatalf("got %+v before the peer responded to the second request", a)
	default:
	}
	other.respond(t, q, 6)
	if a, b := <-second, <-third; a.term != 6 || b.term != 6 {
		t.Fatalf("%+v, %+v", a, b)
	}
}

func TestProbeReconnects(t *testing.T) {
	var ends []fakePeer
	dialed := make(chan struct{}, 9)
	l := newTestProber(t, func(context.Context) (net.Conn, error) {
		here, there := net.Pipe()
		ends = append(ends, fakePeer{there})
		dialed <- struct{}{}
		return here, nil
	})
	for i := range 3 {
		c := l.ask([]string{"a"})
		<-dialed
		end := ends[i]
		end.respond(t, end.readRequest(t), uint64(i+1))
		if a := <-c; a.err != nil || a.term != uint64(i+1) {
			t.Fatalf("%d: %+v", i, a)
		}
		end.conn.Close()
	}
}

func TestProbeTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		here, there := net.Pipe()
		calls := 0
		l := newTestProber(t, func(context.Context) (net.Conn, error) {
			calls++
			if calls > 1 {
				return nil, errors.New("gone")
			}
			return here, nil
		})
		c := l.ask([]string{"a"})
		fakePeer{there}.readRequest(t) // Never respond.
		start := time.Now()
		if a := <-c; a.err == nil || time.Since(start) > l.patience {
			t.Fatalf("got %+v after %v, want an error within the timeout", a, time.Since(start))
		}
		for range 100 { // The prober must not redial immediately.
			if a := <-l.ask([]string{"a"}); a.err == nil {
				t.Fatal("a successful response")
			}
		}
		if calls > 1 {
			t.Errorf("dialed %d times, want 1", calls)
		}
		l.close()
		if a := <-l.ask([]string{"a"}); !errors.Is(a.err, kv.ErrStopped) {
			t.Errorf("Probe after Close = %v, want ErrStopped", a.err)
		}
	})
}

func TestProbeMeasuresClockOffset(t *testing.T) {
	h := newManualClock()
	here, there := net.Pipe()
	l := newLines(h.read, time.Minute, func(context.Context, string) (net.Conn, error) { return here, nil })
	defer l.close()
	c := l.ask([]string{"a"})
	other := fakePeer{there}
	q := other.readRequest(t)
	h.advance(200 * time.Millisecond) // the round-trip time
	wall, mono := h.read()
	b := append(append([]byte{}, q[:]...), make([]byte, answerBytes-questionBytes)...)
	// The peer's clock is an hour ahead and is read halfway through the round trip.
	theirs := wall.Add(time.Hour - 100*time.Millisecond)
	binary.BigEndian.PutUint64(b[answerBytes-8:], uint64(theirs.UnixMicro()))
	if _, err := there.Write(b); err != nil {
		t.Fatal(err)
	}
	want := wall.Add(time.Hour).UnixMicro() - mono.Microseconds()
	if a := <-c; a.err != nil || a.offset != want {
		t.Errorf("offset %d, want %d (%v)", a.offset, want, a.err)
	}
}
