package node_test

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/kv/kvtest/polltest"
	"github.com/lianadb/liana/kv/kvtest/testscale"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/simtest"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/redistest"
)

var poll = polltest.Poller{Interval: 10 * time.Millisecond, Timeout: time.Minute}

const feedSchema = `
vertices:
  - {name: user}
  - {name: note, metrics: [{name: shares}, {name: views}]}
  - {name: comment, ids: string, metrics: [{name: views}]}
edges:
  - {name: like, from: user, to: [note, comment], inverse: liked_by, labels: many}
  - {name: favorite, from: user, to: note}
  - {name: friend, from: user, to: user, symmetric: true, labels: one}
`

// feedNode is a node with gRPC clients.
type feedNode struct {
	*node.Node
	pb.GraphClient
	counters pb.CountersClient
}

func startFeedNode(t testing.TB, configure func(*node.Config)) feedNode {
	cfg := testConfig(t)
	configure(&cfg)
	if cfg.Cluster.Join == "" {
		cfg.Shards, cfg.Schema = 4, testenv.WriteFile(t, "schema.yaml", feedSchema)
	}
	n := startNode(t, cfg)
	if _, err := n.WaitJoined(testContext(t)); err != nil {
		t.Fatal(err)
	}
	return connect(t, n)
}

// untilSuccess repeats call while nodes start, leaders move or caches fill.
func untilSuccess(t testing.TB, call func() error) {
	t.Helper()
	poll.UntilSuccess(t, "the call succeeds", func() error {
		err := call()
		if status.Code(err) == codes.InvalidArgument {
			t.Fatal(err)
		}
		return err
	})
}

func feedVertex(name string) *pb.Vertex {
	vertexType, id, _ := strings.Cut(name, ":")
	return &pb.Vertex{Type: vertexType, Id: id}
}

// feedModel stores each edge under every name by which it can be read.
type feedModel struct {
	edges   map[[3]string]*pb.Edge // by source, type and destination
	metrics map[[2]string]int64    // by vertex and name
	token   string
	rng     *rand.Rand
}

func newFeedModel() *feedModel {
	return &feedModel{edges: map[[3]string]*pb.Edge{}, metrics: map[[2]string]int64{}, rng: rand.New(rand.NewPCG(1, 2))}
}

// pick returns one of the first n vertices of one of the types.
func (m *feedModel) pick(n int, types ...string) string {
	return fmt.Sprint(types[m.rng.IntN(len(types))], ":", m.rng.IntN(n))
}

// write adds, replaces or deletes a random edge, and sets a random metric.
func (m *feedModel) write(t *testing.T, n feedNode) {
	src := m.pick(4, "user")
	keys := [][3]string{{src, "favorite", m.pick(3, "note")}}
	if dst := m.pick(3, "note", "comment", "user"); !strings.HasPrefix(dst, "user") && m.rng.IntN(4) > 0 {
		keys = [][3]string{{src, "like", dst}, {dst, "liked_by", src}}
	} else if strings.HasPrefix(dst, "user") && dst != src {
		keys = [][3]string{{src, "friend", dst}, {dst, "friend", src}}
	}
	e := &pb.Edge{Src: feedVertex(src), Type: keys[0][1], Dst: feedVertex(keys[0][2]), Time: 1 + m.rng.Int64N(1e9)}
	if src == "user:2" { // The cache can serve the edge details of the other users.
		e.Properties = map[string]string{"p": fmt.Sprint(e.Time)}
	}
	if src != "user:1" && e.Type != "favorite" {
		m.setAttributes(e)
	}
	remove := m.edges[keys[0]] != nil && m.rng.IntN(2) == 0
	var resp interface{ GetToken() string }
	untilSuccess(t, func() (err error) {
		if remove {
			resp, err = n.DeleteEdge(t.Context(),
				&pb.DeleteEdgeRequest{Src: e.Src, Type: e.Type, Dst: e.Dst, Token: m.token})
		} else {
			resp, err = n.AddEdge(t.Context(),
				&pb.AddEdgeRequest{Edge: e, Upsert: true, Token: m.token, Allow1970: true})
		}
		return err
	})
	m.token = resp.GetToken()
	for _, key := range keys {
		m.edges[key] = e
		if remove {
			delete(m.edges, key)
		}
	}
	v, value := m.pick(3, "note", "comment"), m.rng.Int64N(100)-20
	untilSuccess(t, func() (err error) {
		resp, err = n.counters.Set(t.Context(), &pb.SetCounterRequest{
			Counter: &pb.CounterRef{Vertex: feedVertex(v), Metric: "views"}, Value: value, Token: m.token,
		})
		return err
	})
	m.metrics[[2]string{v, "views"}], m.token = value, resp.GetToken()
}

// request returns a random request with mixed types, duplicates and unknown vertices.
func (m *feedModel) request() *pb.GetVerticesRequest {
	req := &pb.GetVerticesRequest{
		Vertices: pb.NewVertexBatch(feedVertex("user:1")), Viewer: feedVertex(m.pick(5, "user")),
		Counts: []*pb.ListKind{
			{Type: "like", Direction: pb.Direction_IN}, {Type: "like"}, {Type: "like", NeighborType: "comment"},
			{Type: "liked_by"},
			{Type: "liked_by", Direction: pb.Direction_IN}, {Type: "favorite", Direction: pb.Direction_IN},
			{Type: "friend"}, {Type: "friend", Direction: pb.Direction_IN},
		},
		Metrics: []string{"views", "shares"}, ViewerEdges: []string{"like", "friend", "favorite", "like"},
		IncludeDetails: m.rng.IntN(2) == 0,
		Consistency:    &pb.Consistency{Level: pb.ReadLevel(m.rng.IntN(4)), Token: m.token},
	}
	m.addLabelReads(req)
	if m.rng.IntN(4) == 0 {
		req.Viewer, req.ViewerEdges = feedVertex(m.pick(4, "note", "comment")), []string{"liked_by"}
	}
	for range m.rng.IntN(20) {
		req.Vertices = req.Vertices.Append(feedVertex(m.pick(5, "user", "note", "comment")))
	}
	return req
}

// check sends req in a random form, and compares the response with the model.
func (m *feedModel) check(t *testing.T, n feedNode, req *pb.GetVerticesRequest) {
	t.Helper()
	var resp *pb.GetVerticesResponse
	req.Dense = m.rng.IntN(2) == 0
	untilSuccess(t, func() (err error) { resp, err = n.GetVertices(t.Context(), req); return err })
	if req.Dense {
		if err := resp.Expand(req.DenseShape()); err != nil {
			t.Fatalf("%v: %v", req, err)
		}
	}

	want := &pb.GetVerticesResponse{Token: resp.Token}
	var names []string
	for i := range req.Vertices.Len() {
		names = append(names, req.Vertices.At(i).Type+":"+req.Vertices.At(i).Id)
	}
	for _, kind := range req.Counts {
		column := &pb.ValueColumn{Values: make([]int64, len(names))}
		for i, name := range names {
			column.Values[i] = int64(len(m.list(name, kind, nil)))
		}
		want.Counts = append(want.Counts, column)
	}
	m.addListTops(want, req, names)
	for _, metric := range req.Metrics {
		column := &pb.ValueColumn{}
		for _, name := range names {
			column.Values = append(column.Values, m.metrics[[2]string{name, metric}])
		}
		want.Metrics = append(want.Metrics, column)
	}
	for i, window := range req.MetricWindows { // Each window covers all increments.
		column := &pb.WindowColumn{Range: resp.MetricWindows[i].Range}
		for _, name := range names {
			column.Values = append(column.Values, m.metrics[[2]string{name, window.Metric}])
		}
		want.MetricWindows = append(want.MetricWindows, column)
	}
	for _, edgeType := range req.ViewerEdges {
		column := &pb.ViewerEdgeColumn{}
		for _, name := range names {
			e, exists := m.edges[[3]string{req.Viewer.Type + ":" + req.Viewer.Id, edgeType, name}]
			column.Exists = append(column.Exists, exists)
			if req.IncludeDetails && exists {
				details := &pb.EdgeDetails{
					Time: e.GetTime(), Properties: e.GetProperties(), Labels: e.GetLabels(), ExpireAt: e.GetExpireAt(),
				}
				column.Details = append(column.Details, details)
			}
		}
		want.ViewerEdges = append(want.ViewerEdges, column)
	}
	if !proto.Equal(resp, want) || !resp.Answers(req) {
		t.Fatalf("%v:\n got %v\nwant %v", req, resp, want)
	}
}

// feedPage returns a typical request for n vertices.
func feedPage(vertexType string, n int) *pb.GetVerticesRequest {
	req := &pb.GetVerticesRequest{
		Counts:  []*pb.ListKind{{Type: "liked_by"}, {Type: "favorite", Direction: pb.Direction_IN}},
		Metrics: []string{"views"}, Viewer: feedVertex("user:1"), ViewerEdges: []string{"like", "favorite"},
	}
	for i := range n {
		req.Vertices = req.Vertices.Append(&pb.Vertex{Type: vertexType, Id: strconv.Itoa(i)})
	}
	return req
}

func TestGetVerticesOnOneNode(t *testing.T) {
	n, m := startFeedNode(t, func(*node.Config) {}), newFeedModel()
	for range 60 {
		m.write(t, n)
		m.check(t, n, m.request())
		m.checkList(t, n)
	}
	m.checkHidden(t, n)
	checkLabelErrors(t, n)
	checkLabelsOverJSON(t, n)
	m.check(t, n, &pb.GetVerticesRequest{})
	m.check(t, n, feedPage("note", 0))
	m.check(t, n, feedPage("comment", 1000)) // The favorite columns apply to no vertex.
	m.checkLongList(t, n)

	type request = pb.GetVerticesRequest
	for want, change := range map[string]func(*request){
		"vertices: has 1001": func(r *request) { r.Vertices = r.Vertices.Append(r.Viewer) },
		"11000 values":       func(r *request) { r.Metrics = slices.Repeat(r.Metrics, 7) },
		"metrics: has 101":   func(r *request) { r.Vertices, r.Metrics = nil, slices.Repeat(r.Metrics, 101) },
		"vertices.ids[3]":    func(r *request) { r.Vertices.Ids[3] = "" },
		"vertices.types[0]":  func(r *request) { r.Vertices.Types[0] = "x" },
		"vertices.types[4]": func(r *request) {
			r.Vertices = feedPage("note", 4).Vertices.Append(feedVertex("x:1"))
		},
		"counts[1].type":          func(r *request) { r.Counts[1].Type = "x" },
		"counts[1].direction":     func(r *request) { r.Counts[1].Direction = 0 },
		"counts[0].neighbor_type": func(r *request) { r.Counts[0].NeighborType = "note" },
		"metrics[0]":              func(r *request) { r.Metrics[0] = "x" },
		"viewer_edges[1]":         func(r *request) { r.ViewerEdges[1] = "x" },
		"viewer.type: is":         func(r *request) { r.Viewer = nil },
		"viewer.type: vertex":     func(r *request) { r.Viewer.Type = "note" },
		"consistency.token": func(r *request) {
			r.Vertices, r.Consistency = nil, &pb.Consistency{Token: "x"}
		},
		"counts[1].label: edge type":    func(r *request) { r.Counts[1].Label = "a" },
		"counts[0].label: invalid":      func(r *request) { r.Counts[0].Label = strings.Repeat("a", 65) },
		"top_labels[0].list.type: edge": func(r *request) { r.TopLabels = listTops(r.Counts[1], 1) },
		"top_labels[0].list.type: is":   func(r *request) { r.TopLabels = listTops(nil, 1) },
		"top_labels[0].limit: 101":      func(r *request) { r.TopLabels = listTops(r.Counts[0], 101) },
		"newest_neighbors[0].limit: 0":  func(r *request) { r.NewestNeighbors = listTops(r.Counts[0], 0) },
		"newest_neighbors[1].limit: 21": func(r *request) { r.NewestNeighbors = listTops(r.Counts[0], 1, 21) },
		"top_labels[0].list.label": func(r *request) {
			r.TopLabels = listTops(&pb.ListKind{Type: "liked_by", Label: "a"}, 1)
		},
		"at least 11000; request": func(r *request) {
			r.TopLabels, r.NewestNeighbors = listTops(r.Counts[0], 6), listTops(r.Counts[0], 5)
		},
		"12000 values": func(r *request) {
			r.Vertices, r.Counts = feedPage("user", 1000).Vertices, slices.Repeat([]*pb.ListKind{{Type: "like"}}, 6)
		},
	} {
		req := feedPage("note", 1000)
		change(req)
		_, err := n.GetVertices(t.Context(), req)
		if status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an InvalidArgument error with %q", err, want)
		}
	}
}

// tripCounter counts a node's round trips by address. On a Redis connection, each write that follows
// a read is one. Peer connections also carry background traffic, so a request is recognized by its
// consistency token or by mergedLookupPrefix.
type tripCounter struct {
	redis string
	mu    sync.Mutex
	token []byte
	trips map[string]int
}

// mergedLookupPrefix starts the encoded peer request of a merged lookup, which carries no token. It consists of
// the class READ, empty read options and the tag of the schema version.
var mergedLookupPrefix = []byte{0x10, 0x01, 0x2a, 0x00, 0xe0, 0x03}

// wrap implements simtest.Machine.WrapDial.
func (c *tripCounter) wrap(simulated simtest.DialFunc) simtest.DialFunc {
	dial := withRealRedis(c.redis)(simulated)
	return func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := dial(ctx, addr)
		if err != nil {
			return nil, err
		}
		return &countedConn{Conn: conn, counter: c, addr: addr}, nil
	}
}

// withRealRedis lets a simulated node reach a Redis server. The fake clock stands still until each reply arrives.
func withRealRedis(redis string) func(simtest.DialFunc) simtest.DialFunc {
	return func(simulated simtest.DialFunc) simtest.DialFunc {
		return func(ctx context.Context, addr string) (net.Conn, error) {
			if addr == redis {
				return net.Dial("tcp", addr)
			}
			return simulated(ctx, addr)
		}
	}
}

// reset starts a new count and returns the previous one.
func (c *tripCounter) reset(token string) (trips map[string]int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	trips, c.trips, c.token = c.trips, map[string]int{}, []byte(token)
	return trips
}

type countedConn struct {
	net.Conn
	counter *tripCounter
	addr    string
	writing bool
}

func (c *countedConn) Read(b []byte) (int, error) {
	c.counter.mu.Lock()
	c.writing = false
	c.counter.mu.Unlock()
	return c.Conn.Read(b)
}

func (c *countedConn) Write(b []byte) (int, error) {
	c.counter.mu.Lock()
	switch token := c.counter.token; {
	case len(token) == 0:
	case c.addr == c.counter.redis && !c.writing:
		c.counter.trips[c.addr]++
	case bytes.Contains(b, token) || bytes.Contains(b, mergedLookupPrefix):
		c.counter.trips[c.addr] += bytes.Count(b, token) + bytes.Count(b, mergedLookupPrefix)
	}
	c.writing = true
	c.counter.mu.Unlock()
	return c.Conn.Write(b)
}

func TestGetVerticesInACluster(t *testing.T) {
	counter := &tripCounter{redis: redistest.Start(t).Addr}
	simulate(t, func(t *testing.T, c *simCluster) { testGetVerticesInACluster(t, c, counter) })
}

func testGetVerticesInACluster(t *testing.T, c *simCluster, counter *tripCounter) {
	nodes := c.startVoters(func(m *simtest.Machine) {
		m.Config.Redis.Addrs = counter.redis
		m.WrapDial = withRealRedis(counter.redis)
	})
	gateway := func(redis string) feedNode {
		return c.add(func(m *simtest.Machine) {
			m.Config.Cluster.Roles = node.RoleGateway
			m.Config.Redis.Addrs = redis
			m.Config.Cache.MemoryPercent = 0
			m.Config.Cache.RedisTimeout = testenv.RedisTimeout
			m.WrapDial = counter.wrap
		})
	}
	uncached, cached, m := gateway(""), gateway(counter.redis), newFeedModel()
	nodes = append(nodes, uncached, cached)
	for i := range testscale.LowerForShort(40, 15) {
		m.write(t, nodes[i%len(nodes)])
		for _, n := range nodes {
			m.check(t, n, m.request())
		}
		m.checkList(t, cached)
	}

	onlyRedis := func(trips map[string]int) bool { return maps.Equal(trips, map[string]int{counter.redis: 1}) }
	onePerNode := func(trips map[string]int) bool {
		return len(trips) > 0 && trips[counter.redis] == 0 && slices.Max(slices.Collect(maps.Values(trips))) == 1
	}
	newest, labeled := feedPage("note", 20), feedPage("note", 20)
	newest.NewestNeighbors = listTops(newest.Counts[0], 2)
	m.addLabelReads(labeled)

	// Only storage can rank the labels of edges to several vertex types.
	partlyCached := feedPage("note", 20)
	partlyCached.Vertices = partlyCached.Vertices.Append(feedVertex("user:1"))
	partlyCached.TopLabels = listTops(&pb.ListKind{Type: "like", Direction: pb.Direction_OUT}, 2)

	for _, req := range []*pb.GetVerticesRequest{
		feedPage("note", 20), feedPage("note", 1000), feedPage("comment", 3), newest, labeled, partlyCached,
	} {
		fromCache := onlyRedis
		if req == partlyCached {
			fromCache = func(trips map[string]int) bool {
				counts := slices.Collect(maps.Values(trips))
				return len(trips) > 1 && trips[counter.redis] == 1 && slices.Max(counts) == 1
			}
		}
		for _, test := range []struct {
			node    feedNode
			level   pb.ReadLevel
			details bool
			ok      func(map[string]int) bool
		}{
			{uncached, pb.ReadLevel_MINIMIZE_LATENCY, false, onePerNode},
			{uncached, pb.ReadLevel_AT_LEAST_AS_FRESH, true, onePerNode},
			{cached, pb.ReadLevel_LINEARIZABLE, true, onePerNode},
			{cached, pb.ReadLevel_MINIMIZE_LATENCY, false, fromCache},
			{cached, pb.ReadLevel_AT_LEAST_AS_FRESH, true, fromCache},
		} {
			req.IncludeDetails, req.Consistency = test.details, &pb.Consistency{Level: test.level, Token: m.token}
			untilSuccess(t, func() error { // The first calls find the leaders and fill the cache.
				counter.reset(m.token)
				m.check(t, test.node, req)
				if trips := counter.reset(""); !test.ok(trips) {
					return fmt.Errorf("%d vertices, %v: unexpected round trips: %v (Redis is %s)",
						req.Vertices.Len(), test.level, trips, counter.redis)
				}
				return nil
			})
		}
	}
}

// Writes of other users must not make a session's feed pages depend on the leader.
func TestSessionReadsStayOnTheReceivingNode(t *testing.T) {
	simulate(t, testSessionReadsStayOnTheReceivingNode)
}

func testSessionReadsStayOnTheReceivingNode(t *testing.T, c *simCluster) {
	counter := new(tripCounter)
	nodes := c.startVoters(func(m *simtest.Machine) { m.WrapDial = counter.wrap })
	m := newFeedModel()
	for _, n := range nodes {
		m.write(t, n)
	}
	token := m.token
	untilSuccess(t, func() error { // The first attempts may precede the replicas or the session's writes.
		for i := range 12 {
			m.write(t, nodes[i/3%3])
			req := feedPage("note", 20)
			req.Consistency = &pb.Consistency{Token: token}
			counter.reset(token)
			resp, err := nodes[i%3].GetVertices(t.Context(), req)
			if trips := counter.reset(""); err != nil || len(trips) > 0 || resp.Token != token {
				return fmt.Errorf("node %d: got token %q for %q, peer calls %v, error %v",
					i%3, resp.GetToken(), token, trips, err)
			}
		}
		return nil
	})
}
