package peer

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"math"
	"net"
	"sync/atomic"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/kv/shard"
)

func TestGreetingFormat(t *testing.T) {
	const want = "\xf5LianaEpoch\x01" + "\x01c" + "\x122-00000000000000ab"
	if got := (greeting{"c", epoch.Epoch{Number: 2, ID: 0xab}}).encode(); string(got) != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestFence(t *testing.T) {
	first, sibling := epoch.Epoch{Number: 1, ID: 1}, epoch.Epoch{Number: 1, ID: 2}
	for name, test := range map[string]struct {
		client, server     greeting
		admitted, conflict bool
		clientStops        bool
	}{
		"same epoch":        {client: greeting{"c", first}, server: greeting{"c", first}, admitted: true},
		"earlier client":    {client: greeting{clusterID: "c"}, server: greeting{"c", first}, clientStops: true},
		"earlier server":    {client: greeting{"c", first}, server: greeting{clusterID: "c"}},
		"implausible epoch": {client: greeting{"c", first}, server: greeting{"c", epoch.Epoch{Number: math.MaxUint32}}},
		"separate recovery": {client: greeting{"c", first}, server: greeting{"c", sibling}, conflict: true},
		"other cluster":     {client: greeting{clusterID: "d"}, server: greeting{"c", first}, admitted: true},
		"new client":        {server: greeting{"c", first}, admitted: true},
		"new server":        {client: greeting{"c", first}},
	} {
		t.Run(name, func(t *testing.T) {
			var clientFence, serverFence Fence
			var clientStopped, serverStopped atomic.Bool
			clientFence.Enter(test.client.clusterID, test.client.epoch, func(epoch.Epoch) { clientStopped.Store(true) })
			serverFence.Enter(test.server.clusterID, test.server.epoch, func(epoch.Epoch) { serverStopped.Store(true) })

			server, err := Listen(net.Listen, "127.0.0.1:0", nil, slog.New(slog.DiscardHandler))
			if err != nil {
				t.Fatal(err)
			}
			defer server.Stop()
			server.SetFence(&serverFence)
			server.Serve(Services{NodeID: "b", Cluster: noCluster{}, AcceptRaft: func(conn net.Conn) {
				_, _ = io.CopyN(conn, conn, int64(len(shard.HandshakeMagic)))
				_ = conn.Close()
			}})
			pool := NewPool(PoolConfig{Address: func(string) string { return server.Addr() }, Fence: &clientFence})
			defer pool.Close()

			if err := echoOverRaft(testCtx(t), pool); (err == nil) != test.admitted {
				t.Errorf("a Raft connection returned %v, want admitted = %t", err, test.admitted)
			}
			client, err := pool.Client("b")
			if err != nil {
				t.Fatal(err)
			}
			if _, err := client.GetReplicas(testCtx(t)); errors.Is(err, graph.ErrUnreachable) == test.admitted {
				t.Errorf("a call returned %v, want admitted = %t", err, test.admitted)
			}

			server.Stop()
			if clientStopped.Load() != test.clientStops || serverStopped.Load() {
				t.Errorf("the client stopped: %t, the server stopped: %t", clientStopped.Load(), serverStopped.Load())
			}
			for _, f := range []*Fence{&clientFence, &serverFence} {
				if got := f.Conflict(); got.IsZero() == test.conflict {
					t.Errorf("Conflict returned %v, want a conflict: %t", got, test.conflict)
				}
			}
		})
	}
}

func echoOverRaft(ctx context.Context, pool *Pool) error {
	conn, err := pool.Dial(ctx, "b")
	if err != nil {
		return err
	}
	defer conn.Close()

	if _, err := io.WriteString(conn, shard.HandshakeMagic); err != nil {
		return err
	}
	_, err = io.ReadFull(conn, make([]byte, len(shard.HandshakeMagic)))
	return err
}
