package e2e

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"math/rand"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/lianadb/liana/kv/kvtest/testscale"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/redistest"
)

const ratingsSchema = `
vertices: [{name: user}, {name: movie}]
edges:
- {name: rated, from: user, to: movie, inverse: rated_by, labels: one, conflicts: {by_time: 7d}}
rankings:
- {name: top, count: rated_by}
- {name: hot, count: rated_by, window: 24h}
`

// TestRatingHistogramsAndRankings imports the MovieTweetings data set, or similar generated data, into three
// nodes with a Redis cache, and adds re-ratings, deletes and ties. Every movie's histogram and two rankings
// must equal an independent computation, whatever the order of the events and whatever happens to the cluster.
func TestRatingHistogramsAndRankings(t *testing.T) {
	testenv.Integration(t)
	rng := rand.New(rand.NewSource(seedOf(t, 1)))
	imported := shiftIntoLastWeek(loadRatings(t, rng))
	generated := generateRatingEvents(rng, imported)
	events := slices.Concat(imported, generated)
	r := &ratingsRun{
		t: t, cli: buildProgram(t, "liana"), want: finalRatings(events),
		cluster: startThreeNodes(t,
			"--redis", redistest.Start(t).Addr, "--schema", testenv.WriteFile(t, "schema.yaml", ratingsSchema)),
	}

	var file strings.Builder
	for _, e := range imported {
		fmt.Fprintf(&file, "%d::%07d::%d::%d\n", e.user, e.movie, e.stars, e.time)
	}
	r.run("import", "edges", testenv.WriteFile(t, "ratings.dat", file.String()), "--edge-type", "rated",
		"--from", "user", "--to", "movie", "--columns", "src,dst,label,time_s", "--delimiter", "::")
	r.send(generated)
	r.verify("the import")

	// Start from an empty cluster again. Otherwise every event would simply lose against the final state.
	r.cluster.loseAllData(4)
	r.cluster.nodes[0].Init(t)
	r.cluster.waitForStable()
	if got := r.count(imported[0].movie); got != 0 {
		t.Fatalf("a movie has %d ratings in a new cluster", got)
	}
	twice := shuffledCopy(rng, slices.Concat(events, events))
	r.send(twice[:len(twice)/2])
	victim := r.cluster.busiestLeader()
	r.cluster.nodes[victim].kill()
	r.send(twice[len(twice)/2:])
	r.verify("shuffled and repeated events, with one node killed")

	r.cluster.restart(victim)
	r.cluster.waitForStable()
	r.split()
	r.verify("a restart and a split")

	// The restore must undo the newer events, and bring back the deletes that defeat the older ones.
	full := t.TempDir()
	r.run("backup", "create", full)
	var newer []ratingEvent
	for _, e := range imported[:2000] {
		newer = append(newer, ratingEvent{e.ratingKey, time.Now().Unix(), drawFrom(rng, 1, ratingDeleted)})
	}
	r.send(newer)
	r.cluster.loseAllData(3)
	r.run("restore", full)
	r.cluster.waitForStable()
	r.send(slices.DeleteFunc(events, func(e ratingEvent) bool {
		_, exists := r.want[e.movie][e.user]
		return exists || e.stars == ratingDeleted
	}))
	r.verify("a restore")

	r.cluster.waitForStable()
	if out := r.run("check", "--cluster"); !strings.Contains(out, "clean") {
		t.Errorf("check printed %s, want a clean result", out)
	}
}

type ratingKey struct{ user, movie uint64 }

// ratingEvent sets or deletes a rating.
type ratingEvent struct {
	ratingKey
	time  int64 // Unix seconds
	stars int   // 0 to maxStars, or ratingDeleted
}

const (
	maxStars      = 10
	ratingDeleted = maxStars + 1
)

// loadRatings reads the start of the file that LIANA_RATINGS names. Without one, it generates ratings.
func loadRatings(t *testing.T, rng *rand.Rand) (events []ratingEvent) {
	limit := testscale.RaiseForLong(testscale.LowerForShort(25_000, 5000), 100_000)
	path := os.Getenv("LIANA_RATINGS")
	if path == "" {
		t.Log("LIANA_RATINGS names no file; using generated data")
		movies := rand.NewZipf(rng, 1.2, 8, 5000)
		for i := range uint64(limit) {
			key := ratingKey{i / 6, movies.Uint64()}
			events = append(events, ratingEvent{key, rng.Int63n(1e7), rng.Intn(maxStars + 1)})
		}
		return events
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		var e ratingEvent
		if _, err := fmt.Sscanf(line, "%d::%d::%d::%d", &e.user, &e.movie, &e.stars, &e.time); err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		events = append(events, e)
	}
	return events[:min(len(events), limit)]
}

// shiftIntoLastWeek maps the times linearly to six days that end an hour ago.
func shiftIntoLastWeek(events []ratingEvent) []ratingEvent {
	const span = 6 * 24 * 3600
	first, last, end := int64(math.MaxInt64), int64(0), time.Now().Add(-time.Hour).Unix()
	for _, e := range events {
		first, last = min(first, e.time), max(last, e.time)
	}
	for i, e := range events {
		events[i].time = end - (last-e.time)*span/(last-first)
	}
	return events
}

// generateRatingEvents returns re-ratings and deletes of some ratings, ordered by time. Each is older than the
// rating, tied with it, or newer.
func generateRatingEvents(rng *rand.Rand, ratings []ratingEvent) (events []ratingEvent) {
	end := time.Now().Unix()
	for range len(ratings) / 20 {
		e := drawFrom(rng, ratings...)
		for range 1 + rng.Intn(3) {
			e.time += drawFrom(rng, 0, -rng.Int63n(3600), rng.Int63n(end-e.time))
			e.stars = drawFrom(rng, rng.Intn(maxStars+1), rng.Intn(maxStars+1), ratingDeleted)
			events = append(events, e)
		}
	}
	slices.SortStableFunc(events, func(a, b ratingEvent) int { return cmp.Compare(a.time, b.time) })
	return events
}

// ratingsByMovie maps a movie and a user to the event that decides their rating. Deleted ratings are absent.
type ratingsByMovie map[uint64]map[uint64]ratingEvent

// finalRatings lets the newest event win. At equal times a delete wins, and otherwise the greater label.
func finalRatings(events []ratingEvent) ratingsByMovie {
	movies := ratingsByMovie{}
	for _, e := range events {
		if movies[e.movie] == nil {
			movies[e.movie] = map[uint64]ratingEvent{}
		}
		if old := movies[e.movie][e.user]; cmp.Or(cmp.Compare(e.time, old.time), cmp.Compare(e.stars, old.stars)) > 0 {
			movies[e.movie][e.user] = e
		}
	}
	for _, ratings := range movies {
		maps.DeleteFunc(ratings, func(_ uint64, e ratingEvent) bool { return e.stars == ratingDeleted })
	}
	return movies
}

// top returns the 100 movies with the most ratings since a time in Unix microseconds, as "ID=count".
func (m ratingsByMovie) top(since int64) (entries []string) {
	counts := map[uint64]int{}
	for movie, ratings := range m {
		for _, e := range ratings {
			if e.time*microsPerSecond >= since {
				counts[movie]++
			}
		}
	}
	movies := slices.SortedFunc(maps.Keys(counts),
		func(a, b uint64) int { return cmp.Or(cmp.Compare(counts[b], counts[a]), cmp.Compare(a, b)) })
	for _, movie := range movies[:100] {
		entries = append(entries, fmt.Sprintf("%d=%d", movie, counts[movie]))
	}
	return entries
}

// ratingsRun holds the state of TestRatingHistogramsAndRankings.
type ratingsRun struct {
	t       *testing.T
	cli     string
	cluster *testCluster
	want    ratingsByMovie
}

func (r *ratingsRun) runningNodes() (nodes []*daemon) {
	for _, n := range r.cluster.nodes {
		if n.up {
			nodes = append(nodes, n.daemon())
		}
	}
	return nodes
}

// repeatWhile repeats a call for up to systemTimeout while again accepts its error.
func (r *ratingsRun) repeatWhile(again func(error) bool, call func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(r.t.Context(), systemTimeout)
	defer cancel()
	for start := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		if err := call(ctx); err == nil || !again(err) || time.Since(start) > systemTimeout-time.Second {
			return err
		}
	}
}

func (r *ratingsRun) must(what string, err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatalf("%s: %v", what, err)
	}
	r.t.Logf("%s finished %s", time.Now().Format(time.TimeOnly), what)
}

// run runs the liana command and returns its output.
func (r *ratingsRun) run(args ...string) string {
	r.t.Helper()
	cmd := exec.CommandContext(r.t.Context(), r.cli,
		append([]string{"--addr", r.runningNodes()[0].info["grpc"]}, args...)...)
	cmd.Dir = r.t.TempDir()
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%w: %s", err, out)
	}
	r.must("liana "+args[0], err)
	return string(out)
}

// send writes events in concurrent batches through all running nodes.
func (r *ratingsRun) send(events []ratingEvent) {
	r.t.Helper()
	var group errgroup.Group
	group.SetLimit(3)
	nodes := r.runningNodes()
	// With the race detector, applying a large batch can take so long that the shard replaces its leader.
	batchSize := testscale.LowerForShort(5000, 250)
	for i, batch := range slices.Collect(slices.Chunk(events, batchSize)) {
		req := &pb.MutateEdgesRequest{}
		for _, e := range batch {
			m := &pb.Mutation{
				Op: pb.MutationOp_DELETE, Type: "rated", SrcId: pb.FormatID(e.user), DstId: pb.FormatID(e.movie),
				Time: e.time * microsPerSecond,
			}
			if e.stars != ratingDeleted {
				m.Op, m.Labels = pb.MutationOp_ADD, []string{fmt.Sprint(e.stars)}
			}
			req.Mutations = append(req.Mutations, m)
		}
		group.Go(func() error {
			return r.repeatWhile(isTransient, func(ctx context.Context) error {
				_, err := batchResults(nodes[i%len(nodes)].graph.MutateEdges(ctx, req))
				return err
			})
		})
	}
	r.must(fmt.Sprint("sending ", len(events), " events"), group.Wait())
}

func (r *ratingsRun) count(movie uint64) uint64 {
	d := r.runningNodes()[0]
	resp, err := retryRead(d, d.graph.CountEdges, &pb.CountEdgesRequest{
		Vertex: vertexName{"movie", movie}.ref(), Type: "rated_by", Consistency: consistencyFor(""),
	})
	r.must("counting", err)
	return resp.GetCount()
}

// split splits the shard of slot 0.
func (r *ratingsRun) split() {
	d, before := r.runningNodes()[0], len(r.cluster.overview().GetShards())
	r.must("the split", r.repeatWhile(isTransient, func(ctx context.Context) error {
		cluster, err := d.cluster.GetCluster(ctx, &pb.GetClusterRequest{})
		for _, shard := range cluster.GetShards() {
			if !shard.GetCatalog() && shard.GetFirstSlot() == 0 && shard.GetLastSlot() >= 512 {
				_, err = receiveAll(d.cluster.SplitShard(ctx, &pb.SplitShardRequest{Shard: shard.GetId(), At: 512}))
			}
		}
		return transientIf("SPLIT_REJECTED", transientIf("CLUSTER_OPERATION_REJECTED", err))
	}))
	poll.Until(r.t, "a new shard", func() bool { return len(r.cluster.tryOverview().GetShards()) > before })
}

// verify waits until every running node returns the expected histograms and rankings. Both may be stale at first.
func (r *ratingsRun) verify(after string) {
	r.t.Helper()
	var group errgroup.Group
	for _, d := range r.runningNodes() {
		var checks []func(context.Context) error
		for movies := range slices.Chunk(slices.Sorted(maps.Keys(r.want)), 800) {
			checks = append(checks, func(ctx context.Context) error { return r.checkHistograms(ctx, d, movies) })
		}
		checks = append(checks,
			func(ctx context.Context) error { return r.checkRanking(ctx, d, "top", 0) },
			func(ctx context.Context) error { return r.checkRanking(ctx, d, "hot", 24*time.Hour) })
		group.Go(func() (err error) {
			for i := 0; i < len(checks) && err == nil; i++ {
				err = r.repeatWhile(func(error) bool { return true }, checks[i])
			}
			return err
		})
	}
	r.must("the comparison after "+after, group.Wait())
}

func (r *ratingsRun) checkHistograms(ctx context.Context, d *daemon, movies []uint64) error {
	list := &pb.ListKind{Type: "rated_by"}
	req := &pb.GetVerticesRequest{
		Counts: []*pb.ListKind{list}, TopLabels: []*pb.ListTop{{List: list, Limit: maxStars + 1}},
	}
	for _, movie := range movies {
		req.Vertices = req.Vertices.Append(vertexName{"movie", movie}.ref())
	}
	resp, err := d.graph.GetVertices(ctx, req)
	for i := 0; i < len(movies) && err == nil; i++ {
		got, want, labels := map[string]uint64{}, map[string]uint64{}, resp.TopLabels[0].At(i)
		for _, entry := range labels.GetTop() {
			got[entry.GetLabel()] += entry.GetCount()
		}
		for _, e := range r.want[movies[i]] {
			want[fmt.Sprint(e.stars)]++
		}
		n := resp.Counts[0].Values[i]
		if !maps.Equal(got, want) || labels.GetOther() != 0 || int(n) != len(r.want[movies[i]]) {
			err = fmt.Errorf("movie %d has %d ratings with the histogram {%v}, want %v", movies[i], n, labels, want)
		}
	}
	return err
}

func (r *ratingsRun) checkRanking(ctx context.Context, d *daemon, name string, window time.Duration) error {
	resp, err := d.graph.GetRanking(ctx, &pb.GetRankingRequest{Name: name, Limit: 100})
	if err != nil {
		return err
	}
	var got []string
	for _, entry := range resp.GetEntries() {
		got = append(got, fmt.Sprintf("%s=%d", entry.GetVertex().GetId(), entry.GetCount()))
	}
	if want := r.want.top(resp.GetSince()); !slices.Equal(got, want) {
		return fmt.Errorf("the ranking %s is %v, want %v", name, got, want)
	}
	return checkWindowStart(resp.GetSince(), window, time.Minute)
}

// checkWindowStart checks the start of a ranking's window, which advances in steps of at most 1/24 of its length.
func checkWindowStart(since int64, window, tolerance time.Duration) error {
	if window == 0 {
		return checkOneOf("the start of a ranking without a window", since, 0)
	}
	if age := time.Since(time.UnixMicro(since)); (age - window).Abs() > window/24+tolerance {
		return fmt.Errorf("a window of %v started %v ago", window, age)
	}
	return nil
}
