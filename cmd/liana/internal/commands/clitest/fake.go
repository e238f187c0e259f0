package clitest

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// FakeServer is an in-memory implementation of the API with fault injection. Its only edge types
// are like and follow.
type FakeServer struct {
	Keys fakeAuthServer

	lianav1.UnimplementedGraphServer
	lianav1.UnimplementedCountersServer
	lianav1.UnimplementedAdminServer
	lianav1.UnimplementedClusterServer
	lianav1.UnimplementedCacheServer
	lianav1.UnimplementedSinkServer
	toolsv1.UnimplementedActivityServer

	Mu        sync.Mutex
	Edges     map[EdgeKey]*lianav1.Edge
	counters  map[string]*lianav1.Counter
	writes    uint64 // also serves as the consistency token
	received  int    // number of mutations received
	PageCap   int    // maximum edges per page
	ClusterID string
	HasNoJobs bool
	// States holds the state of each vertex that is not active, such as a hidden one, keyed by type:id.
	States         map[string]lianav1.VertexState
	CheckResponses []*lianav1.CheckResponse
	// WholeCluster is the cluster field of the last Check request.
	WholeCluster bool
	Last         map[string]any        // latest request received by each method
	Changes      lianav1.ChangesServer // implements the Changes service; may be nil

	// OmitRowIndex leaves the index of the invalid mutation out of errors.
	OmitRowIndex bool
	// onBatch is called before each batch is applied. An error fails the call.
	onBatch func(n int) error
	// OnMutation is called for each mutation. If it returns a nonzero outcome, the mutation is not applied.
	OnMutation func(*lianav1.Mutation) (lianav1.Outcome, *lianav1.ItemError)
	Batches    int
	// hookMu keeps the calls of onBatch from overlapping. A canceled call no longer holds it.
	hookMu sync.Mutex
}

// idleChangesServer reports no changes. Its resume token is the cluster's ID.
type idleChangesServer struct {
	lianav1.UnimplementedChangesServer
	fake *FakeServer
}

func (c idleChangesServer) Watch(r *lianav1.WatchRequest, s grpc.ServerStreamingServer[lianav1.WatchResponse]) error {
	c.fake.Mu.Lock()
	token := c.fake.ClusterID
	c.fake.Mu.Unlock()

	if r.GetResumeToken() == "" || r.GetResumeToken() == token {
		return s.Send(&lianav1.WatchResponse{ResumeToken: token})
	}
	st, err := status.New(codes.FailedPrecondition, "the token is from another cluster").
		WithDetails(&errdetails.ErrorInfo{Domain: cli.ErrorDomain, Reason: "WRONG_CLUSTER"})
	if err != nil {
		return err
	}
	return st.Err()
}

// EdgeKey identifies an edge of a FakeServer.
type EdgeKey struct {
	kind     string
	src, dst uint64
}

var fakeEdgeTypes = map[string][2]string{"like": {"user", "note"}, "follow": {"user", "user"}}

// MaxPageSize is the API's limit on edges per page.
const MaxPageSize = 10_000

// StartFake starts an empty FakeServer, and returns it with its address. It stops when the test ends.
func StartFake(t *testing.T) (*FakeServer, string) {
	t.Helper()
	f := &FakeServer{Edges: map[EdgeKey]*lianav1.Edge{}, counters: map[string]*lianav1.Counter{},
		PageCap: MaxPageSize, ClusterID: "c1", Last: map[string]any{}, States: map[string]lianav1.VertexState{}}
	return f, f.Serve(t)
}

// Serve serves f on a free port until the test ends, and returns the address.
func (f *FakeServer) Serve(t *testing.T) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	healthpb.RegisterHealthServer(server, health.NewServer())
	lianav1.RegisterGraphServer(server, f)
	lianav1.RegisterCountersServer(server, f)
	lianav1.RegisterAdminServer(server, f)
	toolsv1.RegisterActivityServer(server, f)
	toolsv1.RegisterBackupServer(server, noDeletions{})
	if f.Changes == nil {
		f.Changes = idleChangesServer{fake: f}
	}
	lianav1.RegisterChangesServer(server, f.Changes)
	lianav1.RegisterClusterServer(server, f)
	lianav1.RegisterCacheServer(server, f)
	lianav1.RegisterSinkServer(server, f)
	lianav1.RegisterAuthServer(server, &f.Keys)
	done := make(chan struct{})
	go func() { defer close(done); _ = server.Serve(listener) }()
	t.Cleanup(func() { server.Stop(); <-done })
	return listener.Addr().String()
}

// invalidArgument returns an error with the same details as the real server's.
func invalidArgument(reason, field, limit, message string) error {
	st, err := status.New(codes.InvalidArgument, message).WithDetails(&errdetails.ErrorInfo{
		Reason: reason, Domain: cli.ErrorDomain, Metadata: map[string]string{"field": field, "limit": limit}})
	if err != nil {
		panic("bug: " + err.Error())
	}
	return st.Err()
}

// Counts returns the number of stored edges and of received mutations.
func (f *FakeServer) Counts() (edges, received int) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	return len(f.Edges), f.received
}

// Size returns the number of stored edges.
func (f *FakeServer) Size() int {
	edges, _ := f.Counts()
	return edges
}

// SetBatchHook sets onBatch and resets the batch count.
func (f *FakeServer) SetBatchHook(onBatch func(n int) error) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	f.onBatch, f.Batches = onBatch, 0
}

// ClearBatchHook removes onBatch and resets the count of received mutations.
func (f *FakeServer) ClearBatchHook() {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	f.onBatch, f.received = nil, 0
}

func (f *FakeServer) token() string { return fmt.Sprintf("t%d", f.writes) }

func checkEdgeType(src *lianav1.Vertex, kind string, dst *lianav1.Vertex) error {
	ends, known := fakeEdgeTypes[kind]
	if !known {
		return invalidArgument("UNKNOWN_TYPE", "edge.type", "", fmt.Sprintf("unknown edge type %q", kind))
	}
	if src.GetType() != ends[0] || dst.GetType() != ends[1] {
		return invalidArgument("WRONG_ENDS", "edge.src.type", "", fmt.Sprintf("%s goes from %s to %s",
			kind, ends[0], ends[1]))
	}
	return nil
}

// Put adds an edge whose time is in microseconds, and reports whether it is new.
func (f *FakeServer) Put(kind string, src, dst uint64, at int64, properties map[string]string) bool {
	f.writes++
	key := EdgeKey{kind, src, dst}
	if f.Edges[key] != nil {
		return false
	}
	if at == 0 {
		at = time.Now().UnixMicro()
	}
	ends := fakeEdgeTypes[kind]
	f.Edges[key] = &lianav1.Edge{Src: &lianav1.Vertex{Type: ends[0], Id: lianav1.FormatID(src)}, Type: kind,
		Dst: &lianav1.Vertex{Type: ends[1], Id: lianav1.FormatID(dst)}, Time: at, Properties: properties}
	return true
}

func (f *FakeServer) AddEdge(_ context.Context, r *lianav1.AddEdgeRequest) (*lianav1.AddEdgeResponse, error) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	f.Last["add"] = r
	e := r.GetEdge()
	if err := checkEdgeType(e.GetSrc(), e.GetType(), e.GetDst()); err != nil {
		return nil, err
	}
	if e.Time > time.Now().Add(5*time.Minute).UnixMicro() {
		return nil, invalidArgument("TIME_IN_FUTURE", "edge.time", "5m", "the time is more than 5 minutes ahead")
	}
	changed := f.Put(e.Type, lianav1.IntID(e.Src.Id), lianav1.IntID(e.Dst.Id), e.Time, e.Properties)
	return &lianav1.AddEdgeResponse{Changed: changed, Token: f.token()}, nil
}

func (f *FakeServer) UpdateEdge(_ context.Context, r *lianav1.UpdateEdgeRequest) (*lianav1.UpdateEdgeResponse, error) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	e := r.GetEdge()
	old := f.Edges[EdgeKey{e.GetType(), lianav1.IntID(e.GetSrc().GetId()), lianav1.IntID(e.GetDst().GetId())}]
	if old == nil {
		return nil, status.Error(codes.NotFound, "no such edge")
	}
	old.Time, old.Properties = e.Time, e.Properties
	f.writes++
	return &lianav1.UpdateEdgeResponse{Changed: true, Token: f.token()}, nil
}

func (f *FakeServer) DeleteEdge(_ context.Context, r *lianav1.DeleteEdgeRequest) (*lianav1.DeleteEdgeResponse, error) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	f.Last["delete"] = r
	key := EdgeKey{r.GetType(), lianav1.IntID(r.GetSrc().GetId()), lianav1.IntID(r.GetDst().GetId())}
	_, exists := f.Edges[key]
	delete(f.Edges, key)
	f.writes++
	return &lianav1.DeleteEdgeResponse{Changed: exists, Token: f.token()}, nil
}

func (f *FakeServer) GetEdge(_ context.Context, r *lianav1.GetEdgeRequest) (*lianav1.GetEdgeResponse, error) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	e := f.Edges[EdgeKey{r.GetType(), lianav1.IntID(r.GetSrc().GetId()), lianav1.IntID(r.GetDst().GetId())}]
	if e == nil {
		return nil, status.Error(codes.NotFound, "no such edge")
	}
	return &lianav1.GetEdgeResponse{Edge: e, Token: f.token()}, nil
}

func (f *FakeServer) HasEdge(_ context.Context, r *lianav1.HasEdgeRequest) (*lianav1.HasEdgeResponse, error) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	f.Last["has"] = r
	if err := checkEdgeType(r.GetSrc(), r.GetType(), r.GetDst()); err != nil {
		return nil, err
	}
	e := f.Edges[EdgeKey{r.GetType(), lianav1.IntID(r.GetSrc().GetId()), lianav1.IntID(r.GetDst().GetId())}]
	return &lianav1.HasEdgeResponse{Exists: e != nil, Token: f.token()}, nil
}

func (f *FakeServer) HasEdges(_ context.Context, r *lianav1.HasEdgesRequest) (*lianav1.HasEdgesResponse, error) {
	if r.GetSrcType() != "" {
		err := checkEdgeType(&lianav1.Vertex{Type: r.GetSrcType()}, r.GetType(), &lianav1.Vertex{Type: r.GetDstType()})
		if err != nil {
			return nil, err
		}
	}
	f.Mu.Lock()
	defer f.Mu.Unlock()
	resp := &lianav1.HasEdgesResponse{Token: f.token()}
	for i, dst := range r.GetDstIds() {
		src := r.GetSrcIds()[i%len(r.GetSrcIds())]
		e := f.Edges[EdgeKey{r.GetType(), lianav1.IntID(src), lianav1.IntID(dst)}]
		resp.Exists = append(resp.Exists, e != nil)
		if e != nil && r.GetIncludeDetails() {
			resp.Details = append(resp.Details,
				&lianav1.EdgeDetails{Time: e.Time, Properties: e.Properties, Labels: e.Labels, ExpireAt: e.ExpireAt})
		}
	}
	return resp, nil
}

// list returns the edges of a vertex in the window, oldest first.
func (f *FakeServer) list(v *lianav1.Vertex, kind string, d lianav1.Direction, w *lianav1.Window) []*lianav1.Edge {
	var out []*lianav1.Edge
	for key, e := range f.Edges {
		end := e.Src
		if d == lianav1.Direction_IN {
			end = e.Dst
		}
		if key.kind != kind || end.Type != v.GetType() || end.Id != v.GetId() {
			continue
		}
		tooOld := w != nil && w.Since != nil && e.Time < *w.Since
		tooNew := w != nil && w.Until != nil && e.Time >= *w.Until
		if tooOld || tooNew {
			continue
		}
		out = append(out, e)
	}
	slices.SortFunc(out, func(a, b *lianav1.Edge) int {
		if a.Time != b.Time {
			return int(a.Time - b.Time)
		}
		return int(lianav1.IntID(a.Src.Id)+lianav1.IntID(a.Dst.Id)) - int(lianav1.IntID(b.Src.Id)+
			lianav1.IntID(b.Dst.Id))
	})
	return out
}

func (f *FakeServer) CountEdges(_ context.Context, r *lianav1.CountEdgesRequest) (*lianav1.CountEdgesResponse, error) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	f.Last["count"] = r
	n := len(f.list(r.GetVertex(), r.GetType(), r.GetDirection(), r.GetWindow()))
	return &lianav1.CountEdgesResponse{Count: uint64(n), Token: f.token()}, nil
}

func (f *FakeServer) ListEdges(_ context.Context, r *lianav1.ListEdgesRequest) (*lianav1.ListEdgesResponse, error) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	f.Last["list"] = r
	if r.GetPageSize() < 1 || r.GetPageSize() > MaxPageSize {
		return nil, invalidArgument("PAGE_SIZE", "page_size", "1 to 10000", "bad page size")
	}
	all := f.list(r.GetVertex(), r.GetType(), r.GetDirection(), r.GetWindow())
	if r.GetOrder() == lianav1.Order_ID_ASCENDING || r.GetOrder() == lianav1.Order_ID_DESCENDING {
		slices.SortFunc(all, func(a, b *lianav1.Edge) int {
			return int(lianav1.IntID(a.Src.Id)+lianav1.IntID(a.Dst.Id)) - int(lianav1.IntID(b.Src.Id)+
				lianav1.IntID(b.Dst.Id))
		})
	}
	if r.GetOrder() == lianav1.Order_NEWEST_FIRST || r.GetOrder() == lianav1.Order_ID_DESCENDING {
		slices.Reverse(all)
	}
	from := int(r.GetSkip())
	if r.GetPageToken() != "" && r.GetSkip() > 0 {
		return nil, invalidArgument("INVALID_FIELD", "skip", "not with page_token",
			"skip and page_token cannot be used together")
	}
	if r.GetPageToken() != "" {
		var err error
		if from, err = strconv.Atoi(r.GetPageToken()); err != nil {
			return nil, invalidArgument("BAD_PAGE_TOKEN", "page_token", "", "the page token is invalid")
		}
	}
	from = min(from, len(all))
	to := min(from+int(r.GetPageSize()), from+f.PageCap, len(all))
	resp := &lianav1.ListEdgesResponse{Edges: all[from:to], Token: f.token()}
	if to < len(all) {
		resp.NextPageToken = strconv.Itoa(to)
	}
	return resp, nil
}

// mutate validates a whole batch and then applies it.
func (f *FakeServer) mutate(batch []*lianav1.Mutation) ([]lianav1.Outcome, []*lianav1.ItemError, error) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	f.received += len(batch)
	for i, m := range batch {
		if m.Time > time.Now().Add(5*time.Minute).UnixMicro() {
			field := fmt.Sprintf("mutations[%d].time", i)
			if f.OmitRowIndex {
				field = ""
			}
			return nil, nil, invalidArgument("INVALID_FIELD", field, "5m",
				field+": the time is more than 5 minutes ahead")
		}
	}
	outcomes := make([]lianav1.Outcome, len(batch))
	var failures []*lianav1.ItemError
	for i, m := range batch {
		if f.OnMutation != nil {
			outcome, failure := f.OnMutation(m)
			outcomes[i] = outcome
			if failure != nil {
				failure.Index = uint32(i)
				failures = append(failures, failure)
			}
		}
		if outcomes[i] != 0 {
			continue
		}
		outcomes[i] = lianav1.Outcome_UNCHANGED
		key := EdgeKey{m.Type, lianav1.IntID(m.SrcId), lianav1.IntID(m.DstId)}
		if m.Op == lianav1.MutationOp_DELETE {
			if f.Edges[key] != nil {
				outcomes[i] = lianav1.Outcome_CHANGED
			}
			delete(f.Edges, key)
			continue
		}
		if m.Op != lianav1.MutationOp_ADD && f.Edges[key] != nil {
			delete(f.Edges, key) // The edge is added again below.
		}
		if f.Put(m.Type, lianav1.IntID(m.SrcId), lianav1.IntID(m.DstId), m.Time, m.Properties) {
			outcomes[i] = lianav1.Outcome_CHANGED
		}
	}
	return outcomes, failures, nil
}

func (f *FakeServer) MutateEdges(
	ctx context.Context, r *lianav1.MutateEdgesRequest,
) (*lianav1.MutateEdgesResponse, error) {
	f.hookMu.Lock()
	unlock := sync.OnceFunc(f.hookMu.Unlock)
	defer unlock()
	defer context.AfterFunc(ctx, unlock)()
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}

	f.Mu.Lock()
	f.Batches++
	n, onBatch := f.Batches, f.onBatch
	f.Mu.Unlock()
	if onBatch != nil {
		if err := onBatch(n); err != nil {
			return nil, err
		}
	}

	outcomes, failures, err := f.mutate(r.GetMutations())
	if err != nil {
		return nil, err
	}
	return &lianav1.MutateEdgesResponse{Outcomes: outcomes, Errors: failures}, nil
}

// Key returns the key of an edge in a FakeServer.
func Key(edgeType string, src, dst uint64) EdgeKey { return EdgeKey{edgeType, src, dst} }
