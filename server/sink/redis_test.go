package sink_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/graph/watch"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/server/sink"
	"github.com/lianadb/liana/server/sink/redissink"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// openGraph returns an in-memory store with two shards.
func openGraph(t *testing.T, keep graph.Retention) *store.Store {
	t.Helper()
	return storetest.NewNode(t, true, func(c *store.Config) { c.Shards, c.Retention = 2, keep }).Store
}

func streams(c *redis.Client) redissink.Destination {
	return redissink.Destination{Client: c, Prefix: "s"}
}

// startRedis returns a client for a new Redis server.
func startRedis(t *testing.T) *redis.Client {
	t.Helper()
	c := redistest.Start(t).NewClient()
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// write makes some random changes.
func write(t *testing.T, g *store.Store, rng *rand.Rand, calls int) {
	t.Helper()
	for range calls {
		ms := make([]graph.Mutation, 1+rng.Intn(20))
		for i := range ms {
			ms[i] = graph.Mutation{
				Op: graph.OpAdd + graph.Op(rng.Intn(2)), Type: 1, Src: uint64(1 + rng.Intn(30)),
				Dst: uint64(1 + rng.Intn(30)),
			}
		}
		if _, _, err := g.Mutate(t.Context(), ms, graph.WaitBoth); err != nil {
			t.Fatal(err)
		}
		var ins []graph.CounterEdit
		for range 1 + rng.Intn(5) {
			ins = append(ins, graph.CounterEdit{
				Counter: graph.CounterRef{Key: "\xff\x00k" + strconv.Itoa(rng.Intn(50))}, Kind: counter.Add, Value: 1,
			})
		}
		if _, _, err := storetest.IncrBy(t.Context(), g, ins, ""); err != nil {
			t.Fatal(err)
		}
	}
}

var kindNames = map[graph.ChangeKind]string{
	graph.EdgeAdded: "EDGE_ADDED", graph.EdgeDeleted: "EDGE_DELETED", graph.CounterChanged: "COUNTER_CHANGED",
}

// expectedEntries formats a shard's change log, one string per expected stream entry.
func expectedEntries(t *testing.T, g *store.Store, id uint32) (out []string) {
	t.Helper()
	for after := graph.Position(0); ; {
		rows, err := g.ReadChanges(t.Context(), graph.ChangesRequest{Shard: id, After: after})
		if err != nil {
			t.Fatal(err)
		}
		if rows.Trimmed > after {
			after = rows.Trimmed
			continue
		}
		if rows.Through <= after {
			return out
		}
		for _, c := range rows.Changes {
			if c.Kind != graph.SlotsMoved && !new(watch.Filter).Matches(g.Meta().Schema(), &c) {
				continue
			}
			out = append(out, fmt.Sprintf("%d %s %d %q %d",
				c.Position, kindNames[c.Kind], c.Edge.Neighbor, c.Counter.Key, c.Value))
		}
		after = rows.Through
	}
}

// streamEntries formats a shard's stream in the same way as expectedEntries. It omits RESET entries
// and snapshots.
func streamEntries(t *testing.T, c *redis.Client, id uint32) (out []string) {
	t.Helper()
	entries, err := c.XRange(t.Context(), fmt.Sprint("s:", id), "-", "+").Result()
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		text := func(name string) string { s, _ := e.Values[name].(string); return s }
		if text("kind") == "RESET" || text("kind") == "SNAPSHOT_END" || text("cause") == "SNAPSHOT" {
			continue
		}
		position, _ := strconv.ParseUint(strings.Split(text("id"), "-")[1], 16, 64)
		peer, value := "0", "0"
		if dst := text("dst"); dst != "" {
			peer = dst[len("note:"):]
		}
		if v := text("value"); v != "" {
			value = v
		}
		out = append(out, fmt.Sprintf("%d %s %s %q %s", position, text("kind"), peer, text("key"), value))
	}
	return out
}

// waitForStreams waits until each stream equals its shard's change log.
func waitForStreams(t *testing.T, g *store.Store, c *redis.Client) {
	t.Helper()
	for id := range uint32(2) {
		want := expectedEntries(t, g, id)
		var got []string
		for end := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
			if got = streamEntries(t, c, id); slices.Equal(got, want) {
				break
			}
			if time.Now().After(end) {
				for i := range want {
					if i >= len(got) || got[i] != want[i] {
						t.Fatalf("shard %d: %d entries, want %d; entry %d differs: %q, want %q",
							id, len(got), len(want), i, got[i:min(i+2, len(got))], want[i])
					}
				}
				t.Fatalf("shard %d: %d entries, want %d", id, len(got), len(want))
			}
		}
	}
}

// lossyHook randomly fails commands before or after they are executed.
type lossyHook struct {
	mu  sync.Mutex
	rng *rand.Rand // nil disables failures
}

var errLost = errors.New("connection lost")

func (l *lossyHook) roll() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.rng == nil {
		return 9
	}
	return l.rng.Intn(6)
}

func (l *lossyHook) DialHook(next redis.DialHook) redis.DialHook { return next }

func (l *lossyHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		switch roll := l.roll(); {
		case roll == 0:
			return l.lose(cmd)
		case roll == 1:
			_ = next(ctx, cmd)
			return l.lose(cmd)
		}
		return next(ctx, cmd)
	}
}

func (l *lossyHook) lose(cmd redis.Cmder) error {
	cmd.SetErr(errLost)
	return errLost
}

func (l *lossyHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

// Each change appears once and in order despite lost commands, two concurrent writers and binary
// counter keys.
func TestExactlyOnceDelivery(t *testing.T) {
	t.Parallel()
	g, c := openGraph(t, graph.Retention{}), startRedis(t)
	rng := rand.New(rand.NewSource(1))
	write(t, g, rng, 20)
	var hooks []*lossyHook
	for i := range int64(2) {
		client := redis.NewClient(&redis.Options{Addr: c.Options().Addr, MaxRetries: -1})
		t.Cleanup(func() { _ = client.Close() })
		hooks = append(hooks, &lossyHook{rng: rand.New(rand.NewSource(i))})
		client.AddHook(hooks[i])
		run(t, g, sink.Config{Destination: streams(client)})
	}
	write(t, g, rng, 150)
	for _, h := range hooks {
		h.mu.Lock()
		h.rng = nil
		h.mu.Unlock()
	}
	waitForStreams(t, g, c)
}

// Entries that Redis loses in a failover are written again, even if the shard is idle.
func TestLostEntriesAreRewritten(t *testing.T) {
	t.Parallel()
	g, c := openGraph(t, graph.Retention{}), startRedis(t)
	rng := rand.New(rand.NewSource(2))
	run(t, g, sink.Config{Destination: streams(c)})
	write(t, g, rng, 20)
	waitForStreams(t, g, c)
	// A failover moves a stream and its checkpoint back to the same point in time.
	rollBack := saveKeys(t, c, "s:0", "s:1", "s:checkpoint:{s:0}", "s:checkpoint:{s:1}")
	write(t, g, rng, 20)
	waitForStreams(t, g, c)
	rollBack()
	waitForStreams(t, g, c)
	if err := c.FlushAll(t.Context()).Err(); err != nil {
		t.Fatal(err)
	}
	waitForStreams(t, g, c)
	write(t, g, rng, 5)
	waitForStreams(t, g, c)
}

// The sink must not republish entries that consumers have deleted, even if the stream becomes empty.
func TestDeletedEntriesAreNotRewritten(t *testing.T) {
	t.Parallel()
	g, c := openGraph(t, graph.Retention{}), startRedis(t)
	_, stop := run(t, g, sink.Config{Destination: streams(c)})
	rng := rand.New(rand.NewSource(3))
	write(t, g, rng, 10)
	waitForStreams(t, g, c)
	stop()
	before := len(expectedEntries(t, g, 0))
	if err := c.XTrimMaxLen(t.Context(), "s:0", 0).Err(); err != nil {
		t.Fatal(err)
	}
	run(t, g, sink.Config{Destination: streams(c)})
	write(t, g, rng, 10)
	want := expectedEntries(t, g, 0)[before:]
	poll.Until(t, "the stream holds only the new entries", func() bool {
		return slices.Equal(streamEntries(t, c, 0), want)
	})
}

// The sink stops if the log was trimmed past the end of the stream, and writes a GAP entry if it is
// resumed without a snapshot.
func TestGapIsReported(t *testing.T) {
	t.Parallel()
	g, c := openGraph(t, graph.Retention{Entries: 10}), startRedis(t)
	_, stop := run(t, g, sink.Config{Destination: streams(c)})
	rng := rand.New(rand.NewSource(4))
	write(t, g, rng, 2)
	waitForStreams(t, g, c)
	stop()
	last := streamEntries(t, c, 0)
	poll.Until(t, "the log is trimmed", func() bool {
		write(t, g, rng, 20)
		b, err := g.ChangeBounds(0)
		other, otherErr := g.ChangeBounds(1)
		return err == nil && otherErr == nil && min(b.Trimmed, other.Trimmed) > 1000
	})
	s, _ := run(t, g, sink.Config{Destination: streams(c)})
	waitForStates(t, s, trimmed, trimmed)
	if got := streamEntries(t, c, 0); !slices.Equal(got, last) {
		t.Fatalf("got %d entries before the sink was resumed, want %d", len(got), len(last))
	}
	resume(t, s, sink.StartNow, false, true, true)
	b, err := g.ChangeBounds(0)
	must(t, err)
	want := append(last, fmt.Sprintf("%d GAP 0 \"\" 0", b.Last))
	poll.Until(t, "the stream has a GAP entry", func() bool { return slices.Equal(streamEntries(t, c, 0), want) })
}

// A bulk load is often the first write of a cluster, so the streams have no entries yet.
func TestBulkLoadIsReportedOnEmptyStream(t *testing.T) {
	t.Parallel()
	g, c := openGraph(t, graph.Retention{}), startRedis(t)
	like, _ := g.Meta().Schema().EdgeType("like")
	bulkLoad(t, g, like)
	run(t, g, sink.Config{Destination: streams(c), Start: sink.StartNow})
	for shard := range uint32(2) {
		poll.Until(t, "the stream has a GAP entry", func() bool {
			entries := streamEntries(t, c, shard)
			return len(entries) == 1 && strings.HasSuffix(entries[0], ` GAP 0 "" 0`)
		})
	}
}

func TestMaxLenTrimsStream(t *testing.T) {
	t.Parallel()
	g, c := openGraph(t, graph.Retention{}), startRedis(t)
	run(t, g, sink.Config{Destination: redissink.Destination{Client: c, Prefix: "s", MaxLen: 50}})
	write(t, g, rand.New(rand.NewSource(5)), 100)
	want := expectedEntries(t, g, 0)
	var got []string
	poll.Until(t, "the last change is published", func() bool {
		got = streamEntries(t, c, 0)
		return len(got) > 0 && got[len(got)-1] == want[len(want)-1]
	})
	// Redis trims a stream only in blocks of 100 entries.
	if len(got) > 200 || len(got) < 50 || !slices.Equal(got, want[len(want)-len(got):]) {
		t.Errorf("got %d entries, want the last 50 to 200 of %d", len(got), len(want))
	}
}

// metricSum returns the sum of a metric over all shards.
func metricSum(t *testing.T, s *sink.Sink, name string) (sum float64) {
	t.Helper()
	reg := prometheus.NewRegistry()
	reg.MustRegister(s)
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() != name {
			continue
		}
		for _, m := range f.GetMetric() {
			sum += m.GetCounter().GetValue() + m.GetGauge().GetValue()
		}
	}
	return sum
}

func TestMetrics(t *testing.T) {
	t.Parallel()
	g, c := openGraph(t, graph.Retention{}), startRedis(t)
	client := redis.NewClient(&redis.Options{Addr: c.Options().Addr, MaxRetries: -1})
	t.Cleanup(func() { _ = client.Close() })
	s, _ := run(t, g, sink.Config{Destination: streams(client)})
	write(t, g, rand.New(rand.NewSource(6)), 10)
	waitForStreams(t, g, c)
	// Each stream starts with a RESET.
	want := float64(len(expectedEntries(t, g, 0)) + len(expectedEntries(t, g, 1)) + 2)
	poll.Until(t, "all entries are counted", func() bool { return metricSum(t, s, "liana_sink_entries_total") >= want })
	if got := metricSum(t, s, "liana_sink_entries_total"); got != want {
		t.Errorf("%v entries written, want %v", got, want)
	}
	if err := c.ConfigSet(t.Context(), "maxmemory", "1").Err(); err != nil {
		t.Fatal(err)
	}
	write(t, g, rand.New(rand.NewSource(7)), 1)
	poll.Until(t, "errors are counted, and the lag rises", func() bool {
		return metricSum(t, s, "liana_sink_errors_total") > 1 && metricSum(t, s, "liana_sink_lag_seconds") > 2.5
	})
	if err := c.ConfigSet(t.Context(), "maxmemory", "0").Err(); err != nil {
		t.Fatal(err)
	}
	waitForStreams(t, g, c)
	poll.Until(t, "the lag falls", func() bool { return metricSum(t, s, "liana_sink_lag_seconds") < 2.2 })
}

// outdatedSource simulates a node that has not received the latest schema.
type outdatedSource struct {
	sink.Source
	known atomic.Pointer[graph.Schema]
}

func (o *outdatedSource) Schema() *graph.Schema { return o.known.Load() }

// Stream entries cannot be corrected later, so the sink must wait until it knows a change's type
// name.
func TestWaitsForSchema(t *testing.T) {
	t.Parallel()
	g, c := openGraph(t, graph.Retention{}), startRedis(t)
	old, err := graph.ParseSchema(
		[]byte("{vertices: [{name: user, id: 1}], edges: [{name: follow, id: 2, from: user, to: user}]}"))
	if err != nil {
		t.Fatal(err)
	}
	source := &outdatedSource{Source: sourceOf(g)}
	source.known.Store(old)
	errs := make(chan error, 1)
	write(t, g, rand.New(rand.NewSource(1)), 5)
	run(t, g, sink.Config{Source: source, Destination: streams(c), OnError: func(err error) {
		select {
		case errs <- err:
		default:
		}
	}})
	select {
	case err := <-errs:
		if !errors.Is(err, graph.ErrNotFresh) {
			t.Error(err)
		}
	case <-time.After(time.Minute):
		t.Fatal("sink reported no error for an unknown edge type")
	}
	source.known.Store(g.Meta().Schema())
	waitForStreams(t, g, c)
}

// If consumers have deleted all entries, only the last ID shows that another cluster wrote the
// stream.
func TestEmptyStreamFromOtherClusterIsRejected(t *testing.T) {
	t.Parallel()
	g, c := openGraph(t, graph.Retention{}), startRedis(t)
	for _, key := range []string{"s:0", "s:1"} {
		c.XAdd(t.Context(), &redis.XAddArgs{Stream: key, ID: "1000000-1", Values: []string{"kind", "GAP"}})
		c.XTrimMaxLen(t.Context(), key, 0)
	}
	s, _ := run(t, g, sink.Config{Destination: streams(c)})
	write(t, g, rand.New(rand.NewSource(1)), 5)
	waitForStates(t, s, wrongCluster, wrongCluster)
	if got := metricSum(t, s, "liana_sink_state"); got != 2 {
		t.Errorf("liana_sink_state sums to %v, want 1 per shard", got)
	}
}

// droppingSource installs a new schema after the sink has read a batch of changes.
type droppingSource struct {
	sink.Source
	drop func()
}

func (d droppingSource) AnnotateChanges(ctx context.Context, changes []graph.Change) error {
	d.drop()
	return d.Source.AnnotateChanges(ctx, changes)
}

// Changes of a dropped type get no string IDs, so they must not be published.
func TestSkipsTypeDroppedDuringBatch(t *testing.T) {
	t.Parallel()
	g, c := openGraph(t, graph.Retention{}), startRedis(t)
	write(t, g, rand.New(rand.NewSource(1)), 10)
	next, err := graph.ParseSchema([]byte("{vertices: [{name: user}], edges: [{name: follow, from: user, to: user}]}"))
	if err == nil {
		next, err = g.Meta().Schema().Successor(next)
	}
	if err != nil {
		t.Fatal(err)
	}
	run(t, g, sink.Config{
		Source: droppingSource{sourceOf(g), func() { g.Meta().ObserveSchema(next) }}, Destination: streams(c),
	})
	poll.Until(t, "both streams have changes", func() bool {
		return len(streamEntries(t, c, 0)) > 0 && len(streamEntries(t, c, 1)) > 0
	})
	for id := range uint32(2) {
		if got, want := streamEntries(t, c, id), expectedEntries(t, g, id); !slices.Equal(got, want) {
			t.Errorf("shard %d: got %d entries, want the %d counter changes", id, len(got), len(want))
		}
	}
}
