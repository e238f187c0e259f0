package e2e

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand"
	"net/http"
	"reflect"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/kv/kvtest/testscale"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// edgeName is an edge from a user to a note.
type edgeName struct {
	kind       string
	user, note uint64
}

func (e edgeName) src() vertexName { return vertexName{"user", e.user} }
func (e edgeName) dst() vertexName { return vertexName{"note", e.note} }

func (e edgeName) edge(at int64) *pb.Edge {
	return &pb.Edge{Type: e.kind, Src: e.src().ref(), Dst: e.dst().ref(), Time: at}
}

// graphState holds edges with their times, and counter values.
type graphState struct {
	edges    map[edgeName]int64
	counters map[counterName]int64
}

func newGraphState() graphState { return graphState{map[edgeName]int64{}, map[counterName]int64{}} }

// protocolClient accesses its own vertices and keys over random protocols and compares the
// responses with a model.
type protocolClient struct {
	number   uint64
	rnd      *rand.Rand
	edges    []edgeAPI
	counters []counterAPI

	all     graphState // includes hidden edges but not derived counters
	hidden  map[vertexName]bool
	touched map[counterName]bool
	tokens  map[string]string // latest token by vertex or counter
}

const idsPerClient = 6

func (v *protocolClient) id() uint64 { return v.number*1000 + uint64(v.rnd.Intn(idsPerClient)) + 1 }

func (v *protocolClient) name() counterName {
	if v.rnd.Intn(2) == 0 {
		return counterName{vertex: vertexName{"note", v.id()}, metric: pick(v.rnd, []string{"views", "shares"})}
	}
	return counterName{key: fmt.Sprintf(pick(v.rnd, []string{"k%d", "a/b:%d", "ключ %d", "%d?x=1&y=%%"}), v.id())}
}

// isVisible reports whether neither end of an edge is hidden.
func (v *protocolClient) isVisible(e edgeName) bool { return !v.hidden[e.src()] && !v.hidden[e.dst()] }

// visible returns the state that reads should see, including derived counters.
func (v *protocolClient) visible() graphState {
	k := newGraphState()
	k.counters = maps.Clone(v.all.counters)
	for e, at := range v.all.edges {
		if v.isVisible(e) {
			k.edges[e] = at
		}
	}
	for e := range k.edges {
		if n := countOf(k.edges, "like", e.note); e.kind == "published" && n > 0 {
			k.counters[likesReceived(e.user)] += int64(n)
		}
	}
	return k
}

// likesReceived returns the name of the derived counter that sums the likes of a user's notes.
func likesReceived(user uint64) counterName {
	return counterName{vertex: vertexName{"user", user}, metric: "likes_received"}
}

func countOf(edges map[edgeName]int64, kind string, note uint64) (n uint64) {
	for e := range edges {
		if e.kind == kind && e.note == note {
			n++
		}
	}
	return n
}

// step runs and checks one random operation.
func (v *protocolClient) step() error {
	switch n := v.rnd.Intn(40); {
	case n == 0:
		return v.stepVertex(pick(v.rnd, []vertexOp{vertexDelete, vertexHide, vertexHide, vertexUnhide}),
			vertexName{pick(v.rnd, []string{"user", "note"}), v.id()})
	case n < 20:
		return v.stepCounter(v.name(), pick(v.rnd, v.counters))
	default:
		return v.stepEdge(edgeName{pick(v.rnd, []string{"like", "like", "published"}), v.id(), v.id()},
			pick(v.rnd, v.edges))
	}
}

// stepVertex starts a vertex job and waits for it to finish.
func (v *protocolClient) stepVertex(op vertexOp, x vertexName) error {
	job, err := pick(v.rnd, v.edges).job(op, x)
	for start := time.Now(); err == nil && job.State != pb.VertexState_VERTEX_ACTIVE &&
		job.State != pb.VertexState_VERTEX_HIDDEN; {
		if time.Since(start) > time.Minute {
			return fmt.Errorf("%s %v: the job did not finish: %v", op, x, job)
		}
		time.Sleep(10 * time.Millisecond)
		job, err = pick(v.rnd, v.edges).job(vertexStatus, x)
	}
	if err != nil {
		return fmt.Errorf("%s %v: %w", op, x, err)
	}
	delete(v.hidden, x)
	switch op {
	case vertexHide:
		v.hidden[x] = true
	case vertexDelete:
		maps.DeleteFunc(v.all.edges, func(e edgeName, _ int64) bool { return e.src() == x || e.dst() == x })
		maps.DeleteFunc(v.all.counters, func(c counterName, _ int64) bool { return c.vertex == x })
	}
	clear(v.tokens) // A job returns no token, and the older tokens do not cover it.
	return nil
}

func (v *protocolClient) stepCounter(ref counterName, api counterAPI) error {
	var got, want any
	var token string
	var err error
	sum, present := v.all.counters[ref]
	v.touched[ref] = true
	switch v.rnd.Intn(4) {
	case 0:
		got, token, err = api.remove(ref)
		want = present
		delete(v.all.counters, ref)
	case 1:
		got, _, err = api.get(ref, v.tokens[ref.String()])
		want = sum
	default:
		delta := pick(v.rnd, []int64{1, -1, 7, 1 << 53, math.MaxInt64, math.MinInt64 + 1})
		overflows := delta > 0 && sum > math.MaxInt64-delta
		underflows := delta < 0 && sum < math.MinInt64-delta
		if overflows || underflows {
			if _, _, err := api.incr(ref, delta); !errors.Is(err, errOverflow) {
				return fmt.Errorf("%T: %v: %d and %d: %v, want an overflow", api, ref, sum, delta, err)
			}
			return nil
		}
		got, token, err = api.incr(ref, delta)
		v.all.counters[ref] = sum + delta
		want = sum + delta
	}
	return v.compare(api, ref.String(), got, want, token, err)
}

func (v *protocolClient) stepEdge(e edgeName, api edgeAPI) error {
	var got, want any
	var token string
	var err error
	_, present := v.all.edges[e]
	src, dst := e.src().String(), e.dst().String()
	switch v.rnd.Intn(5) {
	case 0:
		got, token, err = api.deleteEdge(e.edge(0))
		want = present // Hidden edges can be deleted too.
		delete(v.all.edges, e)
	case 1:
		got, err = api.hasEdge(e.edge(0), v.tokens[src])
		want = present && v.isVisible(e)
	case 2:
		got, err = api.count(e.kind, e.note, v.tokens[dst])
		want = countOf(v.visible().edges, e.kind, e.note)
	default:
		at := 1_700_000_000_000_000 + int64(v.rnd.Intn(1e9))
		got, token, err = api.addEdge(e.edge(at))
		newFromHidden := v.hidden[e.src()] && !present
		if v.hidden[e.dst()] || newFromHidden {
			if status.Code(err) != codes.FailedPrecondition {
				return fmt.Errorf("%T: %v: got %v, %w; want a rejection because a vertex is hidden", api, e, got, err)
			}
			return nil
		}
		want = !present
		if !present {
			v.all.edges[e] = at
		}
	}
	if token != "" {
		v.tokens[dst] = token
	}
	return v.compare(api, src, got, want, token, err)
}

func (v *protocolClient) compare(api any, what string, got, want any, token string, err error) error {
	if err != nil || got != want {
		return fmt.Errorf("%T: %s: %v, %w; want %v", api, what, got, err, want)
	}
	if token != "" {
		v.tokens[what] = token
	}
	return nil
}

// verifyAll reads all of the client's data over every protocol and compares it with the model.
func (v *protocolClient) verifyAll() error {
	want := v.visible()
	for i := range uint64(idsPerClient) {
		note := v.number*1000 + i + 1
		for _, kind := range []string{"like", "published"} {
			of := maps.Clone(want.edges)
			maps.DeleteFunc(of, func(e edgeName, _ int64) bool { return e.kind != kind || e.note != note })
			for _, api := range v.edges {
				edges, err := api.list(kind, note, "")
				if got := timesOf(edges); err != nil || len(edges) != len(got) || !maps.Equal(got, of) {
					return fmt.Errorf("%T: %s of note %d: %v, %w; want %v", api, kind, note, got, err, of)
				}
			}
		}
		if err := v.verifyLikesReceived(note, want.counters[likesReceived(note)]); err != nil {
			return err
		}
	}
	for ref := range v.touched {
		sum, present := want.counters[ref]
		for _, api := range v.counters {
			if got, exists, err := api.get(ref, v.tokens[ref.String()]); err != nil || got != sum || exists != present {
				return fmt.Errorf("%T: %v: %d, %v, %w; want %d, %v", api, ref, got, exists, err, sum, present)
			}
		}
	}
	return nil
}

// verifyLikesReceived waits until the user's likes_received counter, which is updated asynchronously, equals want.
func (v *protocolClient) verifyLikesReceived(user uint64, want int64) error {
	for _, api := range v.counters {
		got, _, err := api.get(likesReceived(user), "")
		for start := time.Now(); err == nil && got != want &&
			time.Since(start) < time.Minute; got, _, err = api.get(likesReceived(user), "") {
			time.Sleep(5 * time.Millisecond)
		}
		if err != nil || got != want {
			return fmt.Errorf("%T: %v: %d, %w; want %d", api, likesReceived(user), got, err, want)
		}
	}
	return nil
}

func timesOf(edges []*pb.Edge) map[edgeName]int64 {
	times := map[edgeName]int64{}
	for _, e := range edges {
		times[edgeName{e.GetType(), pb.IntID(e.GetSrc().GetId()), pb.IntID(e.GetDst().GetId())}] = e.GetTime()
	}
	return times
}

// apply applies changes from a watch. A duplicate edge change is an error.
func (k graphState) apply(m *pb.WatchResponse) error {
	for _, c := range m.GetChanges() {
		e := edgeName{
			c.GetEdge().GetType(), pb.IntID(c.GetEdge().GetSrc().GetId()), pb.IntID(c.GetEdge().GetDst().GetId()),
		}
		_, present := k.edges[e]
		switch kind := c.GetKind(); {
		case kind == pb.ChangeKind_COUNTER_CHANGED:
			ref := counterName{key: c.Counter.Key, metric: c.Counter.Metric}
			if x := c.Counter.Vertex; x != nil {
				ref.vertex = vertexName{x.Type, pb.IntID(x.Id)}
			}
			k.counters[ref] = c.Value
			if c.Deleted {
				delete(k.counters, ref)
			}
		case kind == pb.ChangeKind_EDGE_ADDED && !present:
			k.edges[e] = c.Edge.Time
		case kind == pb.ChangeKind_EDGE_DELETED && present:
			delete(k.edges, e)
		default:
			return fmt.Errorf("unexpected %v of %v (exists = %v)", kind, e, present)
		}
	}
	return nil
}

// errCaughtUp stops a replay that has reached the expected state.
var errCaughtUp = errors.New("caught up")

// checkReplay verifies that applying all changes to an empty state produces want.
func checkReplay(
	t *testing.T, api string, want graphState, replay func(context.Context, func(*pb.WatchResponse) error) error,
) {
	t.Helper()
	k := newGraphState()
	err := replay(testCtx(t), func(m *pb.WatchResponse) error {
		if err := k.apply(m); err != nil {
			return err
		}
		if len(m.GetChanges()) == 0 && reflect.DeepEqual(k, want) {
			return errCaughtUp
		}
		return nil
	})
	if !errors.Is(err, errCaughtUp) {
		t.Errorf("replay over %s ended with %v; got\n%v\nwant\n%v", api, err, k, want)
	}
}

// A write over any protocol must be visible over all others, in exports and in the change stream.
func TestAllProtocolsMatchModel(t *testing.T) {
	steps := testscale.RaiseForLong(120, 10_000)
	seed := seedOf(t, time.Now().UnixNano())
	d := startDaemon(t, t.TempDir(), "--config",
		testenv.WriteFile(t, "jobs.yaml", "storage:\n  job_edges_per_second: 100000\n"))
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 8}}
	t.Cleanup(client.CloseIdleConnections)
	overJSON, overGRPC := jsonAPI{"http://" + d.info["http"], client}, grpcAPI{t, d}

	var clients []*protocolClient
	var all errgroup.Group
	for i := range 4 {
		v := &protocolClient{
			number: uint64(i), rnd: rand.New(rand.NewSource(seed + int64(i))),
			edges:    []edgeAPI{overGRPC, overJSON},
			counters: []counterAPI{overGRPC, overJSON, respAPI{dialRESP(t, d.info["resp"])}},
			all:      newGraphState(), hidden: map[vertexName]bool{}, touched: map[counterName]bool{},
			tokens: map[string]string{},
		}
		clients = append(clients, v)
		all.Go(func() error {
			for range steps {
				if err := v.step(); err != nil {
					return err
				}
			}
			return v.verifyAll()
		})
	}
	if err := all.Wait(); err != nil {
		t.Fatal(err)
	}
	want := newGraphState()
	for _, v := range clients {
		k := v.visible()
		maps.Copy(want.edges, k.edges)
		maps.Copy(want.counters, k.counters)
	}
	likes := maps.Clone(want.edges)
	maps.DeleteFunc(likes, func(e edgeName, _ int64) bool { return e.kind != "like" })
	if len(likes) == 0 {
		t.Error("the workload left no likes to export")
	}
	for name, export := range map[string]func() ([]*pb.Edge, error){"gRPC": overGRPC.export, "JSON": overJSON.export} {
		edges, err := export()
		if got := timesOf(edges); err != nil || len(edges) != len(likes) || !maps.Equal(got, likes) {
			t.Errorf("export over %s: got %v, %v; want %v", name, got, err, likes)
		}
	}
	checkReplay(t, "gRPC", want, overGRPC.replay)
	checkReplay(t, "JSON", want, overJSON.replay)
	d.check()
}
