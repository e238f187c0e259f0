package simtest

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/lianadb/liana/clients/go/client"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// connectPair returns both ends of a connection from the clients to a machine named "server".
func connectPair(t *testing.T, n *Network) (dialed, accepted net.Conn) {
	l, err := n.attach("server").listen("tcp", "127.0.0.1:0")
	must(t, err)
	dialed, err = n.Dial(t.Context(), l.Addr().String())
	must(t, err)
	accepted, err = l.Accept()
	must(t, err)
	return dialed, accepted
}

func TestLinkFaults(t *testing.T) {
	for name, tc := range map[string]struct {
		link      Link
		elapsed   time.Duration
		err       error
		dialFails bool
	}{
		"healthy":      {},
		"delay":        {link: Link{Delay: time.Second}, elapsed: time.Second},
		"rate":         {link: Link{Rate: 50}, elapsed: 2 * time.Second},
		"loss":         {link: Link{Loss: 1}, err: syscall.ECONNRESET},
		"dial blocked": {link: Link{DialBlocked: true}, dialFails: true},
		"blocked":      {Link{Blocked: true}, time.Minute, os.ErrDeadlineExceeded, true},
		"port blocked": {Link{PortBlocked: true}, time.Minute, os.ErrDeadlineExceeded, true},
	} {
		t.Run(name, func(t *testing.T) {
			Run(t, func(t *testing.T, c *Cluster) {
				dialed, accepted := connectPair(t, c.Network)
				c.Network.SetLink(Clients, "server", tc.link)
				start, data := time.Now(), make([]byte, 100)
				_, err := dialed.Write(data)
				must(t, err)
				must(t, accepted.SetDeadline(start.Add(time.Minute)))
				_, err = io.ReadFull(accepted, data)
				elapsed := time.Since(start).Truncate(time.Millisecond)
				if !errors.Is(err, tc.err) || elapsed != tc.elapsed {
					t.Errorf("got %v after %v, want %v after %v", err, elapsed, tc.err, tc.elapsed)
				}
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				if _, err := c.Network.Dial(ctx, accepted.LocalAddr().String()); (err != nil) != tc.dialFails {
					t.Errorf("dial: got error %v, want a failure: %t", err, tc.dialFails)
				}
				if errors.Is(tc.err, os.ErrDeadlineExceeded) {
					c.Network.Heal()
					must(t, accepted.SetDeadline(time.Now().Add(time.Second)))
					_, err = io.ReadFull(accepted, data)
					must(t, err)
				}
			})
		})
	}
}

func TestClusterKeepsDataHoweverProcessesEnd(t *testing.T) {
	Run(t, func(t *testing.T, c *Cluster) {
		machines := c.Start(3, nil)
		cl := c.Client(machines...)
		cutPower := func(p *Process) { p.CutPower(0) }
		for i, end := range []func(*Process){cutPower, (*Process).Kill, (*Process).Stop, cutPower} {
			got, err := cl.IncrBy(t.Context(), client.Counter{Key: "k"}, 1)
			if err != nil || got.Value != int64(i+1) {
				t.Fatalf("got %+v, %v; want the value %d", got, err, i+1)
			}
			for _, m := range machines {
				end(m.Process())
			}
			for _, m := range machines {
				if err := m.Process().Wait(); !errors.Is(err, ErrKilled) {
					must(t, err)
				}
				m.Start()
			}
		}
	})
}
