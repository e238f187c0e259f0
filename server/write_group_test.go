package server

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/calltrace"
	"github.com/lianadb/liana/graph/dictionary"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
)

func addLike(src, dst uint64) *pb.AddEdgeRequest { return &pb.AddEdgeRequest{Edge: like(src, dst)} }

func applyAll(ms []graph.Mutation) []graph.MutationResult {
	return slices.Repeat([]graph.MutationResult{{Outcome: graph.Changed, Changed: true}}, len(ms))
}

func wantCodes(t *testing.T, got []codes.Code, want ...codes.Code) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("got the codes %v, want %v", got, want)
	}
}

// serveQuietly is like newTestEnv, but has no log. dict may be nil.
func serveQuietly(t *testing.T, cfg Config, fake *fakeBackend, dict *dictionary.Dictionary) *testEnv {
	t.Helper()
	s, err := Listen(net.Listen, cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}

	s.Attach(Attachment{Cluster: fakeCluster{}, Backend: fake, Dictionary: dict})
	t.Cleanup(func() { stop(t, s) })
	<-s.Ready()
	return &testEnv{Server: s, fake: fake, conn: dial(t, s)}
}

func TestGroupHasTheResultsOfPlainCalls(t *testing.T) {
	edge := like(1, 2)
	counter := &pb.CounterRef{Key: "k"}
	calls := []struct{ req, resp proto.Message }{
		{addLike(1, 2), new(pb.AddEdgeResponse)},
		{&pb.AddEdgeRequest{Edge: edge, ReturnCount: true}, new(pb.AddEdgeResponse)},
		{&pb.AddEdgeRequest{Edge: &pb.Edge{Type: "unknown"}}, new(pb.AddEdgeResponse)},
		{&pb.UpdateEdgeRequest{Edge: edge, UpdateMask: []pb.EdgeField{pb.EdgeField_TIME}}, new(pb.UpdateEdgeResponse)},
		{&pb.ToggleEdgeRequest{Edge: like(3, 4)}, new(pb.ToggleEdgeResponse)},
		{&pb.DeleteEdgeRequest{Src: edge.Src, Type: edge.Type, Dst: like(1, 5).Dst}, new(pb.DeleteEdgeResponse)},
		{&pb.SetCounterRequest{Counter: counter, Value: 5}, new(pb.SetCounterResponse)},
		{&pb.IncrByRequest{Increment: &pb.Increment{Counter: counter, Delta: 2}}, new(pb.IncrByResponse)},
		{&pb.IncrByRequest{Token: "malformed"}, new(pb.IncrByResponse)},
		{&pb.DeleteCounterRequest{Counter: counter}, new(pb.DeleteCounterResponse)},
	}

	var requests []proto.Message
	for _, c := range calls {
		requests = append(requests, c.req)
	}
	grouped := newTestEnv(t, nil)
	statuses, responses := sendFrame(testCtx(t), t, grouped, requests...)

	plain := newTestEnv(t, nil)
	for i, c := range calls {
		got := proto.Clone(c.resp)
		if err := proto.Unmarshal(responses[i], got); err != nil {
			t.Fatal(err)
		}
		code := status.Code(plain.conn.Invoke(testCtx(t), methodOf(c.req), c.req, c.resp))

		// The position in a token of the fake backend is its number of calls.
		token := got.ProtoReflect().Descriptor().Fields().ByName("token")
		hasToken := got.ProtoReflect().Has(token)
		got.ProtoReflect().Clear(token)
		c.resp.ProtoReflect().Clear(token)
		if statuses[i] != code || !proto.Equal(got, c.resp) || hasToken != (code == codes.OK) {
			t.Errorf("%v: got %v, %v in a group, and %v, %v alone", c.req, statuses[i], got, code, c.resp)
		}
	}

	for _, c := range calls {
		method := methodOf(c.req)
		got := grouped.interceptor.metrics.methods[method].totals().byCode
		if want := plain.interceptor.metrics.methods[method].totals().byCode; got != want {
			t.Errorf("%s: the metrics count %v by code, want %v", method, got, want)
		}
	}
}

func TestGroupAppliesTheRulesOfAKeyToEachCall(t *testing.T) {
	r := newTestEnv(t, nil)
	k := newKeyring(t, r.Server)
	limited, secret := auth.GenerateKey(auth.Key{Name: "limited", Role: auth.Write, Rate: 1})
	k.keys = append(k.keys, limited)
	k.install(t, r.Server)

	follow := &pb.AddEdgeRequest{Edge: &pb.Edge{Src: like(1, 1).Src, Type: "follow", Dst: like(2, 1).Src}}
	increment := &pb.IncrByRequest{Increment: &pb.Increment{Counter: &pb.CounterRef{Key: "k"}, Delta: 1}}
	statuses, _ := sendFrame(withKey(testCtx(t), k.likes), t, r, addLike(1, 2), follow, increment, addLike(3, 4))
	wantCodes(t, statuses, codes.OK, codes.PermissionDenied, codes.PermissionDenied, codes.OK)

	statuses, _ = sendFrame(withKey(testCtx(t), secret), t, r, slices.Repeat([]proto.Message{addLike(1, 2)}, 200)...)
	if statuses[0] != codes.OK || !slices.Contains(statuses, codes.ResourceExhausted) {
		t.Errorf("with one request per second, got the codes %v", statuses)
	}
}

func TestGroupCountsEachCallTowardTheLimit(t *testing.T) {
	r := newTestEnv(t, func(c *Config) { c.Limits.MaxCalls = 2 })
	statuses, _ := sendFrame(testCtx(t), t, r, addLike(1, 2), addLike(1, 2), addLike(1, 2))
	wantCodes(t, statuses, codes.OK, codes.OK, codes.ResourceExhausted)

	if n := r.interceptor.shared.calls.Used(); n != 0 {
		t.Errorf("%d calls remain in flight", n)
	}
}

func TestGroupIsRepeatedAfterASchemaChange(t *testing.T) {
	r := newTestEnv(t, nil)
	var calls atomic.Int64
	r.fake.onMutate = func(ctx context.Context, ms []graph.Mutation) ([]graph.MutationResult, error) {
		if got, want := graph.SchemaVersionFrom(ctx), r.fake.Schema().Version; got != want {
			t.Errorf("the write requires schema version %d, want %d", got, want)
		}
		if calls.Add(1) == 1 {
			outdated := graph.MutationResult{Outcome: graph.Failed, Err: graph.ErrSchemaChanged}
			return slices.Repeat([]graph.MutationResult{outdated}, len(ms)), nil
		}
		return applyAll(ms), nil
	}

	statuses, _ := sendFrame(testCtx(t), t, r, addLike(1, 2), addLike(1, 2))
	wantCodes(t, statuses, codes.OK, codes.OK)
	if n := calls.Load(); n != 3 {
		t.Errorf("got %d backend calls, want one for both writes and then one for each", n)
	}
}

func TestPanicInAGroupRepeatsNoWrite(t *testing.T) {
	r := newTestEnv(t, nil)
	var calls atomic.Int64
	r.fake.onMutate = func(context.Context, []graph.Mutation) ([]graph.MutationResult, error) {
		calls.Add(1)
		panic("bug")
	}

	statuses, _ := sendFrame(testCtx(t), t, r, addLike(1, 2), addLike(1, 2))
	if slices.Contains(statuses, codes.OK) || calls.Load() != 1 {
		t.Errorf("got the codes %v after %d backend calls, want two errors after one", statuses, calls.Load())
	}
}

// addLikes returns the records of n likes of the same edge. around may add records before and after each call.
func addLikes(n uint32, around func(id uint32, call []byte) []byte) (b []byte) {
	for id := range n {
		b = append(b, around(id, appendCall(nil, id, pb.Graph_AddEdge_FullMethodName, addLike(1, 2)))...)
	}
	return b
}

func TestCanceledCallLeavesItsGroup(t *testing.T) {
	r := newTestEnv(t, nil)
	var applied atomic.Int64
	r.fake.onMutate = func(ctx context.Context, ms []graph.Mutation) ([]graph.MutationResult, error) {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		applied.Add(int64(len(ms)))
		return applyAll(ms), nil
	}

	statuses, _ := sendRecords(testCtx(t), t, r, addLikes(3, func(id uint32, call []byte) []byte {
		if id == 1 {
			return appendRecord(call, 2, id, "", nil)
		}
		return call
	}), 3)
	wantCodes(t, statuses, codes.OK, codes.Canceled, codes.OK)
	if n := applied.Load(); n != 2 {
		t.Errorf("%d writes were applied, want 2", n)
	}
}

func TestSampledCallOfAGroupHasItsOwnTrace(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	collector := grpc.NewServer() // It rejects all spans.
	go func() { _ = collector.Serve(listener) }()
	t.Cleanup(collector.Stop)

	cfg := testConfig()
	cfg.Tracing.Endpoint = listener.Addr().String()
	cfg.Tracing.SampleRatio = 0
	r := serveQuietly(t, cfg, newFakeBackend(), nil)

	const traceID = "0af7651916cd43dd8448eb211c80319c"
	var traced, untraced atomic.Int64 // the sizes of the batches
	r.fake.onMutate = func(ctx context.Context, ms []graph.Mutation) ([]graph.MutationResult, error) {
		if strings.Contains(calltrace.Inject(ctx), traceID) {
			traced.Store(int64(len(ms)))
		} else {
			untraced.Store(int64(len(ms)))
		}
		return applyAll(ms), nil
	}

	statuses, _ := sendRecords(testCtx(t), t, r, addLikes(4, func(id uint32, call []byte) []byte {
		if id == 2 {
			return append(appendRecord(nil, 8, id, "", []byte("00-"+traceID+"-b7ad6b7169203331-01")), call...)
		}
		return call
	}), 4)
	wantCodes(t, statuses, make([]codes.Code, 4)...)
	if traced.Load() != 1 || untraced.Load() != 3 {
		t.Errorf("got %d writes in the trace and %d outside, want 1 and 3", traced.Load(), untraced.Load())
	}
}

func TestStalledShardDelaysOnlyItsWritesOfAGroup(t *testing.T) {
	r := newTestEnv(t, nil)
	def, _ := r.fake.Schema().EdgeType("like")
	shardOf := func(user uint64) uint32 {
		return r.fake.Owners().OfSlot(graph.SlotOf(def.ForwardList(user).Vertex)).Shard
	}
	const stalled = 1
	other := uint64(2)
	for shardOf(other) == shardOf(stalled) {
		other++
	}

	// The stalled shard answers only when the write to the other one has been recorded as complete.
	series := r.interceptor.metrics.methods[pb.Graph_AddEdge_FullMethodName]
	r.fake.onMutate = func(ctx context.Context, ms []graph.Mutation) ([]graph.MutationResult, error) {
		for ms[0].Src == stalled && series.totals().Count == 0 && ctx.Err() == nil {
			time.Sleep(time.Millisecond)
		}
		return applyAll(ms), ctx.Err()
	}

	statuses, _ := sendFrame(testCtx(t), t, r, addLike(stalled, 7), addLike(other, 7), addLike(stalled, 7))
	wantCodes(t, statuses, codes.OK, codes.OK, codes.OK)
}

// countingDictionary is a dictionary.Store that knows no ID until it is asked to intern it.
type countingDictionary struct {
	dictionary.Store
	interned atomic.Int64 // calls of InternIDs
}

func (*countingDictionary) IsLocal(graph.Slot) bool { return true }

func (*countingDictionary) IsStandby() bool { return false }

func (*countingDictionary) LookupIDs(_ context.Context, _ graph.ReadOptions, ids []graph.StringID) ([]uint64, error) {
	internal := make([]uint64, len(ids))
	for i, id := range ids {
		internal[i] = id.Placeholder().ID
	}
	return internal, nil
}

// LookupStrings finds no ID. The server calls it when it samples its hot vertices, which can happen during any test.
func (*countingDictionary) LookupStrings(_ context.Context, _ graph.ReadOptions, vs []graph.Vertex) ([]string, error) {
	return make([]string, len(vs)), nil
}

func (d *countingDictionary) InternIDs(_ context.Context, ids []graph.StringID) ([]uint64, error) {
	d.interned.Add(1)
	internal := make([]uint64, len(ids))
	for i, id := range ids {
		internal[i] = firstCandidate(id)
	}
	return internal, nil
}

func firstCandidate(id graph.StringID) uint64 {
	v, _, _ := id.Probe(func(graph.Vertex) (string, error) { return "", nil })
	return v.ID
}

func TestBatchResolvesItsStringIDsTogether(t *testing.T) {
	schema, err := graph.ParseSchema([]byte(`
vertices: [{name: user, ids: string}, {name: note}]
edges: [{name: like, from: user, to: note}]`))
	if err != nil {
		t.Fatal(err)
	}
	meta := graph.NewMetadata(graph.InitialOwners(2), nil, time.Now)
	meta.ObserveSchema(schema)
	store := new(countingDictionary)
	dict := dictionary.New(dictionary.Config{}, meta, store)

	var sources sync.Map // by destination
	fake := newFakeBackend()
	fake.schema = schema
	fake.onMutate = func(_ context.Context, ms []graph.Mutation) ([]graph.MutationResult, error) {
		for _, m := range ms {
			sources.Store(m.Dst, m.Src)
		}
		return applyAll(ms), nil
	}

	r := serveQuietly(t, testConfig(), fake, dict)

	const writes = 40
	var requests []proto.Message
	for i := range uint64(writes) {
		req := addLike(0, i)
		req.Edge.Src.Id = fmt.Sprint("user-", i)
		requests = append(requests, req)
	}
	statuses, _ := sendFrame(testCtx(t), t, r, requests...)
	wantCodes(t, statuses, make([]codes.Code, writes)...)

	user, _ := schema.VertexType("user")
	for i := range uint64(writes) {
		if got, _ := sources.Load(i); got != firstCandidate(dict.StringID(user, fmt.Sprint("user-", i))) {
			t.Errorf("write %d has the source %v, which is not the ID that the dictionary has assigned", i, got)
		}
	}
	if n := store.interned.Load(); n > 4 {
		t.Errorf("got %d requests to the dictionary, want one for each pair of two shards", n)
	}
}
