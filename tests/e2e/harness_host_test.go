package e2e

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/kv/clock"
	"github.com/lianadb/liana/kv/pebblekv/pebbletest"
	"github.com/lianadb/liana/server/node"
)

// These environment variables give a process under test the address of the fault proxy and its own
// name there.
const (
	proxyAddrEnv = "LIANAD_TEST_PROXY"
	proxyNameEnv = "LIANAD_TEST_NAME"
)

// faultyHost returns a host whose clock, disk and network are controlled by the test's fault proxy,
// if there is one.
func faultyHost() node.Host {
	f := &faultInjector{proxyAddr: os.Getenv(proxyAddrEnv), name: os.Getenv(proxyNameEnv)}
	if f.proxyAddr == "" {
		return node.Host{}
	}
	f.diskReady.Store(closedChannel())
	if err := f.subscribe(); err != nil {
		fmt.Fprintf(os.Stderr, "faults: %v\n", err)
		os.Exit(exitFailed)
	}
	return node.Host{Clock: f.clock(), FS: pebbletest.HookedFS(f.write), Dial: f.dial}
}

// faultInjector applies faults inside a process under test.
type faultInjector struct {
	proxyAddr, name string
	skew            atomic.Int64                  // wall clock offset in nanoseconds
	diskDelay       atomic.Int64                  // in nanoseconds
	diskReady       atomic.Pointer[chan struct{}] // closed unless the disk is stalled
}

func closedChannel() *chan struct{} {
	ch := make(chan struct{})
	close(ch)
	return &ch
}

// subscribe applies the proxy's current faults and then follows updates. The process exits when the
// proxy closes, so it cannot outlive the test.
func (f *faultInjector) subscribe() error {
	conn, err := net.Dial("tcp", f.proxyAddr)
	if err != nil {
		return err
	}
	if _, err := fmt.Fprintf(conn, "control %s\n", f.name); err != nil {
		return err
	}
	sc := bufio.NewScanner(conn)
	if !sc.Scan() {
		return fmt.Errorf("read the initial faults: %w", io.ErrUnexpectedEOF)
	}
	f.apply(sc.Text())
	go func() {
		for sc.Scan() {
			f.apply(sc.Text())
		}
		os.Exit(exitFailed)
	}()
	return nil
}

func (f *faultInjector) apply(line string) {
	var skew, diskDelay int64
	var stalled bool
	if _, err := fmt.Sscanf(line, "%d %t %d", &skew, &stalled, &diskDelay); err != nil {
		fmt.Fprintf(os.Stderr, "faults: invalid control message %q: %v\n", line, err)
		os.Exit(exitFailed)
	}
	f.skew.Store(skew)
	f.diskDelay.Store(diskDelay)
	select {
	case <-*f.diskReady.Load():
		if stalled {
			ch := make(chan struct{})
			f.diskReady.Store(&ch)
		}
	default:
		if !stalled {
			close(*f.diskReady.Load())
		}
	}
}

// clock returns the system clock shifted by the skew.
func (f *faultInjector) clock() clock.Source {
	system := clock.System()
	return func() (time.Time, time.Duration) {
		wall, monotonic := system()
		return wall.Add(time.Duration(f.skew.Load())), monotonic
	}
}

// write waits while the disk is stalled or slow.
func (f *faultInjector) write(string) error {
	<-*f.diskReady.Load()
	time.Sleep(time.Duration(f.diskDelay.Load()))
	return nil
}

// dial connects to another node or to Redis through the fault proxy.
func (f *faultInjector) dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", f.proxyAddr)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Now()) })
	_, err = fmt.Fprintf(conn, "dial %s %s\n", f.name, addr)
	if err == nil {
		_, err = io.ReadFull(conn, make([]byte, 1))
	}
	if !stop() && err == nil {
		err = ctx.Err()
	}
	if err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("dial %s: %w", addr, err)
	}
	return conn, nil
}
