package e2e

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/kv/kvtest/polltest"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

const (
	benchDeadline = 10 * time.Second // of each call
	benchCallers  = 64               // that measure the throughput
	benchRounds   = 3                // with a reachable and an unreachable standby
)

var benchPoll = polltest.Poller{Interval: 250 * time.Millisecond, Timeout: 30 * time.Minute}

// BenchmarkRegions measures a cluster with four shards and three nodes in each of two regions, which have a round
// trip of 100 ms between them. It loads LIANA_LIKES likes, and then writes LIANA_RATE likes per second. Each steady
// measurement lasts LIANA_SECONDS. Use -benchtime 1x, and -v to see each figure as soon as it is known.
func BenchmarkRegions(b *testing.B) {
	r := newRegionBench(b)
	east, west := r.start(3, "--replication", "3")
	r.awaitCopies(east, west)
	r.load(east)
	r.setLinks(linkFault{delay: regionDelay})
	r.awaitCopies(east, west)

	r.measureReads(east, west, "after-load-")
	r.measureWrites(east, west)
	r.awaitCopies(east, west)
	r.measureReads(east, west, "")
	r.measureSwitch(east, west)
	r.measurePromotion(west, east)
}

func newRegionBench(b *testing.B) *regionBench {
	b.ReportMetric(0, "ns/op")
	return &regionBench{
		b:      b,
		cli:    testenv.Binary(b, "liana"),
		likes:  benchSetting(b, "LIANA_LIKES", 10_000_000, 1000),
		rate:   benchSetting(b, "LIANA_RATE", 1000, 1),
		period: time.Duration(benchSetting(b, "LIANA_SECONDS", 10, 1)) * time.Second,
	}
}

func benchSetting(b *testing.B, name string, preset, least int) int {
	n, err := strconv.Atoi(cmp.Or(os.Getenv(name), strconv.Itoa(preset)))
	if err != nil || n < least {
		b.Fatalf("%s: want a number of at least %d", name, least)
	}
	return n
}

// regionBench is one run of BenchmarkRegions.
type regionBench struct {
	b      *testing.B
	cli    string
	likes  int
	rate   int
	period time.Duration

	nodeFlags []string // of every node
	nodes     int      // in each region
	proxy     *faultProxy
	written   atomic.Uint64 // the number of new likes that have been sent
}

// benchRegion is the nodes of a region, and an application that knows only those.
type benchRegion struct {
	name    string
	nodes   []*testenv.Lianad
	addrs   []string
	graph   pb.GraphClient
	cluster pb.ClusterClient
}

// start starts the given number of nodes in each region. flags are those of the node that creates the cluster.
func (r *regionBench) start(nodes int, flags ...string) (east, west *benchRegion) {
	var err error
	if r.proxy, err = newFaultProxy(); err != nil {
		r.b.Fatal(err)
	}
	r.b.Cleanup(r.proxy.close)

	r.b.Setenv(daemonEnv, "1")
	r.b.Setenv(proxyAddrEnv, r.proxy.listener.Addr().String())

	east = &benchRegion{name: "east"}
	west = &benchRegion{name: "west"}
	flags = append(flags, "--shards", "4", "--await-init")
	for _, region := range []*benchRegion{east, west} {
		for i := range nodes {
			name := fmt.Sprint(region.name, i)
			r.b.Setenv(proxyNameEnv, name)
			n := testenv.NewLianad(r.b, os.Args[0], filepath.Join(r.b.TempDir(), "data"))
			n.Start(r.b, slices.Concat(flags, r.nodeFlags, []string{"--region", region.name})...)
			if len(east.nodes) == 0 {
				r.initCluster(n.WaitListening(r.b).Fields["grpc"])
			}

			addrs := n.WaitJoined(r.b).Fields
			r.proxy.register(name, addrs["peer"])
			region.nodes = append(region.nodes, n)
			region.addrs = append(region.addrs, addrs["grpc"])
			flags = []string{"--join", addrs["peer"]}
		}
		region.nodes[0].WaitReady(r.b)

		conn, err := client.Dial(client.Config{Addrs: region.addrs})
		if err != nil {
			r.b.Fatal(err)
		}
		r.b.Cleanup(func() { conn.Close() })
		region.graph = pb.NewGraphClient(conn)
		region.cluster = pb.NewClusterClient(conn)
	}

	r.nodes = nodes
	return east, west
}

func (r *regionBench) initCluster(addr string) {
	conn, err := client.Dial(client.Config{Addrs: []string{addr}})
	if err != nil {
		r.b.Fatal(err)
	}
	defer conn.Close()

	if _, err := pb.NewClusterClient(conn).InitCluster(r.b.Context(), &pb.InitClusterRequest{}); err != nil {
		r.b.Fatal(err)
	}
}

func (r *regionBench) setLinks(f linkFault) {
	for i := range r.nodes {
		for j := range r.nodes {
			r.setLink(i, j, f)
		}
	}
}

// setLink sets both directions between one node of each region.
func (r *regionBench) setLink(east, west int, f linkFault) {
	r.proxy.set(fmt.Sprint("east", east), fmt.Sprint("west", west), f)
	r.proxy.set(fmt.Sprint("west", west), fmt.Sprint("east", east), f)
}

// await waits until the cluster's status, as a region reports it, meets a condition.
func (r *regionBench) await(region *benchRegion, what string, ok func(*pb.GetClusterResponse) bool) {
	benchPoll.Until(r.b, what, func() bool {
		status, err := region.cluster.GetCluster(r.b.Context(), new(pb.GetClusterRequest))
		return err == nil && ok(status)
	})
}

// awaitCopies waits until the primary has all voters, and the standby has as many current copies.
func (r *regionBench) awaitCopies(primary, standby *benchRegion) {
	isBehind := func(replica *pb.ClusterReplica) bool { return replica.GetCatchingUp() || replica.GetLag() > 100 }
	r.await(primary, "the standby has caught up", func(a *pb.GetClusterResponse) bool {
		voters := len(a.GetShards()[0].GetReplicas())
		return clustertest.IsStable(a) && !slices.ContainsFunc(a.GetShards(), func(s *pb.ClusterShard) bool {
			return len(slices.DeleteFunc(replicasIn(a, s.GetReadReplicas(), standby.name), isBehind)) < voters
		})
	})
}

// run runs the liana command against a region.
func (r *regionBench) run(region *benchRegion, args string) {
	cmd := exec.CommandContext(r.b.Context(), r.cli, append(strings.Fields(args), "--addr", region.addrs[0])...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		r.b.Fatalf("liana %s: %v: %s", args, err, out)
	}
	r.b.Logf("liana %s:\n%s", args, out)
}

func (r *regionBench) report(value float64, unit string) {
	r.b.Logf("%.4g %s", value, unit)
	r.b.ReportMetric(value, unit)
}

func (r *regionBench) users() uint64 { return uint64(r.likes / 20) }
func (r *regionBench) notes() uint64 { return uint64(r.likes / 10) }

// load fills the cluster. A user has 20 likes on average, and a few notes have most of them.
func (r *regionBench) load(primary *benchRegion) {
	file, err := os.Create(filepath.Join(r.b.TempDir(), "likes.csv"))
	if err != nil {
		r.b.Fatal(err)
	}

	rng := rand.New(rand.NewPCG(1, 1))
	notes := rand.NewZipf(rng, 1.01, 100, r.notes()-1)
	w := bufio.NewWriter(file)
	for i := range r.likes {
		fmt.Fprintf(w, "%d,%d,%d\n", rng.Uint64N(r.users()), notes.Uint64(), 1_700_000_000_000+i)
	}
	if err := errors.Join(w.Flush(), file.Close()); err != nil {
		r.b.Fatal(err)
	}

	start := time.Now()
	r.run(primary, "import edges --mode bulk --yes --edge-type like --from user --to note --columns src,dst,time_ms "+
		file.Name())
	r.report(time.Since(start).Seconds(), "load-s")
}

// newLike returns the nth like after the load. Each is a different edge, from an existing user to a new note.
func (r *regionBench) newLike(n uint64) (user, note uint64) {
	const recentNotes = 1000
	return n % r.users(), r.notes() + n/r.users()*recentNotes + n%recentNotes
}

// benchCall is the result of one call.
type benchCall struct {
	like       uint64 // the argument of newLike, if the call is a write
	start, end time.Time
	err        error
}

// liker returns a function that writes a new like. It uses the given regions in turn.
func (r *regionBench) liker(regions ...*benchRegion) func(context.Context) benchCall {
	return func(ctx context.Context) benchCall {
		n := r.written.Add(1)
		_, err := regions[n%uint64(len(regions))].graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: like(r.newLike(n))})
		return benchCall{like: n, err: err}
	}
}

// startCalls makes calls at a fixed rate, however long they take. The result stops it, and returns all calls.
func (r *regionBench) startCalls(rate int, call func(context.Context) benchCall) (stop func() []benchCall) {
	var mu sync.Mutex
	var calls []benchCall
	var running sync.WaitGroup
	sending, stopSending := context.WithCancel(r.b.Context())

	running.Go(func() {
		for due := time.Now(); sending.Err() == nil; due = due.Add(time.Second / time.Duration(rate)) {
			time.Sleep(time.Until(due))
			start := due
			running.Go(func() {
				ctx, cancel := context.WithDeadline(r.b.Context(), start.Add(benchDeadline))
				defer cancel()
				c := call(ctx)
				c.start = start
				c.end = time.Now()

				mu.Lock()
				defer mu.Unlock()
				calls = append(calls, c)
			})
		}
	})

	return func() []benchCall {
		stopSending()
		running.Wait()
		return calls
	}
}

// steadyCalls makes calls for one period. All must succeed.
func (r *regionBench) steadyCalls(rate int, call func(context.Context) benchCall) []benchCall {
	stop := r.startCalls(rate, call)
	time.Sleep(r.period)
	calls := stop()

	if failed := failedCalls(calls); len(failed) > 0 {
		r.b.Errorf("%d of %d calls failed, the first with %v", len(failed), len(calls), failed[0].err)
	}
	return calls
}

func failedCalls(calls []benchCall) []benchCall {
	return slices.DeleteFunc(slices.Clone(calls), func(c benchCall) bool { return c.err == nil })
}

func successfulCalls(calls []benchCall) []benchCall {
	return slices.DeleteFunc(slices.Clone(calls), func(c benchCall) bool { return c.err != nil })
}

func earliestEnd(calls []benchCall) time.Time {
	return slices.MinFunc(calls, func(a, b benchCall) int { return a.end.Compare(b.end) }).end
}

// latencyMillis returns a quantile of the calls' latencies.
func latencyMillis(calls []benchCall, quantile float64) float64 {
	var millis []float64
	for _, c := range calls {
		millis = append(millis, 1000*c.end.Sub(c.start).Seconds())
	}
	slices.Sort(millis)
	return millis[int(quantile*float64(len(millis)-1))]
}

// lostLikes returns the successful calls whose likes do not exist.
func (r *regionBench) lostLikes(primary *benchRegion, calls []benchCall) (lost []benchCall) {
	for batch := range slices.Chunk(successfulCalls(calls), 1000) {
		req := &pb.HasEdgesRequest{Type: "like", Consistency: &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE}}
		for _, c := range batch {
			user, note := r.newLike(c.like)
			req.PackedSrcIds = append(req.PackedSrcIds, user)
			req.PackedDstIds = append(req.PackedDstIds, note)
		}

		resp, err := primary.graph.HasEdges(r.b.Context(), req)
		if err != nil {
			r.b.Fatal(err)
		}
		for i, c := range batch {
			if !resp.GetExists()[i] {
				lost = append(lost, c)
			}
		}
	}
	return lost
}

// receivedReads returns the number of reads that the nodes of a region have received from other nodes.
func (r *regionBench) receivedReads(region *benchRegion) (total float64) {
	for _, n := range region.nodes {
		resp, err := newHTTPClient().Get("http://" + n.WaitJoined(r.b).Fields["http"] + "/metrics")
		if err != nil {
			r.b.Fatal(err)
		}
		metrics, readErr := io.ReadAll(resp.Body)
		resp.Body.Close()

		var reads float64
		_, value, _ := strings.Cut(string(metrics), "\nliana_peer_calls_total{kind=\"read\"} ")
		_, scanErr := fmt.Sscan(value, &reads)
		if err := cmp.Or(readErr, scanErr); err != nil {
			r.b.Fatalf("liana_peer_calls_total: %v", err)
		}
		total += reads
	}
	return total
}

// measureReads reads feed pages of 20 notes in the standby, while other users write in the primary. prefix
// distinguishes the results right after the load, when compactions take much of the CPU.
func (r *regionBench) measureReads(primary, standby *benchRegion, prefix string) {
	defer r.startCalls(r.rate, r.liker(primary))()

	before := r.receivedReads(primary)
	pages := r.steadyCalls(200, func(ctx context.Context) benchCall {
		notes := &pb.VertexBatch{Types: []string{"note"}}
		for range 20 {
			notes.PackedIds = append(notes.PackedIds, rand.Uint64N(r.notes()))
		}
		_, err := standby.graph.GetVertices(ctx, &pb.GetVerticesRequest{
			Vertices:    notes,
			Counts:      []*pb.ListKind{{Type: "like", Direction: pb.Direction_IN}},
			Viewer:      user(rand.Uint64N(r.users())),
			ViewerEdges: []string{"like"},
		})
		return benchCall{err: err}
	})

	r.report((r.receivedReads(primary)-before)/float64(len(pages)), prefix+"far-reads/page")
	r.report(latencyMillis(pages, 0.99), prefix+"page-p99-ms")
}

// measureWrites alternates between a reachable standby and one whose packets are dropped.
func (r *regionBench) measureWrites(primary, standby *benchRegion) {
	figures := map[string][]float64{}
	for range benchRounds {
		for _, state := range []string{"reachable", "unreachable"} {
			r.setLinks(linkFault{delay: regionDelay, blocked: state == "unreachable"})
			p99 := latencyMillis(r.steadyCalls(r.rate, r.liker(primary)), 0.99)
			throughput := r.throughput(primary)
			r.b.Logf("%s standby: a p99 of %.1f ms, and at most %.0f likes per second", state, p99, throughput)

			figures[state+"-p99-ms"] = append(figures[state+"-p99-ms"], p99)
			figures[state+"-likes/s"] = append(figures[state+"-likes/s"], throughput)

			r.setLinks(linkFault{delay: regionDelay})
			r.awaitCopies(primary, standby)
		}
	}

	for _, unit := range slices.Sorted(maps.Keys(figures)) {
		values := slices.Sorted(slices.Values(figures[unit]))
		r.b.Logf("%s: a median of %.1f (%.1f to %.1f)", unit, values[benchRounds/2], values[0], values[benchRounds-1])
		r.b.ReportMetric(values[benchRounds/2], unit)
	}
}

// throughput returns how many likes per second benchCallers can write.
func (r *regionBench) throughput(primary *benchRegion) float64 {
	write := r.liker(primary)
	before := r.written.Load()
	start := time.Now()

	var callers sync.WaitGroup
	for range benchCallers {
		callers.Go(func() {
			for time.Since(start) < r.period/2 {
				if err := write(r.b.Context()).err; err != nil {
					r.b.Error(err)
					return
				}
			}
		})
	}
	callers.Wait()

	return float64(r.written.Load()-before) / time.Since(start).Seconds()
}

// measureSwitch makes the standby the primary, while each region's application writes half of the likes.
func (r *regionBench) measureSwitch(primary, standby *benchRegion) {
	stop := r.startCalls(r.rate, r.liker(primary, standby))
	time.Sleep(r.period / 2)

	start := time.Now()
	r.run(standby, "cluster switch "+standby.name)
	r.report(time.Since(start).Seconds(), "switch-s")

	time.Sleep(r.period / 2) // The leaders may still move within the region.
	calls := stop()
	failed := failedCalls(calls)
	if len(failed) > 0 {
		r.b.Logf("the first write that failed: %v", failed[0].err)
	}
	r.report(float64(len(failed)), "switch-failed")
	r.report(float64(len(r.lostLikes(standby, calls))), "switch-lost")
	r.report(latencyMillis(calls, 1), "switch-max-ms")

	r.awaitCopies(standby, primary)
}

// destroy destroys a region and the packets that it has sent.
func (r *regionBench) destroy(region *benchRegion) {
	r.setLinks(linkFault{delay: regionDelay, blocked: true})
	for _, n := range region.nodes {
		_ = n.Cmd.Process.Kill() // Kill of testenv.Process would let the other nodes run until this one has exited.
	}
}

// measurePromotion destroys the primary, and promotes the standby.
func (r *regionBench) measurePromotion(primary, standby *benchRegion) {
	stop := r.startCalls(r.rate, r.liker(primary))
	time.Sleep(r.period)

	r.destroy(primary)
	loss := time.Now()
	before := stop()

	stop = r.startCalls(r.rate, r.liker(standby))
	start := time.Now()
	r.run(standby, "cluster promote --yes")
	r.report(time.Since(start).Seconds(), "promote-command-s")

	r.await(standby, "all shards have three voters", clustertest.IsStable)
	r.report(time.Since(start).Seconds(), "three-voters-s")

	time.Sleep(r.period / 2)
	after := successfulCalls(stop())
	if len(after) == 0 {
		r.b.Fatal("no write has succeeded since the promotion")
	}
	r.report(earliestEnd(after).Sub(start).Seconds(), "first-write-s")

	var age time.Duration
	lost := r.lostLikes(standby, before)
	if len(lost) > 0 {
		age = loss.Sub(earliestEnd(lost))
	}
	r.report(float64(len(lost)), "promote-lost")
	r.report(age.Seconds(), "oldest-lost-s")
}
