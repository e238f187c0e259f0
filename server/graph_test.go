package server

import (
	"context"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/query"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/shard"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// openGraph opens a real graph with in-memory storage.
func openGraph(t *testing.T) routedStore {
	t.Helper()
	state, log := kvtest.NewMem(graph.Merger()), kvtest.NewMem(nil)
	node, err := shard.OpenNode(shard.NodeConfig{
		State: state, Log: log, StablePath: filepath.Join(t.TempDir(), "raft.db"),
	})
	if err != nil {
		t.Fatal(err)
	}
	g, err := store.Open(store.Config{Node: node, Store: state, PageKey: make([]byte, 32)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		g.Close()
		if err := node.Close(); err != nil {
			t.Error(err)
		}
		_ = log.Close()
		_ = state.Close()
	})
	replicas := func(uint32) []string { return nil }
	return routedStore{
		router.New(router.Config{Local: g, Self: node.ID(), Replicas: replicas}),
		localStore{g, g.Meta(), g.Replicas, g.Checker},
	}
}

// routedStore has the methods of a router, and those of its store that the router lacks.
type routedStore struct {
	*router.Router
	localStore
}

// Queries read the store directly, because the largest ones can exceed the router's timeout for one
// attempt under the race detector.
func (s routedStore) IntersectMany(
	ctx context.Context, ro graph.ReadOptions, q query.ManyQuery,
) ([]query.ManyResult, *graph.Token, error) {
	return query.IntersectMany(ctx, s.Metadata, s.Store, ro, q)
}

func (s routedStore) Combine(ctx context.Context, ro graph.ReadOptions, q query.SetQuery) (query.SetPage, error) {
	return query.Combine(ctx, s.Metadata, s.Store, ro, q)
}

func (s routedStore) Traverse(
	ctx context.Context, ro graph.ReadOptions, q query.TraverseQuery, emit func([]query.Reached) error,
) (query.TraverseResult, error) {
	return query.Traverse(ctx, s.Metadata, s.Store, ro, q, emit)
}

// localStore embeds the store one level deeper, so that the router's methods take precedence.
type localStore struct {
	*store.Store
	*graph.Metadata
	*replica.Set
	*check.Checker
}

// Negative and far-future times, such as those in nanoseconds, are rejected. With allow1970, all other
// times are stored unchanged.
func TestEdgeTimeValidation(t *testing.T) {
	r, ctx := serveBackend(t, openGraph(t), nil), testCtx(t)
	now := time.Now()
	for i, at := range []int64{
		-1, -1 << 63, 1<<63 - 1, now.AddDate(10, 0, 0).UnixMicro(), now.Add(6 * time.Minute).UnixMicro(),
		now.UnixNano(),
	} {
		e := like(1, 1)
		e.Time = at
		_, err := r.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: e, Allow1970: true})
		info := wantError(t, err, codes.InvalidArgument, "INVALID_FIELD", "edge.time")
		if info.Metadata["limit"] == "" {
			t.Errorf("case %d: the error metadata has no limit", i)
		}
	}
	for i, at := range []int64{1, 0, now.UnixMicro(), now.Add(4 * time.Minute).UnixMicro(), now.Unix()} {
		e := like(1, uint64(i+1))
		e.Time = at
		if _, err := r.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: e, Allow1970: true}); err != nil {
			t.Fatal(err)
		}
		got, err := r.graph.GetEdge(ctx, &pb.GetEdgeRequest{Src: user(1), Type: "like", Dst: note(uint64(i + 1))})
		if err != nil {
			t.Fatal(err)
		}
		changed := at != 0 && got.Edge.Time != at
		if changed || got.Edge.Time == 0 {
			t.Errorf("stored time %d, got %v", at, got)
		}
	}
	seen, token := 0, ""
	for last := int64(1<<63 - 1); ; {
		page, err := r.graph.ListEdges(ctx,
			&pb.ListEdgesRequest{Vertex: user(1), Type: "like", PageSize: 1, PageToken: token})
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range page.Edges {
			if e.Time > last {
				t.Errorf("time %d follows %d, want newest first", e.Time, last)
			}
			last = e.Time
			seen++
		}
		if token = page.NextPageToken; token == "" {
			break
		}
	}
	if seen != 5 {
		t.Errorf("listed %d edges, want 5", seen)
	}
}

// Truncated or altered page tokens, and tokens of other queries, are rejected. A token stays valid
// after the edges around it are deleted.
func TestPageTokensAreChecked(t *testing.T) {
	r, ctx := serveBackend(t, openGraph(t), nil), testCtx(t)
	for i := range uint64(10) {
		if _, err := r.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: like(1, i+1)}); err != nil {
			t.Fatal(err)
		}
	}
	list := func(change func(*pb.ListEdgesRequest)) (*pb.ListEdgesResponse, error) {
		req := &pb.ListEdgesRequest{Vertex: user(1), Type: "like", PageSize: 3}
		change(req)
		return r.graph.ListEdges(ctx, req)
	}
	first, err := list(func(*pb.ListEdgesRequest) {})
	if err != nil || len(first.Edges) != 3 {
		t.Fatalf("%v, %v", first, err)
	}
	token := first.NextPageToken
	altered := []byte(token)
	altered[len(altered)/2] ^= 1
	other := serveBackend(t, openGraph(t), nil)
	foreign := func() error {
		_, err := other.graph.ListEdges(ctx, &pb.ListEdgesRequest{Vertex: user(1), Type: "follow", PageToken: token})
		return err
	}
	for name, call := range map[string]func() error{
		"truncated": func() error {
			_, err := list(func(q *pb.ListEdgesRequest) { q.PageToken = token[:len(token)-1] })
			return err
		},
		"altered": func() error {
			_, err := list(func(q *pb.ListEdgesRequest) { q.PageToken = string(altered) })
			return err
		},
		"random": func() error {
			_, err := list(func(q *pb.ListEdgesRequest) { q.PageToken = "AAAAAAAAAAAAAAAA" })
			return err
		},
		"other vertex": func() error {
			_, err := list(func(q *pb.ListEdgesRequest) { q.PageToken, q.Vertex = token, user(2) })
			return err
		},
		"other type": func() error {
			_, err := list(func(q *pb.ListEdgesRequest) { q.PageToken, q.Type = token, "favorite" })
			return err
		},
		"other order": func() error {
			_, err := list(func(q *pb.ListEdgesRequest) { q.PageToken, q.Order = token, pb.Order_OLDEST_FIRST })
			return err
		},
		"other list": foreign,
		"consistency token": func() error {
			_, err := list(func(q *pb.ListEdgesRequest) { q.PageToken = first.Token })
			return err
		},
		"used as a consistency token": func() error {
			_, err := list(func(q *pb.ListEdgesRequest) { q.Consistency = &pb.Consistency{Token: token} })
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			field := "page_token"
			if name == "used as a consistency token" {
				field = "consistency.token"
			}
			wantError(t, call(), codes.InvalidArgument, "INVALID_FIELD", field)
		})
	}
	for i := range uint64(10) {
		_, err := r.graph.DeleteEdge(ctx, &pb.DeleteEdgeRequest{Src: user(1), Type: "like", Dst: note(i + 1)})
		if err != nil {
			t.Fatal(err)
		}
	}
	rest, err := list(func(q *pb.ListEdgesRequest) { q.PageToken = token })
	if err != nil || len(rest.Edges) != 0 || rest.NextPageToken != "" {
		t.Errorf("after deleting all edges: got %v, %v; want an empty last page", rest, err)
	}
}

func TestServicesWithRealGraph(t *testing.T) {
	r, ctx := serveBackend(t, openGraph(t), nil), testCtx(t)
	var token string
	for b := range uint64(20) {
		req := &pb.MutateEdgesRequest{Token: token}
		for i := range uint64(50) {
			req.Mutations = append(req.Mutations,
				&pb.Mutation{Op: pb.MutationOp_ADD, Type: "like", SrcId: pb.FormatID(i + 1), DstId: pb.FormatID(b + 1)})
		}
		resp, err := r.graph.MutateEdges(ctx, req)
		if err != nil || len(resp.Errors) != 0 {
			t.Fatalf("batch %d: %v, %v", b, resp, err)
		}
		token = resp.Token
	}
	for _, c := range []*pb.Consistency{nil, {Token: token}, {Level: pb.ReadLevel_LINEARIZABLE}} {
		in, err := r.graph.CountEdges(ctx,
			&pb.CountEdgesRequest{Vertex: note(20), Type: "like", Direction: pb.Direction_IN, Consistency: c})
		if err != nil || in.Count != 50 {
			t.Errorf("%v: %v, %v", c, in, err)
		}
	}
	for range 2 { // The second call is a retry.
		incr, err := r.counters.IncrBy(ctx, &pb.IncrByRequest{
			Increment: &pb.Increment{Counter: &pb.CounterRef{Key: "k"}, Delta: 5}, RequestId: "once",
		})
		if err != nil || incr.Value != 5 || !incr.Changed {
			t.Errorf("IncrBy = %v, %v; want 5", incr, err)
		}
	}
	_, err := r.counters.IncrBy(ctx, &pb.IncrByRequest{
		Increment: &pb.Increment{Counter: &pb.CounterRef{Key: "k"}, Delta: 6}, RequestId: "once",
	})
	wantError(t, err, codes.FailedPrecondition, "REQUEST_ID_REUSED", "")
	checkStream, err := r.admin.Check(ctx, &pb.CheckRequest{})
	if err != nil {
		t.Fatal(err)
	}
	for {
		m, err := checkStream.Recv()
		if err != nil {
			t.Fatal(err)
		}
		if m.Done {
			if m.Faults != 0 || m.Edges == 0 {
				t.Errorf("check: %v", m)
			}
			break
		}
	}
	st, err := r.admin.GetStatus(ctx, &pb.GetStatusRequest{})
	if err != nil || len(st.Shards) != 4 || st.Shards[3].LastSlot != 4095 {
		t.Errorf("status: %v, %v", st, err)
	}
	for i, s := range st.GetShards() {
		if !s.Leader || s.Fault != "" {
			t.Error(fmt.Sprint("shard ", i, ": ", s))
		}
	}
}
