package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/graph/snapshot"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/health"
	"github.com/lianadb/liana/server/internal/backend"
)

// fakeBackend is a minimal in-memory Backend for testing how requests are decoded.
type fakeBackend struct {
	Backend // nil; lets the tests compile when the interface gains a method

	schema *graph.Schema // constant once a server uses the backend

	mu       sync.Mutex
	edges    map[edgeKey]graph.Mutation
	counters map[graph.CounterRef]graph.CounterValue
	calls    int

	// Tests may set these fields through the hook method.
	onMutate   func(ctx context.Context, ms []graph.Mutation) ([]graph.MutationResult, error)
	onRead     func(ctx context.Context) error // called before every read
	onCheck    func(ctx context.Context, progress func(check.Progress)) (check.Report, error)
	onEdit     func([]graph.CounterEdit) ([]graph.EditResult, error)
	replicas   []graph.ReplicaHealth
	notReady   error
	heartbeats chan struct{}
}

type edgeKey struct {
	t        graph.EdgeType
	src, dst uint64
}

func newFakeBackend() *fakeBackend {
	return &fakeBackend{
		schema: graph.DefaultSchema(), edges: map[edgeKey]graph.Mutation{},
		counters: map[graph.CounterRef]graph.CounterValue{},
	}
}

// hook runs set under the lock, so that it is safe while calls are running.
func (f *fakeBackend) hook(set func(*fakeBackend)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	set(f)
}

func (f *fakeBackend) token() *graph.Token {
	f.calls++
	return &graph.Token{Seen: []graph.SlotPosition{{Position: graph.Position(f.calls)}}}
}

func (f *fakeBackend) ExtendToken(_ context.Context, session, result *graph.Token, _ bool) bool {
	session.Merge(result)
	return true
}

func (f *fakeBackend) Mutate(
	ctx context.Context, ms []graph.Mutation, _ graph.Wait,
) ([]graph.MutationResult, *graph.Token, error) {
	f.mu.Lock()
	hook := f.onMutate
	f.mu.Unlock()
	for i, m := range ms {
		err := cmp.Or(checkID(fmt.Sprintf("mutations[%d].src_id", i), m.Src),
			checkID(fmt.Sprintf("mutations[%d].dst_id", i), m.Dst))
		if err == nil && m.Time < 0 {
			err = &graph.InvalidError{
				Field: fmt.Sprintf("mutations[%d].time", i), Limit: "0 or more", Msg: "before 1970",
			}
		}
		if err != nil {
			return nil, nil, err
		}
	}
	if hook != nil {
		res, err := hook(ctx, ms)
		return withToken(ms, res, hookToken()), hookToken(), err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	res := make([]graph.MutationResult, len(ms))
	for i, m := range ms {
		res[i] = f.mutateLocked(m)
	}
	return withToken(ms, res, f.token()), f.token(), nil
}

// withToken returns a copy of res in which the results of single mutations have the token t.
func withToken(ms []graph.Mutation, res []graph.MutationResult, t *graph.Token) []graph.MutationResult {
	res = slices.Clone(res)
	for i := range res {
		if ms[0].Single {
			res[i].Token = new(*t)
		}
	}
	return res
}

// seed stores an edge without validating it.
func (f *fakeBackend) seed(m graph.Mutation) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mutateLocked(m)
}

func (f *fakeBackend) mutateLocked(m graph.Mutation) graph.MutationResult {
	k := edgeKey{m.Type, m.Src, m.Dst}
	_, exists := f.edges[k]
	switch {
	case m.Op == graph.OpUpdate && !exists:
		return graph.MutationResult{Outcome: graph.Missing}
	case exists == (m.Op == graph.OpAdd):
		return graph.MutationResult{Outcome: graph.Unchanged}
	}
	if m.Op == graph.OpDelete {
		delete(f.edges, k)
	} else {
		f.edges[k] = m
	}
	return graph.MutationResult{Outcome: graph.Changed, Changed: true}
}

func (f *fakeBackend) read(ctx context.Context) error {
	f.mu.Lock()
	hook := f.onRead
	f.mu.Unlock()
	if hook == nil {
		return nil
	}
	return hook(ctx)
}

func (f *fakeBackend) Lookup(
	ctx context.Context, _ graph.ReadOptions, qs []graph.Lookup, w graph.Window, results []graph.LookupResult,
) (*graph.Token, error) {
	if err := f.read(ctx); err != nil {
		return nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for i, q := range graph.SplitRows(qs) {
		switch q.Kind {
		case graph.LookupCount:
			results[i] = graph.LookupResult{Value: int64(len(f.list(q.List, w)))}
		case graph.LookupCounter:
			c := f.counters[q.Counter()]
			results[i] = graph.LookupResult{Found: c.Exists, Value: c.Value, Time: c.ExpireAt}
		default:
			m, ok := f.edges[edgeKey{q.List.Type, q.List.Vertex.ID, q.Neighbor}]
			results[i] = graph.LookupResult{Found: ok, Time: m.Time, Props: m.Props}
		}
	}
	return f.token(), nil
}

func (f *fakeBackend) list(l graph.ListKey, w graph.Window) []edgelist.Edge {
	var out []edgelist.Edge
	for k, m := range f.edges {
		owner, neighbor := k.src, k.dst
		if l.Dir == graph.In {
			owner, neighbor = neighbor, owner
		}
		if k.t == l.Type && owner == l.Vertex.ID && m.Time >= w.Since && m.Time < w.Until {
			out = append(out, edgelist.Edge{Neighbor: neighbor, Time: m.Time, Props: m.Props})
		}
	}
	slices.SortFunc(out, func(a, b edgelist.Edge) int { return cmp.Compare(a.Neighbor, b.Neighbor) })
	return out
}

func (f *fakeBackend) ListEdges(
	ctx context.Context, opts graph.ReadOptions, q graph.ListQuery,
) (graph.ListPage, error) {
	if err := f.read(ctx); err != nil {
		return graph.ListPage{}, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	from := 0
	if q.PageToken != "" {
		var err error
		if from, err = strconv.Atoi(q.PageToken); err != nil {
			return graph.ListPage{}, &graph.InvalidError{
				Field: "page_token", Limit: "a token from the previous page", Msg: "malformed",
			}
		}
	}
	all := f.list(q.List, q.Window)
	from = min(from+int(min(q.Skip, math.MaxInt32)), len(all))
	end, size := from, 0
	for end < len(all) && end-from < q.PageSize && size < graph.MaxPageBytes {
		size += 16 + len(all[end].Props)
		end++
	}
	page := graph.ListPage{Edges: all[from:end], Token: f.token()}
	if end < len(all) {
		page.Next = strconv.Itoa(end)
	}
	return page, nil
}

func (f *fakeBackend) EditCounters(_ context.Context, es []graph.CounterEdit) ([]graph.EditResult, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.onEdit != nil {
		return f.onEdit(es)
	}
	if len(es[0].ID.Request) > graph.MaxRequestID {
		return nil, &graph.InvalidError{Field: "request_id", Limit: "1 to 64 bytes", Msg: "too long"}
	}
	if len(es[0].Counter.Key) > graph.MaxCounterKey {
		return nil, &graph.InvalidError{Field: "edits[0].counter.key", Limit: "1 to 512 bytes", Msg: "too long"}
	}
	out, token := make([]graph.EditResult, len(es)), f.token()
	for i, e := range es {
		v := f.counters[e.Counter]
		edit := counter.Edit{Kind: e.Kind, If: e.If, Value: e.Value, Bounds: e.Bounds, ExpireAt: e.ExpireAt}
		res, next := edit.Evaluate(counter.Counter{Value: v.Value, Exists: v.Exists, ExpireAt: v.ExpireAt}, 0)
		out[i] = graph.EditResult{EditResult: res, Position: token.Seen[0].Position}
		if res.Outcome == counter.Overflow {
			out[i].Err = graph.ErrOverflow
		}
		f.counters[e.Counter] = graph.CounterValue{
			Counter: e.Counter, Value: next.Value, Exists: true, ExpireAt: next.ExpireAt,
		}
		if !next.Exists {
			delete(f.counters, e.Counter)
		}
	}
	return out, nil
}

func (f *fakeBackend) Owners() graph.Owners { return graph.InitialOwners(2) }
func (f *fakeBackend) NowMicros() int64     { return time.Now().UnixMicro() }

func (f *fakeBackend) Schema() *graph.Schema { return f.schema }

func (f *fakeBackend) NewWriteValidator(s *graph.Schema) (graph.WriteValidator, error) {
	return graph.NewMetadata(f.Owners(), nil, time.Now).NewWriteValidator(s)
}

func (f *fakeBackend) Status() []replica.Status {
	return []replica.Status{
		{ID: 1, LastSlot: 2047, Leader: true, Applied: 7, Log: graph.ChangeLogSize{Since: time.Unix(1, 0)}},
		{ID: 2, FirstSlot: 2048, LastSlot: 4095, Fault: "injected\ngoroutine 7 [running]: /srv/secret.go"},
	}
}

func (f *fakeBackend) ReplicaHealth() []graph.ReplicaHealth {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.replicas
}

func (f *fakeBackend) Ready() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.notReady
}

func (f *fakeBackend) Check(ctx context.Context, progress func(check.Progress)) (check.Report, error) {
	f.mu.Lock()
	hook := f.onCheck
	f.mu.Unlock()
	if hook != nil {
		return hook(ctx, progress)
	}
	progress(check.Progress{Lists: 1, ListsTotal: 2, Edges: 3})
	return check.Report{Lists: 2, Edges: 6}, nil
}

// fakeExporter exports the contents of a fakeBackend.
type fakeExporter struct {
	backend.Backup // Only Export is implemented.
	*fakeBackend
}

func (f fakeExporter) Export(
	_ context.Context, q snapshot.ExportQuery, visit func(snapshot.ExportPage, float64) error,
) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	out := snapshot.ExportPage{Done: true}
	if q.Counters {
		out.Counters = slices.Collect(maps.Values(f.counters))
		return visit(out, 1)
	}
	for k, m := range f.edges {
		if q.Edges == 0 || q.Edges == k.t {
			out.Edges = append(out.Edges,
				snapshot.ExportedEdge{Type: k.t, Src: k.src, Dst: k.dst, Time: m.Time, Props: m.Props})
		}
	}
	return visit(out, 1)
}

func (f *fakeBackend) TakeHotKeys() []graph.HotKeyLoad {
	return []graph.HotKeyLoad{
		{HotKey: graph.HotKey{Vertex: graph.Vertex{Type: 1, ID: 7}}, Slot: 100, Reads: 64, Writes: 48},
		{HotKey: graph.HotKey{Key: "invalid \xff"}, Slot: 200, Reads: 48},
	}
}

func (f *fakeBackend) TakeFinishedJobs() []graph.FinishedJob { return nil }

func (f *fakeBackend) LongestLists(n int) []graph.ListCount {
	return []graph.ListCount{{List: f.longest(), Count: 1234}}[:min(n, 1)]
}

// longest returns the list that LongestLists reports.
func (f *fakeBackend) longest() graph.ListKey {
	def, _ := f.schema.EdgeType("like")
	return graph.ListKey{Vertex: graph.Vertex{Type: def.To, ID: 7}, Type: def.ID, Dir: graph.In}
}

func (f *fakeBackend) ListShape(_ context.Context, l graph.ListKey) (edgelist.Shape, error) {
	if l != f.longest() {
		return edgelist.Shape{}, fmt.Errorf("injected: %w", kv.ErrNotLeader)
	}
	s := edgelist.Shape{Count: 1234, Tree: true}
	s.Trees[0] = edgelist.TreeStats{Height: 1, Leaves: 5, Branches: 1}
	s.Trees[1] = edgelist.TreeStats{Height: 1, Leaves: 4, Branches: 1}
	return s, nil
}

var errInjected = errors.New("injected: /var/lib/liana/secret")

func checkID(field string, id uint64) error {
	if id > graph.MaxID {
		return &graph.InvalidError{Field: field, Limit: "0 to 2^64-2", Msg: "out of range"}
	}
	return nil
}

// fakeCluster is a bootstrapped cluster without other nodes or API keys.
type fakeCluster struct{ backend.Cluster }

func (fakeCluster) Bootstrapped() error        { return nil }
func (fakeCluster) LastPoll() *health.Cluster  { return nil }
func (fakeCluster) LastBackup() int64          { return 0 }
func (fakeCluster) ArchiveRange() (_, _ int64) { return 0, 0 }
func (fakeCluster) AutoSplitStats() backend.AutoSplitStats {
	return backend.AutoSplitStats{Started: 1}
}

func (fakeCluster) ScrubStats() backend.ScrubStats {
	return backend.ScrubStats{EndTime: 1}
}

func (fakeCluster) Overview(context.Context) (*pb.GetClusterResponse, *health.Cluster) {
	return &pb.GetClusterResponse{}, nil
}

func (fakeCluster) Check(context.Context, bool, func(check.Progress)) (check.Report, error) {
	return check.Report{Edges: 60}, nil
}

func (fakeCluster) EditKeys(_ context.Context, edit func(auth.KeySet) (auth.KeySet, error)) error {
	_, err := edit(auth.KeySet{})
	return err
}

// hookToken returns the token of a write that onMutate has handled.
func hookToken() *graph.Token {
	return &graph.Token{Pending: []graph.PendingInverse{{Src: 1, Position: 2, Dst: 3}}}
}

func (*fakeBackend) SyncSchema(context.Context) error          { return nil }
func (*fakeBackend) AwaitSchema(context.Context, uint64) error { return nil }

func (f *fakeBackend) Leads(uint32) bool { return false }

func (f *fakeBackend) Totals(context.Context, *graph.Schema) (graph.Totals, error) {
	return nil, nil
}
