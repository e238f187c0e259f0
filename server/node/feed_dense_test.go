package node_test

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/kv/kvtest/testscale"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/simtest"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// packedFeedSchema extends feedSchema with declared labels, which have packed counts, and a metric with periods.
var packedFeedSchema = strings.NewReplacer(
	"labels: many", "labels: many, allowed_labels: [c, a, d, b]",
	"labels: one", "labels: one, allowed_labels: [a, b, c, d]",
	"{name: views}", "{name: views}, {name: plays, periods: {step: 1d, keep: 30d}}",
).Replace(feedSchema)

// play adds to the metric with periods of a random vertex. Some sums need a wide cell.
func (m *feedModel) play(t *testing.T, n feedNode) {
	v, delta := m.pick(3, "note", "comment"), int64(1+m.rng.IntN(9))
	if m.rng.IntN(20) == 0 {
		delta <<= 32
	}

	req := &pb.IncrByRequest{
		Increment: &pb.Increment{Counter: &pb.CounterRef{Vertex: feedVertex(v), Metric: "plays"}, Delta: delta},
		RequestId: m.pick(1<<30, "request"),
		Token:     m.token,
	}
	untilSuccess(t, func() error {
		resp, err := n.counters.IncrBy(t.Context(), req)
		if err == nil {
			m.token = resp.Token
		}
		return err
	})
	m.metrics[[2]string{v, "plays"}] += delta
}

// packedRequest returns a random request for packedFeedSchema. Some have more rows than storage reads at once.
func (m *feedModel) packedRequest() *pb.GetVerticesRequest {
	req := m.request()
	req.Metrics = append(req.Metrics, "plays")
	req.MetricWindows = []*pb.MetricWindow{{Metric: "plays"}}
	for range m.rng.IntN(2) * 70 {
		req.Vertices = req.Vertices.Append(feedVertex(m.pick(5, "note", "note", "comment")))
	}
	return req
}

func TestPackedPagesMatchTheModelOnOneShard(t *testing.T) {
	cfg := testConfig(t)
	cfg.Shards, cfg.Schema = 1, testenv.WriteFile(t, "schema.yaml", packedFeedSchema)
	n, m := connect(t, startNode(t, cfg)), newFeedModel()
	if err := n.WaitReady(testContext(t)); err != nil {
		t.Fatal(err)
	}

	// Multiplexed calls with the same columns reuse a plan.
	conn := dialMultiplexed(t, n)
	multiplexed := n
	multiplexed.GraphClient = pb.NewGraphClient(conn)
	checkPages := func() {
		req := m.packedRequest()
		m.check(t, n, req)
		for _, vertexType := range []string{"note", "note", "comment", "comment"} {
			m.check(t, multiplexed, req)
			req.Vertices = pb.NewVertexBatch(
				feedVertex("user:1"), feedVertex(m.pick(3, vertexType)), feedVertex(m.pick(3, vertexType)))
		}
	}

	for range testscale.LowerForShort(60, 20) {
		m.write(t, n)
		m.play(t, n)
		checkPages()
	}

	// The edges keep a label that the schema no longer has.
	narrowed := strings.Replace(packedFeedSchema, "[c, a, d, b]", "[c, d, b]", 1)
	admin := pb.NewAdminClient(conn.ClientConn)
	if _, err := admin.PutSchema(t.Context(), &pb.PutSchemaRequest{Yaml: narrowed, Confirm: true}); err != nil {
		t.Fatal(err)
	}
	for range 10 {
		checkPages()
	}
}

func TestPackedPagesMatchTheModelInACluster(t *testing.T) {
	redis := redistest.Start(t).Addr
	simulate(t, func(t *testing.T, c *simCluster) {
		schema := testenv.WriteFile(t, "schema.yaml", packedFeedSchema)
		nodes := c.startVoters(func(m *simtest.Machine) {
			if m.Config.Schema != "" {
				m.Config.Schema = schema
			}
			m.Config.Redis.Addrs = redis
			m.WrapDial = withRealRedis(redis)
		})

		// One gateway has only its copies of counts, and the other also has Redis.
		for _, addrs := range []string{"", redis} {
			nodes = append(nodes, c.add(func(m *simtest.Machine) {
				m.Config.Cluster.Roles = node.RoleGateway
				m.Config.Redis.Addrs = addrs
				m.Config.Cache.RedisTimeout = testenv.RedisTimeout
				m.WrapDial = withRealRedis(redis)
			}))
		}

		m := newFeedModel()
		for i := range testscale.LowerForShort(20, 8) {
			m.write(t, nodes[i%len(nodes)])
			m.play(t, nodes[i%len(nodes)])
			req := m.packedRequest()
			for _, n := range nodes {
				m.check(t, n, req)
			}
		}
	})
}

func TestDensePageOmitsATokenThatIsStillCurrent(t *testing.T) {
	n, m := startFeedNode(t, func(*node.Config) {}), newFeedModel()
	m.write(t, n)

	req := feedPage("note", 100) // A session ignores the positions of so many slots.
	req.Dense = true
	req.Consistency = &pb.Consistency{Token: m.token + "." + m.token}
	merged, err := n.GetVertices(t.Context(), req)
	if err != nil || merged.Token == "" {
		t.Fatalf("joined tokens gave the token %q and %v, want the merged token", merged.GetToken(), err)
	}

	req.Consistency.Token = merged.Token
	for dense, want := range map[bool]string{true: "", false: merged.Token} {
		req.Dense = dense
		if resp, err := n.GetVertices(t.Context(), req); err != nil || resp.Token != want {
			t.Errorf("with dense %t, got the token %q and %v, want %q", dense, resp.GetToken(), err, want)
		}
	}
}
