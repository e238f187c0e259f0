package e2e

import (
	"bufio"
	"bytes"
	"io"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
)

// redisBridge connects the simulated network to a real Redis server, which must have been started outside the
// simulation. The fake clock stops while a goroutine waits for a real socket, so the bridge reads from Redis only
// while a reply is due. Commands therefore take no simulated time, and keys expire by the real clock.
type redisBridge struct {
	addr string // in the simulated network
	down atomic.Bool
}

func startRedisBridge(t *testing.T, serverAddr string) *redisBridge {
	listener, err := simulation.Network.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })

	b := &redisBridge{addr: listener.Addr().String()}
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return // The simulation has ended.
			}
			go b.serve(client, serverAddr)
		}
	}()
	return b
}

func (b *redisBridge) serve(client net.Conn, serverAddr string) {
	defer client.Close()
	server, err := net.Dial("tcp", serverAddr)
	if err != nil {
		return
	}
	defer server.Close()

	commands, replies := bufio.NewReaderSize(client, 64<<10), bufio.NewReader(server)
	var buf bytes.Buffer
	for {
		pending := 0
		for ; pending == 0 || commands.Buffered() > 0; pending++ {
			if err := copyRESPValues(&buf, commands, 1); err != nil || b.down.Load() {
				return
			}
		}
		if _, err := buf.WriteTo(server); err != nil {
			return
		}

		if err := copyRESPValues(&buf, replies, pending); err != nil {
			return
		}
		if _, err := buf.WriteTo(client); err != nil {
			return
		}
	}
}

// copyRESPValues copies n values in RESP2 or RESP3.
func copyRESPValues(dst *bytes.Buffer, src *bufio.Reader, n int) error {
	for ; n > 0; n-- {
		line, err := src.ReadString('\n')
		if err != nil {
			return err
		}
		dst.WriteString(line)

		size, err := strconv.Atoi(strings.TrimSpace(line[1:]))
		if err != nil || size < 0 {
			continue // The line is the whole value.
		}

		switch line[0] {
		case '$', '=':
			if _, err := io.CopyN(dst, src, int64(size+len("\r\n"))); err != nil {
				return err
			}
		case '*', '~':
			n += size
		case '%':
			n += 2 * size
		}
	}
	return nil
}
