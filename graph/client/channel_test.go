package client

import (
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
