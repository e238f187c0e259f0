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

func (c *protocolClient) id() uint64 { return c.number*1000 + uint64(c.rnd.Intn(idsPerClient)) + 1 }

func (c *protocolClient) name() counterName {
	if c.rnd.Intn(2) == 0 {
		return counterName{vertex: vertexName{"note", c.id()}, metric: pick(c.rnd, []string{"views", "shares"})}
	}
	return counterName{key: fmt.Sprintf(pick(c.rnd, []string{"k%d", "a/b:%d", "ключ %d", "%d?x=1&y=%%"}), c.id())}
}

// isVisible reports whether neither end of an edge is hidden.
func (c *protocolClient) isVisible(e edgeName) bool { return !c.hidden[e.src()] && !c.hidden[e.dst()] }

// visible returns the state that reads should see, including derived counters.
func (c *protocolClient) visible() graphState {
	s := newGraphState()
	s.counters = maps.Clone(c.all.counters)
	for e, at := range c.all.edges {
		if c.isVisible(e) {
			s.edges[e] = at
		}
	}
	for e := range s.edges {
		if n := countOf(s.edges, "like", e.note); e.kind == "published" && n > 0 {
			s.counters[likesReceived(e.user)] += int64(n)
		}
	}
	return s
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
func (c *protocolClient) step() error {
	switch n := c.rnd.Intn(40); {
	case n == 0:
		return c.stepVertex(pick(c.rnd, []vertexOp{vertexDelete, vertexHide, vertexHide, vertexUnhide}),
			vertexName{pick(c.rnd, []string{"user", "note"}), c.id()})
	case n < 20:
		return c.stepCounter(c.name(), pick(c.rnd, c.counters))
	default:
		return c.stepEdge(edgeName{pick(c.rnd, []string{"like", "like", "published"}), c.id(), c.id()},
			pick(c.rnd, c.edges))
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

func (c *protocolClient) stepCounter(ref counterName, api counterAPI) error {
	var got, want any
	var token string
	var err error
	sum, present := c.all.counters[ref]
	c.touched[ref] = true
	switch c.rnd.Intn(4) {
	case 0:
		got, token, err = api.remove(ref)
		want = present
		delete(c.all.counters, ref)
	case 1:
		got, _, err = api.get(ref, c.tokens[ref.String()])
		want = sum
	default:
		delta := pick(c.rnd, []int64{1, -1, 7, 1 << 53, math.MaxInt64, math.MinInt64 + 1})
		overflows := delta > 0 && sum > math.MaxInt64-delta
		underflows := delta < 0 && sum < math.MinInt64-delta
		if overflows || underflows {
			if _, _, err := api.incr(ref, delta); !errors.Is(err, errOverflow) {
				return fmt.Errorf("%T: %v: %d and %d: %v, want an overflow", api, ref, sum, delta, err)
			}
			return nil
		}
		got, token, err = api.incr(ref, delta)
		c.all.counters[ref] = sum + delta
		want = sum + delta
	}
	return c.compare(api, ref.String(), got, want, token, err)
}

func (c *protocolClient) stepEdge(e edgeName, api edgeAPI) error {
	var got, want any
	var token string
	var err error
	_, present := c.all.edges[e]
	src, dst := e.src().String(), e.dst().String()
	switch c.rnd.Intn(5) {
	case 0:
		got, token, err = api.deleteEdge(e.edge(0))
		want = present // Hidden edges can be deleted too.
		delete(c.all.edges, e)
	case 1:
		got, err = api.hasEdge(e.edge(0), c.tokens[src])
		want = present && c.isVisible(e)
	case 2:
		got, err = api.count(e.kind, e.note, c.tokens[dst])
		want = countOf(c.visible().edges, e.kind, e.note)
	default:
		at := 1_700_000_000_000_000 + int64(c.rnd.Intn(1e9))
		got, token, err = api.addEdge(e.edge(at))
		newFromHidden := c.hidden[e.src()] && !present
		if c.hidden[e.dst()] || newFromHidden {
			if status.Code(err) != codes.FailedPrecondition {
				return fmt.Errorf("%T: %v: got %v, %w; want a rejection because a vertex is hidden", api, e, got, err)
			}
			return nil
		}
		want = !present
		if !present {
			c.all.edges[e] = at
		}
	}
	if token != "" {
		c.tokens[dst] = token
	}
	return c.compare(api, src, got, want, token, err)
}

func (c *protocolClient) compare(api any, what string, got, want any, token string, err error) error {
	if err != nil || got != want {
		return fmt.Errorf("%T: %s: %v, %w; want %v", api, what, got, err, want)
	}
	if token != "" {
		c.tokens[what] = token
	}
	return nil
}

// verifyAll reads all of the client's data over every protocol and compares it with the model.
func (c *protocolClient) verifyAll() error {
	want := c.visible()
	for i := range uint64(idsPerClient) {
		note := c.number*1000 + i + 1
		for _, kind := range []string{"like", "published"} {
			of := maps.Clone(want.edges)
			maps.DeleteFunc(of, func(e edgeName, _ int64) bool { return e.kind != kind || e.note != note })
			for _, api := range c.edges {
				edges, err := api.list(kind, note, "")
				if got := timesOf(edges); err != nil || len(edges) != len(got) || !maps.Equal(got, of) {
					return fmt.Errorf("%T: %s of note %d: %v, %w; want %v", api, kind, note, got, err, of)
				}
			}
		}
		if err := c.verifyLikesReceived(note, want.counters[likesReceived(note)]); err != nil {
			return err
		}
	}
	for ref := range c.touched {
		sum, present := want.counters[ref]
		for _, api := range c.counters {
			if got, exists, err := api.get(ref, c.tokens[ref.String()]); err != nil || got != sum || exists != present {
				return fmt.Errorf("%T: %v: %d, %v, %w; want %d, %v", api, ref, got, exists, err, sum, present)
			}
		}
	}
	return nil
}

// verifyLikesReceived waits until the user's likes_received counter, which is updated asynchronously, equals want.
func (c *protocolClient) verifyLikesReceived(user uint64, want int64) error {
	for _, api := range c.counters {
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
func (s graphState) apply(m *pb.WatchResponse) error {
	for _, c := range m.GetChanges() {
		e := edgeName{
			c.GetEdge().GetType(), pb.IntID(c.GetEdge().GetSrc().GetId()), pb.IntID(c.GetEdge().GetDst().GetId()),
		}
		_, present := s.edges[e]
		switch kind := c.GetKind(); {
		case kind == pb.ChangeKind_COUNTER_CHANGED:
			ref := counterName{key: c.Counter.Key, metric: c.Counter.Metric}
			if x := c.Counter.Vertex; x != nil {
				ref.vertex = vertexName{x.Type, pb.IntID(x.Id)}
			}
			s.counters[ref] = c.Value
			if c.Deleted {
				delete(s.counters, ref)
			}
		case kind == pb.ChangeKind_EDGE_ADDED && !present:
			s.edges[e] = c.Edge.Time
		case kind == pb.ChangeKind_EDGE_DELETED && present:
			delete(s.edges, e)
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
	s := newGraphState()
	err := replay(testCtx(t), func(m *pb.WatchResponse) error {
		if err := s.apply(m); err != nil {
			return err
		}
		if len(m.GetChanges()) == 0 && reflect.DeepEqual(s, want) {
			return errCaughtUp
		}
		return nil
	})
	if !errors.Is(err, errCaughtUp) {
		t.Errorf("replay over %s ended with %v; got\n%v\nwant\n%v", api, err, s, want)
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
		c := &protocolClient{
			number: uint64(i), rnd: rand.New(rand.NewSource(seed + int64(i))),
			edges:    []edgeAPI{overGRPC, overJSON},
			counters: []counterAPI{overGRPC, overJSON, respAPI{dialRESP(t, d.info["resp"])}},
			all:      newGraphState(), hidden: map[vertexName]bool{}, touched: map[counterName]bool{},
			tokens: map[string]string{},
		}
		clients = append(clients, c)
		all.Go(func() error {
			for range steps {
				if err := c.step(); err != nil {
					return err
				}
			}
			return c.verifyAll()
		})
	}
	if err := all.Wait(); err != nil {
		t.Fatal(err)
	}
	want := newGraphState()
	for _, c := range clients {
		s := c.visible()
		maps.Copy(want.edges, s.edges)
		maps.Copy(want.counters, s.counters)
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
