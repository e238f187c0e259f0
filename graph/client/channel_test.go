package client

import (
	"context"
	"net"
	"testing"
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
	if probes := ch.checkSockets(); probes != 2 {
		t.Fatalf("got %d probes while both sockets are silent, want 2", probes)
	}
	for i := range closeAfterTicks {
		a.received.Store(i%2 == 0)
		ch.checkSockets()
	}
	if _, open := ch.sockets[a]; !open || len(ch.sockets) != 1 {
		t.Errorf("%d sockets are open, want only the responding one", len(ch.sockets))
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
