// Package freeport allocates local TCP ports for servers started by tests and benchmarks.
package freeport

import (
	"fmt"
	"math/rand/v2"
	"net"
	"syscall"
)

// Port returns an unused port on 127.0.0.1 that stays available even while the server using it
// restarts. The port is below the ephemeral range, so outgoing connections do not take it. Until
// this process exits, no other call to Port in any process returns it. If no free port is found,
// Port returns one that may be in use.
func Port() int {
	port := 0
	for range 100 {
		port = 12_000 + rand.IntN(20_000)
		if !reserve(port) {
			continue
		}
		if l, err := net.Listen("tcp", addr(port)); err == nil {
			_ = l.Close()
			break
		}
	}
	return port
}

// Addr allocates a port with Port and returns its address as host:port.
func Addr() string { return addr(Port()) }

func addr(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }

// reserve claims a TCP port number by binding the UDP port with the same number. The UDP socket
// acts as a cross-process lock and stays open until this process exits.
func reserve(port int) bool {
	socket, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_DGRAM, 0)
	if err != nil {
		return false
	}
	syscall.CloseOnExec(socket)
	if err := syscall.Bind(socket, &syscall.SockaddrInet4{Port: port, Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		_ = syscall.Close(socket)
		return false
	}
	return true
}
