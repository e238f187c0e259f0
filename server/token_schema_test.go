package server

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// laggingBackend learns of a schema change only through SyncSchema, like a node whose reads are all
// served by a cache or a local replica.
type laggingBackend struct {
	routedStore
	known       atomic.Pointer[graph.Schema]
	syncs       atomic.Int64
	unreachable atomic.Bool
}

func (b *laggingBackend) Schema() *graph.Schema { return b.known.Load() }

func (b *laggingBackend) SyncSchema(context.Context) error {
	b.syncs.Add(1)
	if !b.unreachable.Load() {
		b.known.Store(b.routedStore.Schema())
	}
	return nil
}

// changeSchema applies a schema that has an edge type and a metric for each of the given names.
func changeSchema(t *testing.T, g routedStore, names ...string) *graph.Schema {
	t.Helper()
	var metrics, edges []string
	for _, name := range names {
		metrics, edges = append(metrics, "{name: "+name+"}"), append(edges, "{name: "+name+", from: user, to: note}")
	}
	file, err := graph.ParseSchema(fmt.Appendf(nil,
		"{vertices: [{name: user}, {name: note, metrics: [%s]}], edges: [%s]}",
		strings.Join(metrics, ","), strings.Join(edges, ",")))
	if err != nil {
		t.Fatal(err)
	}
	next, err := g.Schema().Successor(file)
	if err != nil {
		t.Fatal(err)
	}
	g.Metadata.ObserveSchema(next)
	if err := g.AwaitSchema(testCtx(t), next.Version); err != nil {
		t.Fatal(err)
	}
	return next
}

// lastRESPLine sends inline commands on a new connection and returns the last line of their replies.
func lastRESPLine(t *testing.T, r *testEnv, commands ...string) (last string) {
	t.Helper()
	conn, err := net.Dial("tcp", r.RESPAddr())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	fmt.Fprintf(conn, "%s\r\nPING\r\n", strings.Join(commands, "\r\n"))
	for lines := bufio.NewScanner(conn); lines.Scan() && lines.Text() != "+PONG"; {
		last = lines.Text()
	}
	return last
}

func TestTokenReadUsesNamesOfItsWrite(t *testing.T) {
	t.Parallel()
	g := openGraph(t)
	poll.Until(t, "the shard to be ready", func() bool { return g.Store.Ready() == nil })
	old := changeSchema(t, g, "like")
	changeSchema(t, g, "old, renamed_from: like")
	changeSchema(t, g, "old", "like")
	b := &laggingBackend{routedStore: g}
	b.known.Store(old)
	current, lagging, ctx := serveBackend(t, g, nil), serveBackend(t, b, nil), testCtx(t)

	added, err := current.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: like(1, 2)})
	if err != nil {
		t.Fatal(err)
	}
	count := func(r *testEnv, token string) (*pb.CountEdgesResponse, error) {
		return r.graph.CountEdges(ctx, &pb.CountEdgesRequest{
			Vertex: user(1), Type: "like", Consistency: &pb.Consistency{Token: token},
		})
	}
	read, _ := count(current, "")
	session, _ := count(current, added.Token)
	for name, token := range map[string]string{
		"write": added.Token, "read": read.GetToken(), "session": session.GetToken(),
	} {
		b.known.Store(old)
		b.syncs.Store(0)
		for range 2 {
			if got, err := count(lagging, token); got.GetCount() != 1 {
				t.Errorf("%s token: count = %d, %v; want 1", name, got.GetCount(), err)
			}
		}
		if n := b.syncs.Load(); n != 1 {
			t.Errorf("%s token: fetched the schema %d times, want 1", name, n)
		}
	}

	b.known.Store(old)
	traversal, err := lagging.graph.Traverse(ctx, &pb.TraverseRequest{
		Start: user(1), Steps: []*pb.Step{{Type: "like"}}, Consistency: &pb.Consistency{Token: added.Token},
	})
	if err != nil {
		t.Fatal(err)
	}
	if got, err := traversal.Recv(); len(got.GetVertices()) != 1 {
		t.Errorf("Traverse returned %v, %v; want one vertex", got, err)
	}

	b.known.Store(old)
	token := lastRESPLine(t, current, "HINCRBY note:2 like 5", "LIANA.TOKEN")
	if got := lastRESPLine(t, lagging, "LIANA.TOKEN "+token, "HGET note:2 like"); got != "5" {
		t.Errorf("HGET returned %q, want 5", got)
	}

	b.known.Store(old)
	b.unreachable.Store(true)
	_, err = count(lagging, added.Token)
	wantError(t, err, codes.Unavailable, "TOKEN_NOT_REACHED", "")
}
