package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/kvtest/testscale"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// addLargeLikes adds n likes with almost 1 KiB of properties each, in batches near the message
// limit.
func addLargeLikes(t *testing.T, r *testEnv, src uint64, n int) {
	t.Helper()
	props := map[string]string{"p": strings.Repeat("x", 1000)}
	for from := 0; from < n; from += 3000 {
		req := &pb.MutateEdgesRequest{Allow1970: true}
		for i := from; i < min(n, from+3000); i++ {
			req.Mutations = append(req.Mutations, &pb.Mutation{
				Op: pb.MutationOp_ADD, Type: "like", SrcId: pb.FormatID(src), DstId: pb.FormatID(uint64(i + 1)),
				Time: int64(i + 1), Properties: props,
			})
		}
		if _, err := r.graph.MutateEdges(testCtx(t), req); err != nil {
			t.Fatal(err)
		}
	}
}

// receiveChanges reads n changes and returns the last resume token.
func receiveChanges(t *testing.T, stream grpc.ServerStreamingClient[pb.WatchResponse], n int) (token string) {
	t.Helper()
	for n > 0 {
		m, err := stream.Recv()
		if err != nil {
			t.Fatalf("Recv with %d changes remaining: %v", n, err)
		}
		n -= len(m.Changes)
		if m.ResumeToken != "" {
			token = m.ResumeToken
		}
	}
	return token
}

// The first message has a token with which a read waits for all inverse edges.
func TestWatchReturnsTokenForInverseEdges(t *testing.T) {
	r, ctx := serveBackend(t, openGraph(t), nil), longCtx(t)
	addLargeLikes(t, r, 7, 3)
	stream, err := pb.NewChangesClient(r.conn).Watch(ctx, &pb.WatchRequest{})
	if err != nil {
		t.Fatal(err)
	}
	first, err := stream.Recv()
	if err != nil {
		t.Fatal(err)
	}

	token, err := graph.ParseToken(first.GetToken())
	if err != nil || token == nil || !token.Overflow || !token.Undelivered {
		t.Errorf("got the token %+v and the error %v, want one that waits for all deliveries", token, err)
	}
}

// longCtx is like testCtx with a longer timeout.
func longCtx(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// Watch splits large batches into messages that a default gRPC client accepts. The token in the
// last message resumes after the whole batch.
func TestWatchMessagesFitDefaultClientLimit(t *testing.T) {
	testscale.SkipRace(t, "the responses must reach the message limit")
	r, ctx := serveBackend(t, openGraph(t), nil), longCtx(t)
	c := pb.NewChangesClient(r.conn)
	addLargeLikes(t, r, 7, 6000)
	stream, err := c.Watch(ctx, &pb.WatchRequest{Start: pb.WatchStart_WATCH_START_OLDEST})
	if err != nil {
		t.Fatal(err)
	}
	token := receiveChanges(t, stream, 6000)
	addLargeLikes(t, r, 8, 10)
	again, err := c.Watch(ctx, &pb.WatchRequest{ResumeToken: token})
	if err != nil {
		t.Fatal(err)
	}
	var got []*pb.Change
	for len(got) < 10 {
		m, err := again.Recv()
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, m.Changes...)
	}
	for i, x := range got {
		if i > 0 && x.Position <= got[i-1].Position {
			t.Errorf("change %d is out of order after resuming: %v", i, x)
		}
		if x.Edge.Src.Id != "8" || x.Kind != pb.ChangeKind_EDGE_ADDED || len(x.Edge.Properties["p"]) != 1000 {
			t.Errorf("unexpected change %d after resuming: %v", i, x)
		}
	}
}

// Idle watches must not delay shutdown.
func TestStopEndsWatchesWithResumeToken(t *testing.T) {
	r, ctx := serveBackend(t, openGraph(t), nil), testCtx(t)
	c := pb.NewChangesClient(r.conn)
	streams := make([]grpc.ServerStreamingClient[pb.WatchResponse], 100)
	for i := range streams {
		var err error
		if streams[i], err = c.Watch(ctx, &pb.WatchRequest{}); err != nil {
			t.Fatal(err)
		}
		if m, err := streams[i].Recv(); err != nil || m.ResumeToken == "" || len(m.Changes) > 0 {
			t.Fatalf("first message: %v, %v", m, err)
		}
	}
	start := time.Now()
	stop(t, r.Server)
	if elapsed := time.Since(start); elapsed > promptLimit {
		t.Errorf("Stop took too long: %v", elapsed)
	}
	for i, s := range streams {
		_, err := s.Recv()
		if info := wantError(t, err, codes.Unavailable, "STOPPING", ""); info.Metadata["resume_token"] == "" {
			t.Errorf("stream %d ended without a resume token", i)
		}
	}
}

// A watcher that stops reading is disconnected with a resume token. It delays neither writes nor
// other watchers.
func TestStalledWatcherIsDisconnected(t *testing.T) {
	t.Parallel()
	r, ctx := serveBackend(t, openGraph(t), func(cfg *Config) {
		cfg.Limits.RequestTimeout = 10 * time.Second
	}), longCtx(t)
	const healthy, rounds, changes = 100, 3, 300 // Each round fills a flow control window.
	stalled, err := pb.NewChangesClient(dial(t, r.Server)).Watch(ctx, &pb.WatchRequest{HeartbeatMs: 100})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := stalled.Recv(); err != nil {
		t.Fatal(err)
	}
	c := pb.NewChangesClient(r.conn)
	streams := make([]grpc.ServerStreamingClient[pb.WatchResponse], healthy)
	for i := range streams {
		if streams[i], err = c.Watch(ctx, &pb.WatchRequest{}); err != nil {
			t.Fatal(err)
		}
		if _, err := streams[i].Recv(); err != nil {
			t.Fatal(err)
		}
	}
	for round := range rounds {
		var wg sync.WaitGroup
		for _, s := range streams {
			wg.Go(func() {
				for n := 0; n < changes; {
					m, err := s.Recv()
					if err != nil {
						t.Errorf("a healthy watcher: %v", err)
						return
					}
					n += len(m.Changes)
				}
			})
		}
		addLargeLikes(t, r, uint64(7+round), changes)
		wg.Wait()
	}
	for r.interceptor.shared.streams.Used() > healthy {
		if ctx.Err() != nil {
			t.Fatal("the stalled watcher was not disconnected")
		}
		time.Sleep(10 * time.Millisecond)
	}
	n, token := 0, ""
	for {
		m, err := stalled.Recv()
		if err != nil {
			token = wantError(t, err, codes.Aborted, "SLOW_WATCHER", "").Metadata["resume_token"]
			break
		}
		n += len(m.Changes)
	}
	rest, err := c.Watch(ctx, &pb.WatchRequest{ResumeToken: token})
	if err != nil {
		t.Fatal(err)
	}
	if n >= rounds*changes {
		t.Fatalf("the stalled watcher received all %d changes", n)
	}
	receiveChanges(t, rest, rounds*changes-n)
}

// staleSchemaBackend simulates a node whose schema is older than that of its shards.
type staleSchemaBackend struct {
	routedStore
	known atomic.Pointer[graph.Schema]
}

func (b *staleSchemaBackend) Schema() *graph.Schema { return b.known.Load() }

// A node cannot encode a change whose type is missing from its schema. The watch fails, and resumes
// at that change once the node has the new schema.
func TestWatchEndsAtUnknownEdgeType(t *testing.T) {
	b, ctx := &staleSchemaBackend{routedStore: openGraph(t)}, testCtx(t)
	b.known.Store(b.routedStore.Schema())
	r := serveBackend(t, b, nil)
	if _, err := r.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: like(1, 2)}); err != nil {
		t.Fatal(err)
	}
	old, err := graph.ParseSchema(
		[]byte("{vertices: [{name: user, id: 1}], edges: [{name: follow, id: 2, from: user, to: user}]}"))
	if err != nil {
		t.Fatal(err)
	}
	b.known.Store(old)
	c := pb.NewChangesClient(r.conn)
	stream, err := c.Watch(ctx, &pb.WatchRequest{Start: pb.WatchStart_WATCH_START_OLDEST})
	for err == nil {
		var m *pb.WatchResponse
		if m, err = stream.Recv(); len(m.GetChanges()) > 0 {
			t.Fatalf("unexpected response: %v", m)
		}
	}
	token := wantError(t, err, codes.Unavailable, "TOKEN_NOT_REACHED", "").Metadata["resume_token"]
	b.known.Store(b.routedStore.Schema())
	if stream, err = c.Watch(ctx, &pb.WatchRequest{ResumeToken: token}); err != nil {
		t.Fatal(err)
	}
	for {
		m, err := stream.Recv()
		if err != nil {
			t.Fatal(err)
		}
		if len(m.Changes) > 0 {
			if e := m.Changes[0].Edge; e.Type != "like" || e.Dst.GetId() != "2" {
				t.Errorf("unexpected response: %v", m)
			}
			return
		}
	}
}

func TestInvalidWatchReportsField(t *testing.T) {
	r, ctx := newTestEnv(t, nil), testCtx(t)
	c := pb.NewChangesClient(r.conn)
	for field, req := range map[string]*pb.WatchRequest{
		"heartbeat_ms":    {HeartbeatMs: 99},
		"start":           {Start: 9},
		"kinds[1]":        {Kinds: []pb.ChangeKind{pb.ChangeKind_EDGE_ADDED, 0}},
		"edge_types[0]":   {EdgeTypes: []string{"x"}},
		"vertex_types[0]": {VertexTypes: []string{"x"}},
		"vertex.id":       {Vertex: user(graph.MaxID + 1)},
		"vertex.type":     {Vertex: &pb.Vertex{Type: "x", Id: "1"}},
	} {
		s, err := c.Watch(ctx, req)
		if err == nil {
			_, err = s.Recv()
		}
		wantError(t, err, codes.InvalidArgument, "INVALID_FIELD", field)
	}
	short, cancel := context.WithCancel(ctx)
	defer cancel()
	s, err := c.Watch(short, &pb.WatchRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if m, err := s.Recv(); err != nil || m.ResumeToken != "here" {
		t.Error(fmt.Sprint(m), err)
	}
}

// The changes of a watch reach the JSON encoder in their wire format.
func TestJSONWatchHasTheChangesOfGRPC(t *testing.T) {
	const likes = 20
	r := serveBackend(t, openGraph(t), nil)
	addLargeLikes(t, r, 7, likes)

	req := &pb.WatchRequest{Start: pb.WatchStart_WATCH_START_OLDEST}
	stream, err := pb.NewChangesClient(r.conn).Watch(testCtx(t), req)
	if err != nil {
		t.Fatal(err)
	}
	var want []*pb.Change
	for len(want) < likes {
		m, err := stream.Recv()
		if err != nil {
			t.Fatal(err)
		}
		want = append(want, m.GetChanges()...)
	}

	var got []*pb.Change
	resp := doHTTP(t, r.Server, "GET", "/v1/changes:watch?start=WATCH_START_OLDEST&until_caught_up=true", "")
	for line := range strings.Lines(resp.text) {
		var envelope struct{ Result json.RawMessage }
		m := new(pb.WatchResponse)
		err := json.Unmarshal([]byte(line), &envelope)
		if err := errors.Join(err, protojson.Unmarshal(envelope.Result, m)); err != nil {
			t.Fatalf("%.100s: %v", line, err)
		}
		got = append(got, m.GetChanges()...)
	}

	if !slices.EqualFunc(got, want, func(a, b *pb.Change) bool { return proto.Equal(a, b) }) {
		t.Errorf("the %d changes in JSON differ from the %d of gRPC", len(got), len(want))
	}
}
