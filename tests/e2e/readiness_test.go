package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/kv/kvtest/testscale"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// addAll adds edge(0) through edge(n-1) concurrently.
func (tc *testCluster) addAll(n uint64, edge func(i uint64) *pb.Edge) {
	tc.t.Helper()
	const callers = 16
	var wg sync.WaitGroup
	for c := range uint64(callers) {
		wg.Go(func() {
			for i := c; i < n; i += callers {
				retryOnAnyNode(tc.t, tc, nil, func(ctx context.Context, d *daemon) error {
					_, err := d.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: edge(i)})
					return err
				})
			}
		})
	}
	wg.Wait()
}

// readiness is the response of /readyz.
type readiness struct {
	Ready  bool   `json:"ready"`
	Reason string `json:"reason"`
	Shards []struct {
		ID      uint32 `json:"id"`
		State   string `json:"state"`
		Applied uint64 `json:"applied"`
	} `json:"shards"`
}

// readinessProbe polls a starting node like a load balancer and reads from it like a client.
type readinessProbe struct {
	t          *testing.T
	p          *process
	http       string
	health     healthpb.HealthClient
	graph      pb.GraphClient
	edges      func(i uint64) *pb.Edge // edges that were acknowledged before the node started
	n          uint64
	minApplied map[uint32]uint64 // each shard's applied index when the node started

	states       map[string]int // how often each replica state was seen
	served       int
	rejected     int
	notServing   int
	servingSince time.Time
}

// newReadinessProbe waits until the process logs its addresses.
func newReadinessProbe(t *testing.T, p *process) *readinessProbe {
	t.Helper()
	var grpcAddr, httpAddr string
	ports := regexp.MustCompile(`msg=starting .* grpc=(\S+) http=(\S+)`)
	for deadline := time.Now().Add(2 * time.Minute); grpcAddr == ""; time.Sleep(2 * time.Millisecond) {
		if m := ports.FindStringSubmatch(p.stderr.String()); m != nil {
			grpcAddr, httpAddr = m[1], m[2]
		}
		if time.Now().After(deadline) {
			t.Fatal("the node did not log its addresses")
		}
	}
	conn, err := grpc.NewClient(grpcAddr, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(dialNode))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return &readinessProbe{
		t: t, p: p, http: httpAddr, health: healthpb.NewHealthClient(conn), graph: pb.NewGraphClient(conn),
		states: map[string]int{},
	}
}

// poll checks health, readiness and one read, and returns the readiness.
func (p *readinessProbe) poll(attempt int) readiness {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	p.checkLiveness(ctx)
	// Check health first. Replica states only improve, so the later /readyz cannot be worse.
	h, err := p.health.Check(ctx, &healthpb.HealthCheckRequest{})
	serving := err == nil && h.GetStatus() == healthpb.HealthCheckResponse_SERVING
	if serving && p.servingSince.IsZero() {
		p.servingSince = time.Now()
	}
	if !serving {
		p.notServing++
	}
	r := p.readyz(ctx)
	for _, s := range r.Shards {
		p.states[s.State]++
		if serving && s.State == "catching up" {
			p.t.Errorf("the node is SERVING while shard %d is catching up", s.ID)
		}
		if s.State == "serving" && s.Applied < p.minApplied[s.ID] {
			p.t.Errorf("shard %d is serving at index %d, want at least %d", s.ID, s.Applied, p.minApplied[s.ID])
		}
	}
	e := p.edges(uint64(attempt*7919) % p.n)
	has, err := p.graph.HasEdge(ctx, &pb.HasEdgeRequest{Src: e.Src, Type: e.Type, Dst: e.Dst})
	switch {
	case err == nil && !has.GetExists():
		p.t.Errorf("acknowledged edge %v was reported missing", e)
	case err == nil:
		p.served++
	case serving || status.Code(err) != codes.Unavailable:
		p.t.Errorf("serving %v: %v", serving, err)
	default:
		p.rejected++
	}
	return r
}

// checkLiveness verifies that /healthz succeeds regardless of readiness.
func (p *readinessProbe) checkLiveness(ctx context.Context) {
	if code, _ := p.get(ctx, "/healthz"); code != http.StatusOK {
		p.t.Errorf("/healthz: %d", code)
	}
}

func (p *readinessProbe) readyz(ctx context.Context) (r readiness) {
	code, body := p.get(ctx, "/readyz")
	if err := json.Unmarshal(body, &r); err != nil || r.Ready != (code == http.StatusOK) {
		p.t.Errorf("/readyz: %d, %q, %v", code, body, err)
	}
	return r
}

func (p *readinessProbe) get(ctx context.Context, path string) (int, []byte) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.http+path, nil)
	if err != nil {
		p.t.Fatal(err)
	}
	resp, err := newHTTPClient().Do(req)
	if err != nil {
		p.t.Errorf("%s: %v", path, err)
		return 0, nil
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		p.t.Errorf("%s: %v", path, err)
	}
	return resp.StatusCode, body
}

// pollUntil polls until the readiness satisfies wanted.
func (p *readinessProbe) pollUntil(what string, wanted func(r readiness) bool) {
	p.t.Helper()
	attempt := 0
	poll.Within(4*time.Minute).UntilSuccess(p.t, what, func() error {
		r := p.poll(attempt)
		attempt++
		if !wanted(r) {
			return fmt.Errorf("got readiness %+v", r)
		}
		return nil
	})
	p.t.Logf("%s: %d reads served, %d rejected, %d probes not serving; states %v",
		what, p.served, p.rejected, p.notServing, p.states)
}

// appliedIndexes returns the applied index of each shard's leader.
func (tc *testCluster) appliedIndexes() map[uint32]uint64 {
	out := map[uint32]uint64{}
	for i := range tc.nodes {
		r, err := tc.node(i).admin.GetStatus(testCtx(tc.t), &pb.GetStatusRequest{})
		if err != nil {
			tc.t.Fatal(err)
		}
		for _, s := range r.GetShards() {
			if s.GetLeader() {
				out[s.GetId()] = s.GetApplied()
			}
		}
	}
	return out
}

// A node that is catching up after a restart or a join must reject reads or serve them correctly. A
// replica may serve only after it has applied everything that was committed before its node
// started.
func TestNodeIsReadyOnlyAfterCatchingUp(t *testing.T) {
	testenv.Integration(t)
	simulate(t, testNodeIsReadyOnlyAfterCatchingUp)
}

func testNodeIsReadyOnlyAfterCatchingUp(t *testing.T) {
	likes := testscale.RaiseForLong(uint64(1_000), 20_000)
	tc := startThreeNodes(t)
	edges := func(i uint64) *pb.Edge { return bigLike(i+1, i%50+1) }
	tc.addAll(likes/2, edges)
	const victim = 2
	n := tc.nodes[victim]
	n.kill()
	rest := tc.nodes[:victim]
	all := tc.nodes
	tc.nodes = rest
	tc.addAll(likes, edges)
	minApplied := tc.appliedIndexes()
	tc.nodes = all
	for _, other := range rest { // Slow down the catch-up.
		tc.proxy.set(other.name, n.name, linkFault{rate: int(250 * likes)})
	}
	node := launchWith(t, tc.proxy.env(n.name), testenv.StartArgs(n.dir, "--peer-addr", n.peer)...)
	probe := newReadinessProbe(t, node)
	probe.edges, probe.n, probe.minApplied = edges, likes, minApplied
	probe.pollUntil("a restart", func(r readiness) bool { return r.Ready })
	if probe.notServing == 0 || probe.states["catching up"]+probe.states["no leader"] == 0 {
		t.Error("the probe never saw the node catching up")
	}
	tc.proxy.heal()
	n.mu.Lock()
	n.d, n.up = node.daemon(), true
	n.mu.Unlock()
	tc.waitForStable()

	minApplied = tc.appliedIndexes()
	name := "3"
	joined := &clusterNode{cluster: tc, name: name, dir: t.TempDir() + "/data"}
	node = launchWith(t, tc.proxy.env(name), testenv.StartArgs(joined.dir, "--join", tc.nodes[0].peer)...)
	probe = newReadinessProbe(t, node)
	probe.edges, probe.n, probe.minApplied = edges, likes, minApplied
	probe.pollUntil("a join", func(r readiness) bool {
		serve := 0
		for _, s := range r.Shards {
			if s.State == "serving" {
				serve++
			}
		}
		return r.Ready && serve >= 3
	})
	joined.d, joined.up = node.daemon(), true
	joined.peer = joined.d.info["peer"]
	tc.proxy.register(name, joined.peer)
	tc.nodes = append(tc.nodes, joined)
	tc.waitForStable()

	// An otherwise healthy node is not ready while its shards have no leader.
	tc.isolate(3)
	probe.waitForLeaderless()
	tc.proxy.heal()
	tc.waitForStable()
	tc.verifyConsistent()
}

// waitForLeaderless waits until the node reports that it is not ready because a shard has no
// leader.
func (p *readinessProbe) waitForLeaderless() {
	p.t.Helper()
	for deadline := time.Now().Add(2 * time.Minute); ; time.Sleep(20 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		p.checkLiveness(ctx)
		r := p.readyz(ctx)
		h, err := p.health.Check(ctx, &healthpb.HealthCheckRequest{})
		cancel()
		without := 0
		for _, s := range r.Shards {
			if s.State == "no leader" {
				without++
			}
		}
		if err == nil && h.GetStatus() == healthpb.HealthCheckResponse_NOT_SERVING && without > 0 &&
			regexp.MustCompile(`shard \d+: no leader`).MatchString(r.Reason) {
			return
		}
		if time.Now().After(deadline) {
			p.t.Fatalf("partitioned node: got %+v, %v, %v; want not ready", r, h, err)
		}
	}
}
