package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"regexp"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/kv/kvtest/testscale"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/simtest"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

const (
	// rerouteLimit is the longest time for which a broken link may delay a call.
	rerouteLimit = 3 * time.Second

	// The users of a callProbe are spread over all shards. No model uses their IDs.
	firstProbeUser = 2_000_000
	probeUsers     = 12
)

// callProbe sends writes and reads through nodes at a constant rate, and never retries them.
type callProbe struct {
	stopping chan struct{}
	running  sync.WaitGroup

	mu     sync.Mutex
	result probeResult
}

type probeResult struct {
	calls, failures int
	firstFailure    error
	slowest         time.Duration
	slowestCall     string
}

func (r probeResult) String() string {
	return fmt.Sprintf("%d of %d calls failed (first error: %v), and the slowest took %v (%s)",
		r.failures, r.calls, r.firstFailure, r.slowest.Round(time.Millisecond), r.slowestCall)
}

// check requires that all calls have succeeded within the limit.
func (r probeResult) check(limit time.Duration) error {
	if r.failures > 0 || r.slowest > limit {
		return fmt.Errorf("%v; want no failure and at most %v", r, limit)
	}
	return nil
}

func startCallProbe(nodes []*clusterNode) *callProbe {
	p := &callProbe{stopping: make(chan struct{})}
	for _, node := range nodes {
		d := node.daemon()
		p.running.Go(func() {
			for {
				p.startCalls(d)
				select {
				case <-p.stopping:
					return
				case <-time.After(500 * time.Millisecond):
				}
			}
		})
	}
	return p
}

// stop waits for the calls in flight.
func (p *callProbe) stop() probeResult {
	close(p.stopping)
	p.running.Wait()
	return p.result
}

func (p *callProbe) startCalls(d *daemon) {
	newWriter := func() *pb.WriterCall { return &pb.WriterCall{IdHigh: 1, IdLow: rand.Uint64(), Sequence: 1} }
	likes := &pb.MutateEdgesRequest{Wait: pb.Wait_BOTH, Writer: newWriter()}
	var users []string
	for i := range uint64(probeUsers) {
		users = append(users, pb.FormatID(firstProbeUser+i))
		likes.Mutations = append(likes.Mutations, &pb.Mutation{
			Op:      pb.MutationOp_ADD,
			Type:    "like",
			SrcId:   users[i],
			DstId:   pb.FormatID(firstProbeUser + rand.Uint64N(1e9)),
			DstType: "note",
		})
	}

	p.startCall(d, "likes", func(ctx context.Context) error {
		resp, err := d.graph.MutateEdges(ctx, likes)
		if len(resp.GetErrors()) > 0 {
			return fmt.Errorf("%v", resp.GetErrors()[0])
		}
		return err
	})
	p.startCall(d, "vertex job", func(ctx context.Context) error {
		visible := user(firstProbeUser + rand.Uint64N(probeUsers))
		_, err := d.graph.UnhideVertex(ctx, &pb.UnhideVertexRequest{Vertex: visible, Writer: newWriter()})
		return err
	})
	for _, level := range []pb.ReadLevel{pb.ReadLevel_MINIMIZE_LATENCY, pb.ReadLevel_LINEARIZABLE} {
		p.startCall(d, level.String(), func(ctx context.Context) error {
			_, err := d.graph.BatchCountEdges(ctx, &pb.BatchCountEdgesRequest{
				Vertices:    &pb.VertexBatch{Types: []string{"user"}, Ids: users},
				Lists:       []*pb.ListKind{{Type: "like", Direction: pb.Direction_OUT}},
				Consistency: &pb.Consistency{Level: level},
			})
			return err
		})
	}
}

func (p *callProbe) startCall(d *daemon, name string, call func(context.Context) error) {
	name = fmt.Sprintf("%s through %s at %s", name, d.info["peer"], time.Now().Format(historyTimeFormat))
	p.running.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		start := time.Now()
		err := call(ctx)
		elapsed := time.Since(start)

		p.mu.Lock()
		defer p.mu.Unlock()
		r := &p.result
		r.calls++
		if elapsed > r.slowest {
			r.slowest, r.slowestCall = elapsed, name
		}
		if err == nil {
			return
		}
		r.failures++
		if r.firstFailure == nil {
			r.firstFailure = fmt.Errorf("%s: %w", name, err)
		}
	})
}

// breakLink drops all packets from one node to another, and optionally those in the other direction. It measures
// the calls that start before the cluster must have recovered or shortly afterward, and then repairs the link.
func (tc *testCluster) breakLink(from, to int, both bool) probeResult {
	tc.blockLink(from, to)
	if both {
		tc.blockLink(to, from)
	}
	defer tc.proxy.heal()

	probe := startCallProbe(tc.nodes)
	time.Sleep(rerouteLimit + 500*time.Millisecond)
	return probe.stop()
}

func isHealthy(cluster *pb.GetClusterResponse) bool {
	return clustertest.IsStable(cluster) && cluster.GetHealth().GetState() == "healthy"
}

// With spread leaders, each link connects two leaders. Otherwise one node leads all shards, and it is at either end
// of a link or at neither.
func TestBrokenLinkFailsNoCall(t *testing.T) {
	for _, spread := range []bool{true, false} {
		t.Run(fmt.Sprint("spread=", spread), func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				tc := startThreeNodes(t, fmt.Sprint("--spread-leaders=", spread))
				for range testscale.RaiseForLong(1, 10) {
					breakEachLink(t, tc, spread)
				}
			})
		})
	}
}

func breakEachLink(t *testing.T, tc *testCluster, spread bool) {
	cases := []struct {
		from, to int
		both     bool
	}{
		{0, 1, true}, {0, 2, true}, {1, 2, true},
		{0, 1, false}, {0, 2, false}, {1, 2, false}, {1, 0, false}, {2, 0, false}, {2, 1, false},
	}
	for _, c := range cases {
		awaitLeaderPlacement(t, tc, spread)
		time.Sleep(rand.N(2 * time.Second)) // The fault must meet the periodic probes in every phase.

		result := tc.breakLink(c.from, c.to, c.both)
		t.Logf("%+v: %v", c, result)
		if err := result.check(rerouteLimit); err != nil {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

// awaitLeaderPlacement waits for a healthy cluster in which all three nodes lead data shards, or only one does.
func awaitLeaderPlacement(t *testing.T, tc *testCluster, spread bool) {
	t.Helper()
	want := 1
	if spread {
		want = 3
	}

	poll.Until(t, "a healthy cluster with the leaders in place", func() bool {
		cluster, nodes := tc.tryOverview(), map[string]bool{}
		for _, s := range cluster.GetShards() {
			if !s.GetCatalog() {
				nodes[s.GetLeader()] = true
			}
		}
		return isHealthy(cluster) && len(nodes) == want
	})
}

// A search for another path starts long before a link counts as broken, and must then leave the path alone.
func TestSlowLinksAndShortOutagesKeepTheirPath(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := startThreeNodes(t)
		a, b, c := tc.nodes[0].name, tc.nodes[1].name, tc.nodes[2].name
		oneLink := [][2]string{{a, b}, {b, a}}
		allLinks := [][2]string{{a, b}, {b, a}, {a, c}, {c, a}}
		faults := []struct {
			name     string
			links    [][2]string
			link     simtest.Link
			duration time.Duration
		}{
			{"a slow link", oneLink, simtest.Link{Delay: 600 * time.Millisecond}, 15 * time.Second},
			{"a short outage", oneLink, simtest.Link{Blocked: true}, 1400 * time.Millisecond},
			// To the others, a node that gets no CPU time looks like one whose links all hold data back.
			{"a short stall", allLinks, simtest.Link{Blocked: true}, 2 * time.Second},
			{"a long stall", allLinks, simtest.Link{Blocked: true}, 6 * time.Second},
		}

		for _, f := range faults {
			awaitLeaderPlacement(t, tc, true)
			time.Sleep(rand.N(time.Second))
			for _, l := range f.links {
				simulation.Network.SetLink(l[0], l[1], f.link)
			}
			time.Sleep(f.duration)
			simulation.Network.Heal()
			time.Sleep(rerouteLimit)

			for _, n := range tc.nodes {
				if line := pathChange.FindString(n.daemon().stderr.String()); line != "" {
					t.Fatalf("after %s, node %s logged: %s", f.name, n.name, line)
				}
			}
		}
	})
}

var pathChange = regexp.MustCompile(`.*cannot connect to a peer node.*`)
