package e2e

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"math/rand"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// readQuery performs a read at a consistency level and returns the formatted response without its
// tokens.
type readQuery func(d *daemon, c *pb.Consistency) (string, error)

// The workload uses few vertices, so that lists are read repeatedly and one token can cover all
// their slots.
const (
	workloadUsers = 6
	workloadNotes = 24
)

// clientSession merges the consistency tokens that a client has received. The vertex IDs that the
// client uses start at base+1.
type clientSession struct {
	t      *testing.T
	base   uint64
	merged graph.Token
}

func (s *clientSession) randomUser(r *rand.Rand) uint64 {
	return s.base + uint64(1+r.Intn(workloadUsers))
}
func (s *clientSession) randomNote(r *rand.Rand) uint64 {
	return s.base + uint64(1+r.Intn(workloadNotes))
}

// observe merges a token into the session. If the inverse edge at dst is still pending, it first
// reads dst with the token to learn the position of that edge.
func (s *clientSession) observe(d *daemon, text string, dst *pb.Vertex) {
	s.t.Helper()
	tok, err := graph.ParseToken(text)
	if err != nil || tok.Overflow {
		s.t.Fatalf("token %+v: %v", tok, err)
	}
	if len(tok.Pending) > 0 {
		resp, err := d.graph.CountEdges(testCtx(s.t), &pb.CountEdgesRequest{
			Vertex: dst, Type: "like", Direction: pb.Direction_IN, Consistency: &pb.Consistency{Token: text},
		})
		if err != nil {
			s.t.Fatal(err)
		}
		if t, _ := graph.ParseToken(resp.GetToken()); len(t.Pending) > 0 {
			s.t.Fatalf("a read with token %+v returned %+v, want no pending deliveries", tok, t)
		}
		s.observe(d, resp.GetToken(), dst)
	}
	s.merged.Cluster = tok.Cluster
	s.merged.Merge(&graph.Token{Floors: tok.Floors})
	for _, p := range tok.Seen {
		i := slices.IndexFunc(s.merged.Seen, func(q graph.SlotPosition) bool { return q.Slot == p.Slot })
		if i < 0 {
			s.merged.Seen = append(s.merged.Seen, p)
		} else {
			s.merged.Seen[i].Position = max(s.merged.Seen[i].Position, p.Position)
		}
	}
}

func (s *clientSession) token() string {
	if s.merged.Cluster == 0 {
		return ""
	}
	return s.merged.Encode()
}

func (s *clientSession) randomQuery(r *rand.Rand) readQuery {
	t, u, n := s.t, s.randomUser(r), s.randomNote(r)
	format := func(m proto.Message, err error, hide func()) (string, error) {
		if err != nil {
			return "", err
		}
		hide()
		return fmt.Sprint(m), nil
	}
	switch r.Intn(6) {
	case 0:
		var dsts []uint64
		for range 20 {
			dsts = append(dsts, s.randomNote(r))
		}
		return func(d *daemon, c *pb.Consistency) (string, error) {
			resp, err := d.graph.HasEdges(testCtx(t), &pb.HasEdgesRequest{
				SrcIds: pb.FormatIDs([]uint64{u}), Type: "like", DstIds: pb.FormatIDs(dsts), Consistency: c,
			})
			return format(resp, err, func() { resp.Token = "" })
		}
	case 1:
		return func(d *daemon, c *pb.Consistency) (string, error) {
			resp, err := d.graph.BatchCountEdges(testCtx(t), &pb.BatchCountEdgesRequest{
				Vertices: pb.NewVertexBatch(note(n), note(s.base+(n-s.base)%workloadNotes+1)),
				Lists: []*pb.ListKind{
					{Type: "like", Direction: pb.Direction_IN}, {Type: "favorite", Direction: pb.Direction_IN},
				},
				Consistency: c,
			})
			return format(resp, err, func() { resp.Token = "" })
		}
	case 2:
		w := &pb.Window{}
		if r.Intn(2) == 0 {
			since := int64(r.Intn(200))
			until := since + int64(r.Intn(100))
			w = &pb.Window{Since: &since, Until: &until, Allow1970: true}
		}
		return func(d *daemon, c *pb.Consistency) (string, error) {
			resp, err := d.graph.CountEdges(testCtx(t),
				&pb.CountEdgesRequest{Vertex: user(u), Type: "like", Window: w, Consistency: c})
			return format(resp, err, func() { resp.Token = "" })
		}
	case 3, 4:
		order := pb.Order_NEWEST_FIRST
		if r.Intn(5) == 0 {
			order = pb.Order_ID_ASCENDING
		}
		size, skip := int32(1+r.Intn(9)), uint64(r.Intn(2)*r.Intn(5))
		return func(d *daemon, c *pb.Consistency) (string, error) { return d.formatPages(u, order, size, skip, c) }
	default:
		return func(d *daemon, c *pb.Consistency) (string, error) {
			resp, err := d.counters.Get(testCtx(t),
				&pb.GetCounterRequest{Counter: &pb.CounterRef{Vertex: note(n)}, Consistency: c})
			return format(resp, err, func() { resp.Token = "" })
		}
	}
}

// formatPages reads all pages of a user's likes and formats them.
func (d *daemon) formatPages(u uint64, order pb.Order, size int32, skip uint64, c *pb.Consistency) (string, error) {
	var out strings.Builder
	req := &pb.ListEdgesRequest{Vertex: user(u), Type: "like", Order: order, PageSize: size, Skip: skip, Consistency: c}
	for {
		resp, err := d.graph.ListEdges(testCtx(d.t), req)
		if err != nil {
			return "", err
		}
		for _, e := range resp.GetEdges() {
			fmt.Fprintf(&out, "%s@%d%v ", e.GetDst().GetId(), e.GetTime(), e.GetProperties())
		}
		fmt.Fprint(&out, "| ")
		if req.PageToken = resp.GetNextPageToken(); req.PageToken == "" {
			return out.String(), nil
		}
		req.Skip = 0
	}
}

// randomWrite changes a random edge or counter and adds the token to s.
func (d *daemon) randomWrite(r *rand.Rand, s *clientSession) {
	d.t.Helper()
	e := like(s.randomUser(r), s.randomNote(r))
	if r.Intn(4) == 0 {
		e.Type = "favorite"
	}
	e.Time = int64(1 + r.Intn(300))
	if r.Intn(40) == 0 {
		e.Properties = map[string]string{"from": "feed"}
	}
	counter := &pb.CounterRef{Vertex: note(s.randomNote(r)), Metric: []string{"views", "replies"}[r.Intn(2)]}
	var call func(context.Context) (interface{ GetToken() string }, error)
	switch r.Intn(12) {
	case 0, 1, 2, 3, 4:
		call = func(ctx context.Context) (interface{ GetToken() string }, error) {
			return d.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: e, Allow1970: true})
		}
	case 5, 6:
		call = func(ctx context.Context) (interface{ GetToken() string }, error) {
			return d.graph.DeleteEdge(ctx, &pb.DeleteEdgeRequest{Src: e.Src, Type: e.Type, Dst: e.Dst})
		}
	case 7:
		set := &pb.SetCounterRequest{Counter: counter, Value: int64(r.Intn(100))}
		call = func(ctx context.Context) (interface{ GetToken() string }, error) { return d.counters.Set(ctx, set) }
	case 8:
		call = func(ctx context.Context) (interface{ GetToken() string }, error) {
			return d.counters.Delete(ctx, &pb.DeleteCounterRequest{Counter: counter})
		}
	default:
		incr := &pb.IncrByRequest{
			Increment: &pb.Increment{Counter: counter, Delta: int64(r.Intn(7) - 3)},
			RequestId: fmt.Sprint("random ", r.Int63()),
		}
		call = func(ctx context.Context) (interface{ GetToken() string }, error) { return d.counters.IncrBy(ctx, incr) }
	}
	var token string
	d.retryWrite(func(ctx context.Context) error {
		resp, err := call(ctx)
		token = resp.GetToken()
		return err
	})
	s.observe(d, token, e.GetDst())
}

// compareWithStorage checks that a cached read equals a linearizable one.
func compareWithStorage(t *testing.T, d *daemon, q readQuery, token string) {
	t.Helper()
	got, err := q(d, &pb.Consistency{Token: token})
	if err != nil {
		t.Fatal(err)
	}
	want, err := q(d, &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE})
	if err != nil {
		t.Fatal(err)
	}
	if got != want {
		t.Fatalf("got from the cache:\n%s\nwant, as in storage:\n%s", got, want)
	}
}

// A cached read with the tokens of all earlier writes must return the same result as storage.
func TestCachedReadsMatchStorage(t *testing.T) {
	server := redistest.Start(t)
	d := startDaemon(t, t.TempDir(), "--redis", server.Addr)
	r := rand.New(rand.NewSource(4))
	s := clientSession{t: t}
	for range 1500 {
		if r.Intn(4) == 0 {
			d.randomWrite(r, &s)
		}
		compareWithStorage(t, d, s.randomQuery(r), s.token())
	}
	poll.Until(t, "Redis has 1,000 hits", func() bool {
		compareWithStorage(t, d, s.randomQuery(r), s.token())
		return redisStat(t, server, "keyspace_hits") >= 1000
	})
	d.signal(syscall.SIGTERM)
	d.wantExit(exitOK)
}

func TestWarmAfterRestartOfNodeAndRedis(t *testing.T) {
	server, dir := redistest.Start(t), t.TempDir()
	d := startDaemon(t, dir, "--redis", server.Addr)
	warmsAllNotes := func() bool {
		warm, err := d.cache.WarmCache(testCtx(t), &pb.WarmCacheRequest{})
		return err == nil && warm.GetWarm() == workloadNotes
	}
	d.readUntil("all notes are in the hot set", warmsAllNotes)
	d.signal(syscall.SIGTERM)
	d.wantExit(exitOK)
	server.Kill()
	server.Start(t)
	d = startDaemon(t, dir, "--redis", server.Addr)
	poll.Until(t, "WarmCache loads all notes without any new reads", warmsAllNotes)
}

// runWorkloadFor repeats runWorkloadSteps for the given duration.
func runWorkloadFor(t *testing.T, ds []*daemon, r *rand.Rand, s *clientSession, duration time.Duration) {
	t.Helper()
	for deadline := time.Now().Add(duration); time.Now().Before(deadline); {
		runWorkloadSteps(t, ds, r, s, 1)
	}
}

// runWorkloadSteps sends random writes and reads to random nodes. It fails the test if a request
// fails or a cached result differs from storage.
func runWorkloadSteps(t *testing.T, ds []*daemon, r *rand.Rand, s *clientSession, steps int) {
	t.Helper()
	for range steps {
		if r.Intn(4) == 0 {
			ds[r.Intn(len(ds))].randomWrite(r, s)
		}
		compareWithStorage(t, ds[r.Intn(len(ds))], s.randomQuery(r), s.token())
	}
}

// Requests succeed with correct results while Redis is missing, paused, killed or restarted empty.
func TestRedisOutageFailsNoRequests(t *testing.T) {
	server := redistest.Start(t)
	server.Kill()
	d := startDaemon(t, t.TempDir(), "--redis", server.Addr)
	r, s := rand.New(rand.NewSource(9)), &clientSession{t: t}
	runBriefly := func() { runWorkloadFor(t, []*daemon{d}, r, s, 1500*time.Millisecond) }
	runBriefly()
	for range 2 {
		server.Start(t)
		runBriefly()
		server.Pause(t)
		runBriefly()
		server.Resume(t)
		runBriefly()
		server.Kill()
		runBriefly()
	}
	server.Start(t)
	poll.Until(t, "Redis is used again", func() bool {
		runWorkloadFor(t, []*daemon{d}, r, s, 200*time.Millisecond)
		// Pushing changes to Redis also causes keyspace hits, so check the node's own hit metric too.
		return redisStat(t, server, "keyspace_hits") > 100 &&
			!strings.Contains(d.get("/metrics"), "\nliana_cache_hits_total{tier=\"redis\"} 0\n")
	})
	metrics := d.get("/metrics")
	for _, m := range []string{
		`liana_cache_hits_total{tier="redis"} `, `liana_cache_misses_total{reason="unavailable",tier="redis"} `,
		`liana_cache_lag_seconds{tier="feeder"} `,
	} {
		if !strings.Contains(metrics, "\n"+m) || strings.Contains(metrics, "\n"+m+"0\n") {
			t.Errorf("metric %s is missing or zero", m)
		}
	}
	server.Pause(t)
	poll.Until(t, "the cluster status warns about Redis", func() bool {
		runWorkloadFor(t, []*daemon{d}, r, s, 200*time.Millisecond)
		all := strings.Join(d.overview(t).GetWarnings(), "\n")
		return strings.Contains(all, "cannot read from 1 Redis server") &&
			strings.Contains(all, "cannot write changes to 1 Redis server")
	})
	d.readUntil("WarmCache finds hot keys", func() bool {
		warm, err := d.cache.WarmCache(testCtx(t), &pb.WarmCacheRequest{})
		if err != nil || warm.GetWarm() > 0 {
			t.Fatalf("WarmCache without Redis: got %v, %v; want no warmed keys", warm, err)
		}
		return warm.GetHot() > 0
	})
	_, err := d.cache.DropCached(testCtx(t), &pb.DropCachedRequest{Vertex: note(1)})
	if reason(err) != "CACHE_UNAVAILABLE" {
		t.Errorf("DropCached without Redis: got %v, want CACHE_UNAVAILABLE", err)
	}
	if ready := d.get("/readyz"); !strings.Contains(ready, `"ready":true`) {
		t.Errorf("not ready without Redis: %s", ready)
	}
	d.signal(syscall.SIGTERM)
	d.wantExit(exitOK)
}

// get returns the response body of an HTTP GET request.
func (d *daemon) get(path string) string {
	d.t.Helper()
	req, err := http.NewRequest(http.MethodGet, "http://"+d.info["http"]+path, nil)
	if err != nil {
		d.t.Fatal(err)
	}
	addDefaultKey(req)
	resp, err := newHTTPClient().Do(req)
	if err != nil {
		d.t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		d.t.Fatal(err)
	}
	return string(b)
}

// A write through one node is visible with its token on all nodes that share a Redis, also after
// leaders change.
func TestThreeNodesShareACache(t *testing.T) {
	server := redistest.Start(t)
	tc := startThreeNodes(t, "--redis", server.Addr)
	gateway := tc.addNode("--join", tc.nodes[0].peer, "--roles", "gateway")
	ds := []*daemon{tc.node(0), tc.node(1), tc.node(2), gateway.daemon()}
	r, s := rand.New(rand.NewSource(5)), &clientSession{t: t}
	runWorkloadSteps(t, ds, r, s, 400)
	poll.Until(t, "Redis has 500 hits", func() bool {
		runWorkloadSteps(t, ds, r, s, 10)
		return redisStat(t, server, "keyspace_hits") >= 500
	})
	checkCacheAdmin(t, server, gateway.daemon())
	for _, stat := range []string{
		"reader hits_total", "redis hits_total", "redis fills_total", "feeder pushes_total",
		"audit audit_matches_total",
	} {
		gateway.daemon().readUntil(stat+" is positive", func() bool {
			runWorkloadSteps(t, ds, r, s, 10)
			totals, nodes := gateway.daemon().clusterCacheStats()
			if n := totals["audit audit_mismatches_total"]; n > 0 {
				t.Fatalf("the auditor found %v entries that differ from storage", n)
			}
			return nodes == len(tc.nodes) && totals[stat] > 0
		})
	}
	// The new leaders must resume pushing changes to Redis from the point at which the old leader stopped.
	at := tc.busiestLeader()
	tc.nodes[at].markDown().signal(syscall.SIGTERM)
	ds = slices.DeleteFunc(ds, func(d *daemon) bool { return d == tc.node(at) })
	edge := like(1, 1)
	poll.Until(t, "writes are accepted again", func() bool {
		resp, err := ds[0].graph.AddEdge(testCtx(t), &pb.AddEdgeRequest{Edge: edge})
		if err == nil { // Without this token, reads could miss the write.
			s.observe(ds[0], resp.GetToken(), edge.GetDst())
		}
		return err == nil
	})
	hits := ds[0].cacheMetric("redis", "hits_total", "")
	runWorkloadSteps(t, ds, r, s, 200)
	poll.Until(t, "Redis serves reads after the failover", func() bool {
		runWorkloadSteps(t, ds, r, s, 10)
		return ds[0].cacheMetric("redis", "hits_total", "") > hits
	})
}

// readUntil sends batch reads of all notes until a condition holds. Hot key counts are sampled and
// halve every second, so a key stays hot only while it is being read.
func (d *daemon) readUntil(what string, condition func() bool) {
	d.t.Helper()
	req := &pb.BatchCountEdgesRequest{Lists: []*pb.ListKind{{Type: "like", Direction: pb.Direction_IN}}}
	for id := range uint64(workloadNotes) {
		req.Vertices = req.Vertices.Append(note(id + 1))
	}
	poll.Until(d.t, what, func() bool {
		for range 8 {
			if _, err := d.graph.BatchCountEdges(testCtx(d.t), req); err != nil {
				d.t.Fatal(err)
			}
		}
		return condition()
	})
}

// checkCacheAdmin lists the hot keys, warms an emptied Redis and invalidates a vertex.
func checkCacheAdmin(t *testing.T, server *redistest.Server, d *daemon) {
	t.Helper()
	d.readUntil("all nodes respond and 10 keys are hot", func() bool {
		hot, err := d.cache.ListHotKeys(testCtx(t), &pb.ListHotKeysRequest{Limit: 10})
		keys := hot.GetKeys()
		byReadsDescending := func(a, b *pb.HotKey) int { return cmp.Compare(b.GetReads(), a.GetReads()) }
		if err != nil || len(keys) > 10 || !slices.IsSortedFunc(keys, byReadsDescending) {
			t.Fatalf("ListHotKeys: got %v, %v; want at most 10 keys, hottest first", hot, err)
		}
		return len(keys) == 10 && len(hot.GetUnreachableNodes()) == 0
	})
	c := server.NewClient()
	defer c.Close()
	if err := c.FlushDB(testCtx(t)).Err(); err != nil {
		t.Fatal(err)
	}
	d.readUntil("WarmCache fills Redis", func() bool {
		warm, err := d.cache.WarmCache(testCtx(t), &pb.WarmCacheRequest{Top: 20})
		if err != nil || warm.GetWarm() > warm.GetHot() {
			t.Fatalf("WarmCache: %v, %v", warm, err)
		}
		n, err := c.DBSize(testCtx(t)).Result()
		return err == nil && warm.GetWarm() > 0 && n > 4096 // The 4096 per-slot position keys are not cache entries.
	})
	poll.Until(t, "DropCached succeeds", func() bool {
		_, err := d.cache.DropCached(testCtx(t), &pb.DropCachedRequest{Vertex: note(1)})
		if err != nil && reason(err) != "CACHE_UNAVAILABLE" { // Redis can time out on a busy machine.
			t.Fatal(err)
		}
		return err == nil
	})
}

// clusterCacheStats returns the cache stats by "<tier> <name>", summed over the nodes that responded.
func (d *daemon) clusterCacheStats() (totals map[string]float64, nodes int) {
	d.t.Helper()
	resp, err := d.cache.GetCacheStats(testCtx(d.t), &pb.GetCacheStatsRequest{})
	if err != nil {
		d.t.Fatal(err)
	}
	totals = map[string]float64{}
	for _, n := range resp.GetNodes() {
		for _, stat := range n.GetStats() {
			totals[stat.GetTier()+" "+stat.GetName()] += stat.GetValue()
		}
	}
	return totals, len(resp.GetNodes())
}

// A read without a token must include every write that was acknowledged more than the staleness
// bound earlier.
func TestCachedReadsHonorStalenessBound(t *testing.T) {
	server := redistest.Start(t)
	tc := startThreeNodes(t, "--redis", server.Addr)
	gateway := tc.addNode("--join", tc.nodes[0].peer, "--roles", "gateway").daemon()
	type step struct {
		at    time.Time
		likes uint64
	}
	steps := []step{{time.Now(), 0}} // the acknowledged number of likes over time
	read := make(chan step)
	var stop atomic.Bool
	defer func() {
		stop.Store(true)
		for range read {
		}
	}()
	go func() {
		defer close(read)
		for !stop.Load() {
			sentAt := time.Now()
			resp, err := gateway.graph.CountEdges(testCtx(t),
				&pb.CountEdgesRequest{Vertex: note(1), Type: "like", Direction: pb.Direction_IN})
			if err != nil {
				t.Error(err)
				return
			}
			read <- step{sentAt, resp.GetCount()}
		}
	}()
	write := time.NewTicker(20 * time.Millisecond)
	defer write.Stop()
	for n := uint64(1); ; {
		select {
		case got, more := <-read:
			if !more {
				return
			}
			lowerBound := uint64(0)
			for _, st := range steps {
				if got.at.Sub(st.at) > time.Second {
					lowerBound = st.likes
				}
			}
			if got.likes < lowerBound {
				t.Fatalf("got %d likes, want at least the %d acknowledged more than a second earlier",
					got.likes, lowerBound)
			}
			if lowerBound >= 50 && got.at.Sub(steps[0].at) > 3*staleness {
				return
			}
		case <-write.C:
			tc.node(int(n%3)).addLike(n, 1)
			steps = append(steps, step{time.Now(), n})
			n++
		}
	}
}
