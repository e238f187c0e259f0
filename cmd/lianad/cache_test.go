package main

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
)

// readQuery is one random read, asked of a daemon with a consistency; it returns the
// answer without its tokens.
type readQuery func(d *daemon, c *pb.Consistency) (string, error)

func user(id uint64) *pb.Vertex { return &pb.Vertex{Type: "user", Id: id} }
func note(id uint64) *pb.Vertex { return &pb.Vertex{Type: "note", Id: id} }

// The ids of users and notes in these tests: few, so that lists are read again, and a token
// has room for the slots of all.
const (
	workloadUsers = 6
	workloadNotes = 24
)

// clientSession is all that a client has seen. It reads and writes the users and notes past base.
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

// observe takes the token of a write of an edge to (or a counter of) dst. Where the inverse is
// on its way, a read under the token waits for it, and tells the position in its place.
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
			s.t.Fatalf("under the token %+v a read gave %+v", tok, t)
		}
		s.observe(d, resp.GetToken(), dst)
	}
	s.merged.Timeline = tok.Timeline
	for _, p := range tok.Seen {
		i := slices.IndexFunc(s.merged.Seen, func(q graph.SlotPosition) bool { return q.Slot == p.Slot })
		if i < 0 {
			s.merged.Seen = append(s.merged.Seen, p)
		} else {
			s.merged.Seen[i].Pos = max(s.merged.Seen[i].Pos, p.Pos)
		}
	}
}

// token is the text of it.
func (s *clientSession) token() string {
	if s.merged.Timeline == 0 {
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
			resp, err := d.graph.HasEdges(testCtx(t), &pb.HasEdgesRequest{SrcIds: []uint64{u}, Type: "like", DstIds: dsts, Consistency: c})
			return format(resp, err, func() { resp.Token = "" })
		}
	case 1:
		return func(d *daemon, c *pb.Consistency) (string, error) {
			resp, err := d.graph.CountEdgesBatch(testCtx(t), &pb.CountEdgesBatchRequest{
				Vertices:    []*pb.Vertex{note(n), note(s.base + (n-s.base)%workloadNotes + 1)},
				Lists:       []*pb.ListKind{{Type: "like", Direction: pb.Direction_IN}, {Type: "favorite", Direction: pb.Direction_IN}},
				Consistency: c,
			})
			return format(resp, err, func() { resp.Token = "" })
		}
	case 2:
		w := &pb.Window{}
		if r.Intn(2) == 0 {
			since := int64(r.Intn(200))
			until := since + int64(r.Intn(100))
			w = &pb.Window{Since: &since, Until: &until}
		}
		return func(d *daemon, c *pb.Consistency) (string, error) {
			resp, err := d.graph.CountEdges(testCtx(t), &pb.CountEdgesRequest{Vertex: user(u), Type: "like", Window: w, Consistency: c})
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
			resp, err := d.counters.Get(testCtx(t), &pb.GetCounterRequest{Counter: &pb.CounterRef{Vertex: note(n)}, Consistency: c})
			return format(resp, err, func() { resp.Token = "" })
		}
	}
}

// formatPages reads a list page by page.
func (d *daemon) formatPages(u uint64, order pb.Order, size int32, skip uint64, c *pb.Consistency) (string, error) {
	var out strings.Builder
	req := &pb.ListEdgesRequest{Vertex: user(u), Type: "like", Order: order, PageSize: size, Skip: skip, Consistency: c}
	for {
		resp, err := d.graph.ListEdges(testCtx(d.t), req)
		if err != nil {
			return "", err
		}
		for _, e := range resp.GetEdges() {
			fmt.Fprintf(&out, "%d@%d%v ", e.GetDst().GetId(), e.GetTime(), e.GetProperties())
		}
		fmt.Fprint(&out, "| ")
		if req.PageToken = resp.GetNextPageToken(); req.PageToken == "" {
			return out.String(), nil
		}
		req.Skip = 0
	}
}

// randomWrite changes something.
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
			return d.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: e})
		}
	case 5, 6:
		call = func(ctx context.Context) (interface{ GetToken() string }, error) {
			return d.graph.DeleteEdge(ctx, &pb.DeleteEdgeRequest{Src: e.Src, Type: e.Type, Dst: e.Dst})
		}
	case 7:
		set := &pb.SetCounterRequest{Counter: counter, Value: int64(r.Intn(100))}
		if r.Intn(2) == 0 {
			set.ExpireAt = time.Now().Add(time.Duration(10+r.Intn(2000)) * time.Millisecond).UnixMicro()
		}
		call = func(ctx context.Context) (interface{ GetToken() string }, error) { return d.counters.Set(ctx, set) }
	case 8:
		call = func(ctx context.Context) (interface{ GetToken() string }, error) {
			return d.counters.Delete(ctx, &pb.DeleteCounterRequest{Counter: counter})
		}
	default:
		incr := &pb.IncrByRequest{Increment: &pb.Increment{Counter: counter, Delta: int64(r.Intn(7) - 3)}, RequestId: fmt.Sprint("random ", r.Int63())}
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

// compareWithStorage asks a question by the cache and of the storage, and wants one answer. What has an
// expiry may go between the two, so a difference is looked at once more.
func compareWithStorage(t *testing.T, d *daemon, q readQuery, token string) {
	t.Helper()
	cached := &pb.Consistency{Token: token}
	for try := 0; ; try++ {
		got, err := q(d, cached)
		if err != nil {
			t.Fatal(err)
		}
		want, err := q(d, &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE})
		if err != nil {
			t.Fatal(err)
		}
		if got == want {
			return
		}
		if try == 3 || !strings.Contains(got+want, "expire_at") {
			t.Fatalf("with the cache:\n%s\nof the storage:\n%s", got, want)
		}
	}
}

// With a Redis every read under the tokens of all writes is what the storage says.
func TestCachedReadsMatchStorage(t *testing.T) {
	server := startRedis(t)
	d := startDaemon(t, t.TempDir(), "--redis", server.addr)
	r := rand.New(rand.NewSource(4))
	s := clientSession{t: t}
	for range 1500 {
		if r.Intn(4) == 0 {
			d.randomWrite(r, &s)
		}
		compareWithStorage(t, d, s.randomQuery(r), s.token())
	}
	waitFor(t, "Redis has 1,000 hits", func() bool {
		compareWithStorage(t, d, s.randomQuery(r), s.token())
		return server.stat("keyspace_hits") >= 1000
	})
	d.signal(syscall.SIGTERM)
	d.wantExit(exitOK)
}

// runWorkloadFor makes random writes and reads until the time is up, each by one of the daemons. A call
// that fails, or an answer that is not the storage's, fails the test.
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

// No call fails and no answer is wrong while Redis hangs, dies, comes back empty or was never
// there.
func TestRedisOutageFailsNoRequests(t *testing.T) {
	server := startRedis(t)
	server.kill()
	d := startDaemon(t, t.TempDir(), "--redis", server.addr)
	r, s := rand.New(rand.NewSource(9)), &clientSession{t: t}
	runBriefly := func() { runWorkloadFor(t, []*daemon{d}, r, s, 1500*time.Millisecond) }
	runBriefly()
	for range 2 {
		server.start()
		runBriefly()
		server.pause()
		runBriefly()
		server.resume()
		runBriefly()
		server.kill()
		runBriefly()
	}
	server.start()
	waitFor(t, "Redis is used again", func() bool {
		runWorkloadFor(t, []*daemon{d}, r, s, 200*time.Millisecond)
		// The feeder's looks count as hits of Redis too, before any entry answers.
		return server.stat("keyspace_hits") > 100 && !strings.Contains(d.get("/metrics"), "\nliana_cache_hits_total{tier=\"redis\"} 0\n")
	})
	metrics := d.get("/metrics")
	for _, m := range []string{`liana_cache_hits_total{tier="redis"} `, `liana_cache_misses_total{reason="unavailable",tier="redis"} `, `liana_cache_lag_seconds{tier="feeder"} `} {
		if !strings.Contains(metrics, "\n"+m) || strings.Contains(metrics, "\n"+m+"0\n") {
			t.Errorf("metrics: %s", m)
		}
	}
	server.pause()
	waitFor(t, "the state of the cluster tells of it", func() bool {
		runWorkloadFor(t, []*daemon{d}, r, s, 200*time.Millisecond)
		all := strings.Join(d.overview(t).GetWarnings(), "\n")
		return strings.Contains(all, "cannot read from 1 Redis server") && strings.Contains(all, "cannot write changes to 1 Redis server")
	})
	d.readUntil("WarmCache finds hot keys", func() bool {
		warm, err := d.cache.WarmCache(testCtx(t), &pb.WarmCacheRequest{})
		if err != nil || warm.GetWarm() > 0 {
			t.Fatalf("WarmCache without Redis: got %v, %v; want no warmed keys", warm, err)
		}
		return warm.GetHot() > 0
	})
	if _, err := d.cache.DropCached(testCtx(t), &pb.DropCachedRequest{Vertex: note(1)}); reason(err) != "CACHE_UNAVAILABLE" {
		t.Errorf("dropped without Redis: %v", err)
	}
	if ready := d.get("/readyz"); !strings.Contains(ready, `"ready":true`) {
		t.Errorf("not ready without Redis: %s", ready)
	}
	d.signal(syscall.SIGTERM)
	d.wantExit(exitOK)
}

// get is what the HTTP port answers.
func (d *daemon) get(path string) string {
	d.t.Helper()
	resp, err := http.Get("http://" + d.info["http"] + path)
	if err != nil {
		d.t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		d.t.Fatal(err)
	}
	http.DefaultClient.CloseIdleConnections()
	return string(b)
}

func waitFor(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(2 * time.Minute); !ok(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("never: %s", what)
		}
	}
}

// What is written by one node is read by the others under the token of the write, through
// the Redis that they share, also while leaders move.
func TestThreeNodesShareACache(t *testing.T) {
	server := startRedis(t)
	tc := startThreeNodes(t, "--redis", server.addr)
	gateway := tc.addNode("--join", tc.nodes[0].peer, "--roles", "gateway")
	ds := []*daemon{tc.node(0), tc.node(1), tc.node(2), gateway.daemon()}
	r, s := rand.New(rand.NewSource(5)), &clientSession{t: t}
	runWorkloadSteps(t, ds, r, s, 400)
	waitFor(t, "Redis has 500 hits", func() bool {
		runWorkloadSteps(t, ds, r, s, 10)
		return server.stat("keyspace_hits") >= 500
	})
	checkCacheAdmin(t, server, gateway.daemon())
	for _, stat := range []string{
		"reader hits_total", "redis hits_total", "redis fills_total", "feeder pushes_total", "audit audit_matches_total",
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
	// The feeders of new leaders go on where those of the old ones were.
	at := tc.busiestLeader()
	tc.nodes[at].markDown().signal(syscall.SIGTERM)
	ds = slices.DeleteFunc(ds, func(d *daemon) bool { return d == tc.node(at) })
	edge := like(1, 1)
	waitFor(t, "writes are taken again", func() bool {
		resp, err := ds[0].graph.AddEdge(testCtx(t), &pb.AddEdgeRequest{Edge: edge})
		if err == nil { // without its token, answers may be from before it
			s.observe(ds[0], resp.GetToken(), edge.GetDst())
		}
		return err == nil
	})
	hits := ds[0].cacheMetric("redis", "hits_total", "")
	runWorkloadSteps(t, ds, r, s, 200)
	waitFor(t, "Redis serves reads after the failover", func() bool {
		runWorkloadSteps(t, ds, r, s, 10)
		return ds[0].cacheMetric("redis", "hits_total", "") > hits
	})
}

// readUntil sends batch reads of all notes until a condition holds. Hot key counts are sampled and
// halve every second, so a key stays hot only while it is being read.
func (d *daemon) readUntil(what string, condition func() bool) {
	d.t.Helper()
	req := &pb.CountEdgesBatchRequest{Lists: []*pb.ListKind{{Type: "like", Direction: pb.Direction_IN}}}
	for id := range uint64(workloadNotes) {
		req.Vertices = append(req.Vertices, note(id+1))
	}
	waitFor(d.t, what, func() bool {
		for range 8 {
			if _, err := d.graph.CountEdgesBatch(testCtx(d.t), req); err != nil {
				d.t.Fatal(err)
			}
		}
		return condition()
	})
}

// checkCacheAdmin lists the hot keys, warms an emptied Redis and invalidates a vertex.
func checkCacheAdmin(t *testing.T, server *redisServer, d *daemon) {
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
	c := server.client()
	defer c.Close()
	if err := c.FlushDB(testCtx(t)).Err(); err != nil {
		t.Fatal(err)
	}
	d.readUntil("WarmCache fills Redis", func() bool {
		warm, err := d.cache.WarmCache(testCtx(t), &pb.WarmCacheRequest{Top: 20})
		if err != nil || warm.GetWarm() > warm.GetHot() {
			t.Fatalf("warm: %v, %v", warm, err)
		}
		n, err := c.DBSize(testCtx(t)).Result()
		return err == nil && warm.GetWarm() > 0 && n > 4096 // each slot's p, and entries
	})
	waitFor(t, "a note is dropped", func() bool {
		_, err := d.cache.DropCached(testCtx(t), &pb.DropCachedRequest{Vertex: note(1)})
		if err != nil && reason(err) != "CACHE_UNAVAILABLE" { // as on a busy machine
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

// Without a token an answer is never older than the bound: what was acknowledged a second
// before the question is in it, whichever node is asked.
func TestCachedReadsHonorStalenessBound(t *testing.T) {
	server := startRedis(t)
	tc := startThreeNodes(t, "--redis", server.addr)
	gateway := tc.addNode("--join", tc.nodes[0].peer, "--roles", "gateway").daemon()
	type step struct {
		at    time.Time
		likes uint64
	}
	steps := []step{{time.Now(), 0}} // at least so many likes from then on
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
			resp, err := gateway.graph.CountEdges(testCtx(t), &pb.CountEdgesRequest{Vertex: note(1), Type: "like", Direction: pb.Direction_IN})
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
				t.Fatalf("%d likes, %d were acknowledged more than a second before", got.likes, lowerBound)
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
