package freeport

import (
	"net"
	"testing"
)

func TestPortIsFree(t *testing.T) {
	l, err := net.Listen("tcp", Addr())
	if err != nil {
		t.Fatal(err)
	}
	if port := l.Addr().(*net.TCPAddr).Port; port >= 32_000 {
		t.Errorf("got port %d, want one below the ephemeral range", port)
	}
	_ = l.Close()
}

func TestPortIsReserved(t *testing.T) {
	if port := Port(); reserve(port) {
		t.Errorf("port %d is not reserved", port)
	}
}
