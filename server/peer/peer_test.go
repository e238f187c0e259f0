package peer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"reflect"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/shard"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/internal/capacity"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fakeNode is a Local that records its arguments in got and returns fixed results and err.
type fakeNode struct {
	Local // nil; lets the tests compile when the interface gains a method

	err   error
	block chan struct{} // if non-nil, calls block until it is closed
	got   any
	// arrived, if non-nil, receives a value for each call. Calls may then be concurrent, so got is
	// not set.
	arrived chan struct{}
}

func (n *fakeNode) record(ctx context.Context, got any) error {
	if n.arrived != nil {
		n.arrived <- struct{}{}
	} else {
		n.got = got
	}
	if n.block != nil {
		select {
		case <-n.block:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return n.err
}

func (n *fakeNode) Mutate(
	ctx context.Context, ms []graph.Mutation, wait graph.Wait,
) ([]graph.MutationResult, *graph.Token, error) {
	res := make([]graph.MutationResult, len(ms))
	for i := range res {
		res[i] = graph.MutationResult{Outcome: graph.Changed, Changed: true, Created: true}
	}
	res[0] = graph.MutationResult{Outcome: graph.Failed, Err: &graph.MovedError{Shard: 3, Leader: "b"}}
	return res, testToken(1), n.record(ctx, []any{ms, wait})
}

func (n *fakeNode) Lookup(
	ctx context.Context, ro graph.ReadOptions, qs []graph.Lookup, w graph.Window, results []graph.LookupResult,
) (*graph.Token, error) {
	results[len(results)-1] = graph.LookupResult{Found: true, Value: -9, Time: 5, Props: []byte("p")}
	return testToken(1), n.record(ctx, []any{ro, qs, w})
}

func (n *fakeNode) LookupVersioned(
	ctx context.Context, qs []graph.Lookup, slots []graph.Slot,
	results []graph.LookupResult, versions []graph.ReadVersion,
) error {
	results[0].Value = 4
	versions[0] = graph.ReadVersion{Applied: 3, Changed: 2}
	return n.record(ctx, []any{qs, slots})
}

func testToken(pos graph.Position) *graph.Token {
	return &graph.Token{Seen: []graph.SlotPosition{{Position: pos}}}
}

// lookupOne sends a small read.
func lookupOne(ctx context.Context, c *Client) (*graph.Token, error) {
	return c.Lookup(ctx, graph.ReadOptions{}, make([]graph.Lookup, 1), graph.AllTime(), make([]graph.LookupResult, 1))
}

func (n *fakeNode) ListEdges(ctx context.Context, ro graph.ReadOptions, q graph.ListQuery) (graph.ListPage, error) {
	return graph.ListPage{
		Edges: []edgelist.Edge{{Neighbor: 1, Time: 2}}, Next: "n", Token: testToken(1),
	}, n.record(ctx, []any{ro, q})
}

func (n *fakeNode) ReadLists(
	ctx context.Context, ro graph.ReadOptions, reads []graph.ListRead, runs []graph.ListRun,
) (*graph.Token, error) {
	runs[0] = graph.ListRun{Neighbors: []uint64{7, 3}, Times: []int64{5, -9}, More: true, Done: true}
	return testToken(1), n.record(ctx, []any{ro, reads})
}

func (n *fakeNode) FindNeighbors(
	ctx context.Context, ro graph.ReadOptions, lists []graph.ListKey, neighbors []uint64, found []graph.FoundNeighbors,
) (*graph.Token, error) {
	found[0] = graph.FoundNeighbors{Indexes: []uint32{0, 2}, Times: []int64{9, 4}}
	return testToken(1), n.record(ctx, []any{ro, lists, neighbors})
}

func (n *fakeNode) ChangeRows(ctx context.Context, want graph.ChangesRequest) (graph.ChangeRows, error) {
	return graph.ChangeRows{
		Owners:  []graph.ShardDescriptor{{First: 0, Last: 4095, Shard: 2, Version: 1}},
		Origin:  &graph.SplitOrigin{Parent: 1, Base: 8},
		Trimmed: 5, Through: 9, Rows: [][]byte{{1, 2}}, Time: 11, TrimmedTime: 12,
	}, n.record(ctx, []any{want})
}

// writeCounter sends a small write.
func writeCounter(ctx context.Context, c *Client) error {
	_, err := c.EditCounters(ctx, []graph.CounterEdit{
		{Counter: graph.CounterRef{Key: "k"}, Kind: counter.Put, Value: 1},
	})
	return err
}

func (n *fakeNode) EditCounters(ctx context.Context, es []graph.CounterEdit) ([]graph.EditResult, error) {
	res := make([]graph.EditResult, len(es))
	for i := range res {
		res[i].EditResult = counter.EditResult{
			Before: counter.Counter{Value: -1, Exists: true, ExpireAt: 9}, Value: int64(i),
			Outcome: counter.ConditionFailed, Changed: i == 0,
		}
		res[i].Position = 77
	}
	res[0].Err = &graph.MovedError{Shard: 3, Leader: "b"}
	return res, n.record(ctx, []any{es})
}

func (n *fakeNode) LastChanges(
	ctx context.Context, ro graph.ReadOptions, shard uint32, slots []graph.Slot, at []graph.Position,
) (graph.ShardHead, error) {
	copy(at, []graph.Position{5, 1 << 60})
	return graph.ShardHead{Position: 9}, n.record(ctx, []any{ro, shard, slots})
}

// testFills returns a cache fill of each kind, followed by a zero Fill, which means that no data was returned.
func testFills() []graph.Fill {
	note := graph.Vertex{Type: 2, ID: 9}
	bits := make([]byte, 2)
	bits[1] = 0x81
	return []graph.Fill{
		{
			Present: true, Position: 5,
			Metrics: []graph.CounterValue{
				{Counter: graph.CounterRef{Vertex: note, Metric: 3}, Value: -4, Exists: true, ExpireAt: 8},
			},
			Counts: []graph.FillCount{{
				ListCount:  graph.ListCount{List: graph.ListKey{Vertex: note, Type: 1, Dir: graph.In}, Count: 12},
				Labels:     []edgelist.LabelCount{{Label: "up", Count: 7}},
				MoreLabels: true,
			}},
		},
		{
			Present: true, Position: 6, Total: 3,
			Edges: []edgelist.Edge{
				{Neighbor: 1 << 63, Time: 9, Props: []byte{}}, {Neighbor: 3, Time: -2, Props: []byte("p")}, {},
			},
		},
		{Present: true, Position: 7, Bits: bits},
		{},
	}
}

func (n *fakeNode) ReadFills(ctx context.Context, wants []graph.FillRequest, got []graph.Fill) error {
	copy(got, testFills())
	return n.record(ctx, []any{wants})
}

func (n *fakeNode) VertexJobs(ctx context.Context, reqs []graph.JobRequest) ([]graph.JobResult, error) {
	req := reqs[0]
	return []graph.JobResult{{Job: graph.VertexJob{
		Vertex: req.Vertex, State: graph.VertexHidden, Clearing: true, StartTime: 5, Total: 1 << 40, Done: 6,
	}}}, n.record(ctx, []any{req.Op, req.Vertex, req.Clear})
}

var fakeMarks = []graph.ShardMarks{{Shard: 7, Filter: graph.VertexFilter{1, 2}}, {Shard: 0}}

func (n *fakeNode) VertexStates(
	ctx context.Context, vs []graph.Vertex, wantMarks []uint32, states []graph.VertexState,
) ([]graph.ShardMarks, error) {
	copy(states, []graph.VertexState{graph.VertexHidden, graph.VertexActive})
	return fakeMarks, n.record(ctx, []any{vs, wantMarks})
}

func (n *fakeNode) ShardMayLoseData(context.Context, graph.ShardDescriptor, *graph.Schema) (bool, error) {
	return true, nil
}

func (n *fakeNode) ShardJobs(ctx context.Context, shard uint32) (graph.ShardJobs, error) {
	return graph.ShardJobs{
		Vertices:  []graph.VertexJob{{Vertex: graph.Vertex{Type: 1, ID: 2}, State: graph.VertexDeleting}},
		Backfills: []graph.Backfill{{Vertex: 1, Metric: 3, Done: 0.5}},
		Loading:   []graph.EdgeType{3},
	}, n.record(ctx, []any{shard})
}

func (n *fakeNode) Deliver(ctx context.Context, to uint32, delivery []byte) ([]byte, error) {
	return []byte("answer"), n.record(ctx, []any{to, delivery})
}

type noCluster struct {
	peerv1.UnimplementedClusterServer
}

// serve starts a server and returns it with a client.
func serve(t *testing.T, local Local, streams func(net.Conn)) (*Server, *Client) {
	t.Helper()
	p, err := Listen(net.Listen, "127.0.0.1:0", nil, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	p.Serve(Services{NodeID: "b", Local: local, Cluster: noCluster{}, AcceptRaft: streams})
	t.Cleanup(p.Stop)
	return p, clientOf(t, p, "b")
}

// clientOf returns a client that expects the given node ID at the server's address.
func clientOf(t *testing.T, p *Server, node string) *Client {
	t.Helper()
	pool := NewPool(PoolConfig{Address: func(string) string { return p.Addr() }})
	t.Cleanup(pool.Close)
	c, err := pool.Client(node)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// A node that reuses another node's address must not serve that node's requests.
func TestCallsForAnotherNodeAreRejected(t *testing.T) {
	e := &fakeNode{}
	p, _ := serve(t, e, nil)
	wrongTarget := clientOf(t, p, "a")
	ctx := testCtx(t)
	err := writeCounter(ctx, wrongTarget)
	if !errors.Is(err, graph.ErrUnreachable) || errors.Is(err, kv.ErrOutcomeUnknown) || e.got != nil {
		t.Errorf("write: got error %v and server arguments %v, want ErrUnreachable and none", err, e.got)
	}
	err = wrongTarget.WatchMap(ctx, 0, func([]byte) error { return nil })
	if !errors.Is(err, graph.ErrUnreachable) {
		t.Errorf("stream: got %v, want ErrUnreachable", err)
	}
	// A caller that knows only the address sends no node ID.
	untargeted, err := DialClient(p.Addr(), nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer untargeted.Close()
	if err := writeCounter(ctx, untargeted); err != nil {
		t.Errorf("call without a node ID failed: %v", err)
	}
}

// staticMap is a cluster server whose WatchMap sends one response and then blocks.
type staticMap struct{ noCluster }

func (staticMap) WatchMap(_ *peerv1.WatchMapRequest, stream peerv1.Cluster_WatchMapServer) error {
	if err := stream.Send(&peerv1.WatchMapResponse{}); err != nil {
		return err
	}
	<-stream.Context().Done()
	return stream.Context().Err()
}

func TestStopEndsMapWatches(t *testing.T) {
	p, err := Listen(net.Listen, "127.0.0.1:0", nil, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	p.stopTimeout = time.Hour
	p.Serve(Services{NodeID: "b", Cluster: staticMap{}})
	c, ctx := clientOf(t, p, "b"), testCtx(t)
	started, ended, stopped := make(chan struct{}), make(chan error, 1), make(chan struct{})
	go func() { ended <- c.WatchMap(ctx, 0, func([]byte) error { close(started); return nil }) }()
	<-started
	go func() {
		defer close(stopped)
		p.Stop()
	}()
	if err := <-ended; err == nil || ctx.Err() != nil {
		t.Errorf("the watch ended with %v, its context with %v", err, ctx.Err())
	}
	<-stopped
}

func testCtx(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

func TestCallsRoundTrip(t *testing.T) {
	e := &fakeNode{}
	_, c := serve(t, e, nil)
	ctx := testCtx(t)
	ro := graph.ReadOptions{Level: graph.Linearizable, Token: testToken(2)}
	list := graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: 1 << 63}, Type: 3, Dir: graph.In}
	key := graph.CounterRef{Key: "k"}
	metric := graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: 4}
	ms := []graph.Mutation{
		{Op: graph.OpAdd, Type: 1, Src: 1, Dst: 1<<64 - 2, Time: 7, Props: []byte("x")},
		{Op: graph.OpDelete, Type: 2, Src: 3, Dst: 4},
	}
	edits := []graph.CounterEdit{
		{
			Counter: graph.CounterRef{Key: "\xff\x00"}, Kind: counter.Put, If: counter.IfAbsent, Value: -3,
			ExpireAt: 8, KeepExpiry: true,
		},
		{Counter: metric, Kind: counter.Read},
		{
			Counter: key, Kind: counter.Add, Value: -3, Bounds: counter.Bounds{Min: -9, HasMin: true},
			ExpireAt: 6, ID: graph.WriteID{Ordinal: 4},
		},
		{Counter: metric, Kind: counter.Put, Bounds: counter.Bounds{HasMax: true}, RejectPastExpiry: true},
	}
	for i := range edits {
		edits[i].ID.Request = "id"
	}
	quota := &graph.Quota{Name: "q", Limit: 5, PeriodSeconds: 60, UTCOffsetSeconds: -3600, TimeZone: "UTC"}
	ms[0].ID.Request, ms[1].ID.Request, ms[1].ID.Ordinal, ms[1].DstState = "id", "other", 9, graph.VertexHidden
	ms[0].Quota, edits[2].Quota, edits[2].Receipt = quota, quota, "r"
	edits[2].ReceiptTTLSeconds = 3600
	wants := []graph.FillRequest{
		{Kind: graph.FillCounts, List: graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: 9}}, MinPosition: 4},
		{Kind: graph.FillNewest, List: list, Edges: 7},
		{Kind: graph.FillNeighbors, List: list, First: 1 << 63, Span: 16, MinNeighbors: 2},
		{Kind: graph.FillNeighbors, List: list, Span: 16, MinNeighbors: 9},
	}
	vertex := graph.Vertex{Type: 2, ID: 1 << 63}
	reads := []graph.ListRead{
		{
			List: list, Order: graph.OldestFirst, Window: graph.Window{Since: -1, Until: 3},
			From: &edgelist.Key{Time: -4, ID: 8}, Limit: 5,
		},
		{List: list, Window: graph.AllTime(), Limit: 1},
	}
	lookups := []graph.Lookup{
		{Kind: graph.LookupCounter, List: graph.ListKey{Vertex: graph.Vertex{Type: 65535}, Type: 65534}, Metric: 65533},
		{Kind: graph.LookupEdge, List: list, Neighbor: 1<<64 - 2},
		graph.CounterLookup(graph.CounterRef{Key: "\xff\x00"}),
	}
	query := graph.ListQuery{
		List: list, Order: graph.IDAscending, PageSize: 5, PageToken: "p", Skip: 8, Window: graph.AllTime(),
	}
	for _, call := range []struct {
		name string
		make func() ([]any, error)
		got  []any
		want []any
	}{
		{"Mutate", func() ([]any, error) {
			res, token, err := c.Mutate(ctx, ms, graph.WaitForward)
			return []any{res, token}, err
		}, []any{ms, graph.WaitForward}, []any{[]graph.MutationResult{
			{Outcome: graph.Failed, Err: &graph.MovedError{Shard: 3, Leader: "b"}},
			{Outcome: graph.Changed, Changed: true, Created: true}}, testToken(1)}},
		{"Lookup", func() ([]any, error) {
			results := make([]graph.LookupResult, 3)
			token, err := c.Lookup(ctx, ro, lookups, graph.Window{Since: -1, Until: 3}, results)
			return []any{results, token}, err
		}, []any{ro, lookups, graph.Window{Since: -1, Until: 3}},
			[]any{[]graph.LookupResult{{}, {}, {Found: true, Value: -9, Time: 5, Props: []byte("p")}}, testToken(1)}},
		{"ListEdges", func() ([]any, error) {
			page, err := c.ListEdges(ctx, ro, query)
			return []any{page}, err
		}, []any{ro, query},
			[]any{graph.ListPage{Edges: []edgelist.Edge{{Neighbor: 1, Time: 2}}, Next: "n", Token: testToken(1)}}},
		{"ReadLists", func() ([]any, error) {
			runs := make([]graph.ListRun, len(reads))
			token, err := c.ReadLists(ctx, ro, reads, runs)
			return []any{runs, token}, err
		}, []any{ro, reads},
			[]any{
				[]graph.ListRun{{Neighbors: []uint64{7, 3}, Times: []int64{5, -9}, More: true, Done: true}, {}},
				testToken(1),
			}},
		{"FindNeighbors", func() ([]any, error) {
			found := make([]graph.FoundNeighbors, 2)
			token, err := c.FindNeighbors(ctx, ro, []graph.ListKey{list, list}, []uint64{1, 2, 3}, found)
			return []any{found, token}, err
		}, []any{ro, []graph.ListKey{list, list}, []uint64{1, 2, 3}},
			[]any{[]graph.FoundNeighbors{{Indexes: []uint32{0, 2}, Times: []int64{9, 4}}, {}}, testToken(1)}},
		{"ChangeRows", func() ([]any, error) {
			rows, err := c.ChangeRows(ctx,
				graph.ChangesRequest{Shard: 7, After: graph.ChangesNow, Wait: time.Second, Tick: true})
			return []any{rows}, err
		}, []any{
			graph.ChangesRequest{Shard: 7, After: graph.ChangesNow, Wait: time.Second, Tick: true},
		}, []any{graph.ChangeRows{
			Owners:  []graph.ShardDescriptor{{First: 0, Last: 4095, Shard: 2, Version: 1}},
			Origin:  &graph.SplitOrigin{Parent: 1, Base: 8},
			Trimmed: 5, Through: 9, Rows: [][]byte{{1, 2}}, Time: 11, TrimmedTime: 12,
		}}},
		{"LookupIDs", func() ([]any, error) {
			out := make([]uint64, 1)
			err := c.LookupIDs(ctx, graph.ReadOptions{Level: graph.Linearizable},
				[]graph.StringID{{Type: 2, Text: "alice", Hash: 1 << 63}}, out)
			return []any{out[0]}, err
		}, []any{graph.Linearizable, []graph.StringID{{Type: 2, Text: "alice", Hash: 1 << 63}}},
			[]any{uint64(graph.MaxID)}},
		{"LookupStrings", func() ([]any, error) {
			out := make([]string, 1)
			err := c.LookupStrings(ctx, graph.ReadOptions{Level: graph.Linearizable},
				[]graph.Vertex{{Type: 2, ID: 9}}, out)
			return []any{out[0]}, err
		}, []any{graph.Linearizable, []graph.Vertex{{Type: 2, ID: 9}}}, []any{"alice"}},
		{"InternIDs", func() ([]any, error) {
			out := make([]uint64, 1)
			err := c.InternIDs(graph.WithSchemaVersion(ctx, 5),
				[]graph.StringID{{Type: 2, Text: "alice", Hash: 1 << 63}}, out)
			return []any{out[0]}, err
		}, []any{uint64(5), []graph.StringID{{Type: 2, Text: "alice", Hash: 1 << 63}}},
			[]any{uint64(graph.MaxID)}},
		{"EditCounters", func() ([]any, error) {
			res, err := c.EditCounters(ctx, edits)
			var moved *graph.MovedError
			if !errors.As(res[0].Err, &moved) || moved.Leader != "b" {
				t.Errorf("EditCounters: %v", res[0].Err)
			}
			return []any{res[1]}, err
		}, []any{edits}, []any{graph.EditResult{Position: 77, EditResult: counter.EditResult{
			Before: counter.Counter{Value: -1, Exists: true, ExpireAt: 9}, Value: 1, Outcome: counter.ConditionFailed,
		}}}},
		{"LastChanges", func() ([]any, error) {
			at := make([]graph.Position, 2)
			head, err := c.LastChanges(ctx, ro, 3, []graph.Slot{0, 4095}, at)
			return []any{head, at}, err
		}, []any{ro, uint32(3), []graph.Slot{0, 4095}},
			[]any{graph.ShardHead{Position: 9}, []graph.Position{5, 1 << 60}}},
		{"VertexJobs", func() ([]any, error) {
			results, err := c.VertexJobs(ctx, []graph.JobRequest{{
				Op: graph.VertexClear, Vertex: vertex, Clear: graph.Clear{Type: 3, Dir: graph.In, Until: 1 << 50},
			}})
			return []any{results}, err
		}, []any{graph.VertexClear, vertex, graph.Clear{Type: 3, Dir: graph.In, Until: 1 << 50}},
			[]any{[]graph.JobResult{{Job: graph.VertexJob{
				Vertex: vertex, State: graph.VertexHidden, Clearing: true, StartTime: 5, Total: 1 << 40, Done: 6,
			}}}}},
		{"VertexStates", func() ([]any, error) {
			states := make([]graph.VertexState, 2)
			marks, err := c.VertexStates(ctx, []graph.Vertex{vertex, {Type: 2, ID: 1 << 63}}, []uint32{7, 0}, states)
			return []any{states, marks}, err
		}, []any{[]graph.Vertex{vertex, {Type: 2, ID: 1 << 63}}, []uint32{7, 0}},
			[]any{[]graph.VertexState{graph.VertexHidden, graph.VertexActive}, fakeMarks}},
		{"ShardJobs", func() ([]any, error) {
			jobs, err := c.ShardJobs(ctx, 9)
			return []any{jobs}, err
		}, []any{uint32(9)}, []any{graph.ShardJobs{
			Vertices:  []graph.VertexJob{{Vertex: graph.Vertex{Type: 1, ID: 2}, State: graph.VertexDeleting}},
			Backfills: []graph.Backfill{{Vertex: 1, Metric: 3, Done: 0.5}},
			Loading:   []graph.EdgeType{3},
		}}},
		{"Excerpts", func() ([]any, error) {
			got := make([]graph.Fill, len(wants))
			err := c.ReadFills(ctx, wants, got)
			return []any{got}, err
		}, []any{wants}, []any{testFills()}},
		{"Deliver", func() ([]any, error) {
			b, err := c.Deliver(ctx, 3, []byte("d"))
			return []any{b}, err
		}, []any{uint32(3), []byte("d")}, []any{[]byte("answer")}},
	} {
		out, err := call.make()
		if err != nil || !reflect.DeepEqual(out, call.want) {
			t.Errorf("%s: %+v, %v; want %+v", call.name, out, err, call.want)
		}
		if !reflect.DeepEqual(e.got, call.got) {
			t.Errorf("%s: server received %+v, want %+v", call.name, e.got, call.got)
		}
	}
}

func TestErrorsRoundTrip(t *testing.T) {
	e := &fakeNode{}
	_, c := serve(t, e, nil)
	openStream(t, c)
	ctx := testCtx(t)
	// Package rpcerr tests that every rule of the error table can be encoded.
	for _, want := range []error{
		graph.ErrInversePending, kv.ErrOutcomeUnknown, kv.ErrNotLeader, kv.ErrStopped, kv.ErrClosed,
		graph.ErrBacklogged,
		graph.ErrRestore, graph.ErrUnconfirmed, rpcerr.ErrNotReady, context.DeadlineExceeded,
	} {
		e.err = fmt.Errorf("shard 7: %w", want)
		err := writeCounter(ctx, c)
		if !errors.Is(err, want) {
			t.Errorf("server returned %v, but client got %v", e.err, err)
		}
	}
	e.err = &graph.InvalidError{Field: "f", Limit: "l", Msg: "m"}
	got := writeCounter(ctx, c)
	var bad *graph.InvalidError
	if !errors.As(got, &bad) || *bad != *e.err.(*graph.InvalidError) {
		t.Errorf("server returned %v, but client got %v", e.err, got)
	}
	e.err = fmt.Errorf("%w: %w", &graph.MovedError{Shard: 9, Leader: "c"}, kv.ErrNotLeader)
	got = writeCounter(ctx, c)
	var moved *graph.MovedError
	if !errors.As(got, &moved) || moved.Shard != 9 || moved.Leader != "c" {
		t.Errorf("server returned %v, but client got %v", e.err, got)
	}
	e.err = errors.New("something else")
	if got = writeCounter(ctx, c); got == nil || errors.Is(got, graph.ErrConnectionLost) {
		t.Errorf("server returned %v, but client got %v", e.err, got)
	}
}

// Services.Reads limits both batched and unary reads, but not writes.
func TestConcurrentReadsAreLimited(t *testing.T) {
	e := &fakeNode{block: make(chan struct{}), arrived: make(chan struct{}, 8)}
	p, err := Listen(net.Listen, "127.0.0.1:0", nil, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	reads := capacity.NewLimit("reads", "max_reads", 2).Share(capacity.Group("a"), capacity.Unshared)
	p.Serve(Services{NodeID: "b", Local: e, Reads: &reads, Cluster: noCluster{}})
	t.Cleanup(p.Stop)
	c, ctx := clientOf(t, p, "b"), testCtx(t)
	small := func() error { _, err := lookupOne(ctx, c); return err }
	large := func() error {
		many := make([]graph.Lookup, graph.MaxBatch) // too large to batch
		_, err := c.Lookup(ctx, graph.ReadOptions{}, many, graph.AllTime(), make([]graph.LookupResult, len(many)))
		return err
	}
	write := func() error { err := writeCounter(ctx, c); return err }
	done := make(chan error, 3)
	for _, call := range []func() error{small, large, write} {
		go func() { done <- call() }()
		<-e.arrived
	}
	for _, call := range []func() error{small, large} {
		if err := call(); !errors.Is(err, capacity.ErrExhausted) {
			t.Errorf("third read: got %v, want ErrExhausted", err)
		}
	}
	close(e.block)
	for range 3 {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
	if err := small(); err != nil {
		t.Errorf("read after the others finished: %v", err)
	}
}

// Only a request that was certainly not sent may be retried blindly.
func TestUnsentIsDistinctFromUnknownOutcome(t *testing.T) {
	e := &fakeNode{block: make(chan struct{}), arrived: make(chan struct{}, 1)}
	p, c := serve(t, e, nil)
	openStream(t, c)
	ctx := testCtx(t)

	done := make(chan error, 1)
	go func() {
		err := writeCounter(ctx, c)
		done <- err
	}()
	<-e.arrived
	p.grpc.Stop() // Drop the connection during the call.
	if err := <-done; !errors.Is(err, kv.ErrOutcomeUnknown) || errors.Is(err, graph.ErrUnreachable) {
		t.Errorf("interrupted write: got %v, want only ErrOutcomeUnknown", err)
	}
	p.Stop()
	if err := writeCounter(ctx, c); !errors.Is(err, graph.ErrUnreachable) || errors.Is(err, kv.ErrOutcomeUnknown) {
		t.Errorf("unsent write: got %v, want only ErrUnreachable", err)
	}
	if _, err := lookupOne(ctx, c); !errors.Is(err, graph.ErrUnreachable) {
		t.Errorf("unsent read: got %v, want ErrUnreachable", err)
	}
}

func TestADeadlineLeavesAWriteUnknown(t *testing.T) {
	e := &fakeNode{block: make(chan struct{})}
	_, c := serve(t, e, nil)
	openStream(t, c)
	for timeout := 50 * time.Millisecond; ; timeout *= 2 {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		err := writeCounter(ctx, c)
		cancel()
		if errors.Is(err, graph.ErrUnreachable) && timeout < time.Minute {
			continue // The deadline expired before the request was sent.
		}
		if !errors.Is(err, kv.ErrOutcomeUnknown) && !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%v", err)
		}
		return
	}
}

func TestStreamsAndCallsShareThePort(t *testing.T) {
	streams := make(chan net.Conn, 1)
	p, c := serve(t, &fakeNode{}, func(conn net.Conn) { streams <- conn })
	conn, err := net.Dial("tcp", p.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := conn.Write([]byte(shard.HandshakeMagic + "rest")); err != nil {
		t.Fatal(err)
	}
	got := <-streams
	defer got.Close()
	b := make([]byte, len(shard.HandshakeMagic)+4)
	if _, err := io.ReadFull(got, b); err != nil || string(b) != shard.HandshakeMagic+"rest" {
		t.Errorf("the stream begins with %q, %v", b, err)
	}
	if err := writeCounter(testCtx(t), c); err != nil {
		t.Errorf("call with an open Raft stream: %v", err)
	}
}

func TestAPoolFollowsChangedAddresses(t *testing.T) {
	first, _ := serve(t, &fakeNode{}, nil)
	second, _ := serve(t, &fakeNode{}, nil)
	var addr atomic.Value // The pool also reads the address while it connects in the background.
	pool := NewPool(PoolConfig{Address: func(string) string { return addr.Load().(string) }})
	defer pool.Close()
	for _, p := range []*Server{first, second} {
		addr.Store(p.Addr())
		c, err := pool.Client("b")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.Deliver(testCtx(t), 1, nil); err != nil {
			t.Errorf("at %s: %v", p.Addr(), err)
		}
		p.Stop()
	}
	addr.Store("")
	if _, err := pool.Client("b"); !errors.Is(err, graph.ErrUnreachable) {
		t.Errorf("without an address: %v", err)
	}
}

func (n *fakeNode) Check(ctx context.Context, _ func(check.Progress)) (check.Report, error) {
	return testReport(), n.record(ctx, nil)
}

func (n *fakeNode) Checksum(ctx context.Context, shard uint32, checkpoint uint64) (check.Checksum, error) {
	return check.Checksum{Applied: 4, Hash: 1<<64 - 1}, n.record(ctx, []any{shard, checkpoint})
}

func (n *fakeNode) SumEdges(ctx context.Context, shard uint32, seed uint64) ([]uint64, error) {
	return []uint64{0, 7, 1 << 63}, n.record(ctx, []any{shard, seed})
}

func (n *fakeNode) FindEdges(
	ctx context.Context, shard uint32, seed uint64, buckets []uint32, found func([]check.Entry) error,
) error {
	if err := n.record(ctx, []any{shard, seed, buckets}); err != nil {
		return err
	}
	return found(testEntries())
}

func (n *fakeNode) ObserveEdges(
	ctx context.Context, shard uint32, seed uint64, entries []check.Entry,
) (*check.Observation, error) {
	return testObservation(), n.record(ctx, []any{shard, seed, entries})
}

func (n *fakeNode) SumDerived(ctx context.Context, shard uint32, seed uint64) ([]uint64, error) {
	return []uint64{1 << 63, 3}, n.record(ctx, []any{shard, seed})
}

func (n *fakeNode) FindDerived(
	ctx context.Context, want check.DerivedRequest, found func(*check.DerivedParts) error,
) error {
	if err := n.record(ctx, []any{want}); err != nil {
		return err
	}
	return found(testParts())
}

func (n *fakeNode) MarkCorrupt(ctx context.Context, shard uint32, reason string) error {
	return n.record(ctx, []any{shard, reason})
}

func testDerivedRequest() check.DerivedRequest {
	return check.DerivedRequest{
		Shard: 8, Seed: 6, Buckets: []uint32{1, 2}, Outgoing: true, Received: map[uint32]graph.Position{4: 5},
	}
}

func testParts() *check.DerivedParts {
	return &check.DerivedParts{
		Parts:    []check.DerivedPart{{Owner: graph.Vertex{Type: 1, ID: 1 << 63}, Metric: 2, Sum: -3, Value: 4}},
		Received: map[uint32]graph.Position{4: 5, 6: 7}, Retry: true, Slots: 9,
	}
}

// testReport returns a report with a value in every transmitted field.
func testReport() check.Report {
	return check.Report{
		Lists: 1, Edges: 2, Counters: 3, Skipped: 4, CrossNode: 5, Faults: 6, Findings: []string{"a", "b"},
		Repairs: check.Repairs{
			Lists:         []graph.ListKey{{Vertex: graph.Vertex{Type: 2, ID: 1 << 63}, Type: 1, Dir: graph.In}},
			Edges:         []graph.EdgeName{{Type: 3, Src: 1 << 63, Dst: 2}},
			Derived:       []check.DerivedPart{{Owner: graph.Vertex{Type: 1, ID: 9}, Metric: 2, Sum: -3, Value: 4}},
			Totals:        []check.TotalsFault{{Shard: 3, Type: 1, Deltas: [4]int64{1, -2, 3, -4}}},
			CorruptShards: []uint32{7},
		},
	}
}

func testEntries() []check.Entry {
	return []check.Entry{
		{EdgeName: graph.EdgeName{Type: 3, Src: 1 << 63, Dst: 2}, Forward: true, Hash: 9},
		{EdgeName: graph.EdgeName{Type: 4, Src: 1, Dst: 1<<64 - 2, Hidden: true}},
	}
}

func testObservation() *check.Observation {
	return &check.Observation{
		Entries: []check.EntryState{{Hash: 1 << 63, Time: 9, Before: 2, After: 3}, {Moved: true}},
		Sent:    map[uint32]graph.Position{1: 2}, Received: map[uint32]graph.Position{4: 5, 6: 7},
	}
}

func TestCheckCallsRoundTrip(t *testing.T) {
	e := &fakeNode{}
	_, c := serve(t, e, nil)
	ctx := testCtx(t)
	for name, call := range map[string]struct {
		make func() (any, error)
		got  any
		want any
	}{
		"Check": {func() (any, error) { return c.Check(ctx, nil) }, nil, testReport()},
		"Condemn": {func() (any, error) {
			return nil, c.MarkCorrupt(ctx, 8, "it differs")
		}, []any{uint32(8), "it differs"}, nil},
		"Digest": {func() (any, error) { return c.Checksum(ctx, 8, 9) }, []any{uint32(8), uint64(9)},
			check.Checksum{Applied: 4, Hash: 1<<64 - 1}},
		"SumEnds": {func() (any, error) { return c.SumEdges(ctx, 8, 1<<63) }, []any{uint32(8), uint64(1 << 63)},
			[]uint64{0, 7, 1 << 63}},
		"FindEnds": {func() (any, error) {
			var got []check.Entry
			err := c.FindEdges(ctx, 8, 6, []uint32{1, 2}, func(found []check.Entry) error { got = found; return nil })
			return got, err
		}, []any{uint32(8), uint64(6), []uint32{1, 2}},
			testEntries()},
		"SumDerived": {func() (any, error) { return c.SumDerived(ctx, 8, 1<<63) }, []any{uint32(8), uint64(1 << 63)},
			[]uint64{1 << 63, 3}},
		"FindDerived": {func() (any, error) {
			var got *check.DerivedParts
			err := c.FindDerived(ctx, testDerivedRequest(), func(p *check.DerivedParts) error { got = p; return nil })
			return got, err
		}, []any{testDerivedRequest()}, testParts()},
		"LookAtEnds": {func() (any, error) {
			return c.ObserveEdges(ctx, 8, 6, testEntries())
		}, []any{uint32(8), uint64(6), testEntries()},
			testObservation()},
	} {
		got, err := call.make()
		if err != nil || !reflect.DeepEqual(got, call.want) {
			t.Errorf("%s returned %+v, %v, want %+v", name, got, err, call.want)
		}
		if call.got != nil && !reflect.DeepEqual(e.got, call.got) {
			t.Errorf("%s arrived as %+v, want %+v", name, e.got, call.got)
		}
		e.err = kv.ErrCorruption
		if _, err := call.make(); !errors.Is(err, kv.ErrCorruption) {
			t.Errorf("%s: %v, want the other node's error", name, err)
		}
		e.err = nil
	}
}

type panickingNode struct{ fakeNode }

func (*panickingNode) Lookup(
	context.Context, graph.ReadOptions, []graph.Lookup, graph.Window, []graph.LookupResult,
) (*graph.Token, error) {
	panic("planted")
}

// A call that panics must not be retried on another replica.
func TestPanicFailsOnlyItsCall(t *testing.T) {
	_, c := serve(t, &panickingNode{}, nil)
	openStream(t, c)
	if _, err := lookupOne(testCtx(t), c); err == nil || errors.Is(err, graph.ErrConnectionLost) {
		t.Errorf("got %v, want a non-retryable error", err)
	}
	if _, err := c.ListEdges(testCtx(t), graph.ReadOptions{}, graph.ListQuery{}); err != nil {
		t.Errorf("call after the panic: %v", err)
	}
}

// A follower that is behind refers a read to the leader. The router needs the referral, and the client
// needs the cause.
func TestReferralKeepsItsCause(t *testing.T) {
	sent := fmt.Errorf("%w: %w", &graph.MovedError{Leader: "c"}, graph.ErrNotFresh)
	got := decodeError("b", encodeError(sent))
	moved, ok := errors.AsType[*graph.MovedError](got)
	if !ok || moved.Leader != "c" || !errors.Is(got, graph.ErrNotFresh) {
		t.Errorf("got %v, want a referral to node c that matches ErrNotFresh", got)
	}
}

func TestLimitErrorsKeepTheirDetails(t *testing.T) {
	for _, want := range []error{
		&graph.LimitError{Name: "q", Limit: 5, Remaining: 2, ResetAt: 9},
		&graph.LimitError{Name: "follow", Limit: 7},
	} {
		if got := decodeError("b", encodeError(want)); !reflect.DeepEqual(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	}
}

func TestLookupReturnsVersions(t *testing.T) {
	_, c := serve(t, &fakeNode{}, nil)
	results, versions := make([]graph.LookupResult, 1), make([]graph.ReadVersion, 1)
	err := c.LookupVersioned(testCtx(t), make([]graph.Lookup, 1), []graph.Slot{7}, results, versions)
	want := graph.ReadVersion{Applied: 3, Changed: 2}
	if err != nil || results[0].Value != 4 || versions[0] != want {
		t.Errorf("got %+v, %+v, %v; want the value 4 and %+v", results, versions, err, want)
	}
}
