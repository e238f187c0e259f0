package peer

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/proto/callmux"
)

// pausableConn delivers no data while paused is locked.
type pausableConn struct {
	net.Conn
	paused *sync.RWMutex
}

func (c pausableConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.paused.RLock()
	defer c.paused.RUnlock()
	return n, err
}

func TestCallsDoNotWaitForAPausedNode(t *testing.T) {
	port, _ := serve(t, &fakeNode{arrived: make(chan struct{}, 100)}, nil)
	var paused sync.RWMutex
	pool := NewPool(PoolConfig{
		Address: func(string) string { return port.Addr() },
		Dial: func(ctx context.Context, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
			return pausableConn{conn, &paused}, err
		},
	})
	defer pool.Close()
	c, err := pool.Client("b")
	if err != nil {
		t.Fatal(err)
	}
	ctx := testCtx(t)
	write := func() error { _, _, err := c.Mutate(ctx, make([]graph.Mutation, 1), 0); return err }
	calls := map[string]func() error{
		"write":    write,
		"delivery": func() error { _, err := c.Deliver(ctx, 1, []byte{1}); return err },
		"large delivery": func() error {
			_, err := c.Deliver(ctx, 1, make([]byte, 2*callmux.MaxRequestBytes))
			return err
		},
		"read": func() error { _, err := lookupOne(ctx, c); return err },
		"cache poll": func() error {
			_, err := c.LastChanges(ctx, graph.ReadOptions{}, 1, make([]graph.Slot, 2), make([]graph.Position, 2))
			return err
		},
		"vertex states": func() error {
			_, err := c.VertexStates(ctx, make([]graph.Vertex, 2), nil, make([]graph.VertexState, 2))
			return err
		},
	}
	awaitWrite := func() {
		for err := write(); err != nil; err = write() {
			if ctx.Err() != nil {
				t.Fatal(err)
			}
			time.Sleep(10 * time.Millisecond)
		}
	}
	awaitWrite()
	openStream(t, c)

	paused.Lock()
	resume := sync.OnceFunc(paused.Unlock)
	context.AfterFunc(ctx, resume)
	var wg sync.WaitGroup
	for name, call := range calls {
		wg.Go(func() {
			err := call()
			claimsOutcome := name == "write" && !errors.Is(err, kv.ErrOutcomeUnknown)
			if !errors.Is(err, graph.ErrConnectionLost) || claimsOutcome {
				t.Errorf("%s in flight: %v", name, err)
			}
			if err := call(); !errors.Is(err, graph.ErrUnreachable) || !strings.Contains(err.Error(), "liveness") {
				t.Errorf("%s after the pause was detected: %v", name, err)
			}
		})
	}
	wg.Wait()
	poll.Until(t, "the node is down", func() bool { return pool.IsDown("b") })

	resume()
	awaitWrite()
	poll.Until(t, "the node is no longer down", func() bool { return !pool.IsDown("b") })
}

func TestIdleConnectionsDoNotLockOutNodes(t *testing.T) {
	port, _ := serve(t, &fakeNode{}, nil)
	for range maxPendingConns + 10 {
		conn, err := net.Dial("tcp", port.Addr())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
	}
	if _, err := lookupOne(testCtx(t), clientOf(t, port, "b")); err != nil {
		t.Fatal(err)
	}
}
