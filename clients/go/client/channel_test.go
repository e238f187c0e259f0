package client

import (
	"context"
	"net"
	"testing"
	"time"
)

func TestSilentSocketIsClosedOnlyIfAnotherResponds(t *testing.T) {
	ch := &channel{}
	left, right := net.Pipe()
	a, b := &socket{Conn: left, channel: ch}, &socket{Conn: right, channel: ch}
	ch.sockets = map[*socket]struct{}{a: {}, b: {}}
	ch.beginCall()
	for range 3 * closeAfterTicks {
		ch.checkSockets()
	}
	if some, all := ch.checkSockets(); !some || !all || len(ch.sockets) != 2 {
		t.Fatal("want probes, a witness and two open sockets while both are silent")
	}
	for i := range closeAfterTicks {
		a.received.Store(i%2 == 0)
		ch.checkSockets()
	}
	if _, open := ch.sockets[a]; !open || len(ch.sockets) != 1 {
		t.Errorf("%d sockets are open, want only the responding one", len(ch.sockets))
	}
}

func TestDrainingSocketIsClosedOnlyWithItsReplacement(t *testing.T) {
	ch := &channel{sockets: map[*socket]struct{}{}}
	connect := func(addr string) *socket {
		conn, _ := net.Pipe()
		s := &socket{Conn: conn, channel: ch, dialed: addr}
		ch.add(s)
		return s
	}
	oldA, oldB := connect("a"), connect("b")
	a, b := connect("a"), connect("b")
	ch.beginCall()
	run := func(responding ...*socket) {
		for range 2 * closeAfterTicks {
			for _, s := range responding {
				s.received.Store(true)
			}
			ch.checkSockets()
		}
	}
	isOpen := func(s *socket) bool { return s.SetDeadline(time.Time{}) == nil }
	run(a, b)
	if !isOpen(oldA) || !isOpen(oldB) || len(ch.sockets) != 2 {
		t.Fatalf("got %d nodes and %d retired sockets, want 2 of each", len(ch.sockets), len(ch.retired))
	}
	run(a)
	if !isOpen(a) || !isOpen(oldA) || isOpen(b) || isOpen(oldB) || len(ch.retired) != 1 {
		t.Error("want only the two sockets of the silent node to be closed")
	}
}

// gRPC can fail a call before the channel reports TransientFailure. This channel never reports it,
// because it never connects.
func TestFallbackDoesNotWaitForFailureState(t *testing.T) {
	conn, err := Dial(Config{Addrs: []string{"127.0.0.1:1"}})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	c := call{method: method{balanced: true}, conn: conn}
	noneReady := func(ch *channel) bool { return ch == conn.all }
	ctx, cancel := context.WithCancel(t.Context())
	if !c.send(ctx, noneReady) {
		t.Error("the call did not fall back to the nodes that are not ready")
	}
	cancel()
	if c.send(ctx, noneReady) {
		t.Error("a canceled call fell back to the nodes that are not ready")
	}
}
