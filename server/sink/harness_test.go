package sink_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"go.uber.org/goleak"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/dictionary"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/kvtest/polltest"
	"github.com/lianadb/liana/server/health"
	"github.com/lianadb/liana/server/sink"
	"github.com/lianadb/liana/server/sink/kafkasink"
	"github.com/lianadb/liana/server/sink/sinktest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var poll = polltest.Poller{Interval: 5 * time.Millisecond, Timeout: time.Minute}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// storeSource implements sink.Source.
type storeSource struct {
	*store.Reader
	*graph.Metadata
	*replica.Set
	*dictionary.Dictionary
}

func sourceOf(s *store.Store) sink.Source {
	return storeSource{s.Reader, s.Meta(), s.Replicas, router.New(router.Config{Local: s}).Dictionary()}
}

// run runs a sink for g until the test ends or stop is called. It fills in the unset fields of cfg.
func run(t *testing.T, g *store.Store, cfg sink.Config) (s *sink.Sink, stop func()) {
	t.Helper()
	cfg.Snapshots = g.Snapshots
	cfg.ClusterID = cmp.Or(cfg.ClusterID, "a")
	if cfg.Source == nil {
		cfg.Source = sourceOf(g)
	}
	if cfg.Start == "" {
		cfg.Start = sink.StartSnapshot
	}
	if cfg.OnError == nil {
		cfg.OnError = func(err error) { t.Logf("sink error: %v", err) }
	}
	s = sink.New(cfg)
	ctx, cancel := context.WithCancel(context.Background())
	var ended sync.WaitGroup
	ended.Go(func() { s.Run(ctx) })
	stop = func() { cancel(); ended.Wait() }
	t.Cleanup(stop)
	return s, stop
}

// waitForStates waits until the sink's shards have the given states, in the order of their IDs.
func waitForStates(t *testing.T, s *sink.Sink, want ...health.SinkState) {
	t.Helper()
	poll.Until(t, fmt.Sprint("the states are ", want), func() bool {
		return slices.EqualFunc(s.Health(), want,
			func(h health.Sink, state health.SinkState) bool { return h.State == state })
	})
}

// resume resumes a sink and checks for each shard whether it was restarted.
func resume(t *testing.T, s *sink.Sink, start sink.Start, all bool, want ...bool) {
	t.Helper()
	got := s.Resume(t.Context(), start, all)
	if !slices.EqualFunc(got, want, func(r sink.ResumeResult, resumed bool) bool {
		return r.Err == nil && r.Resumed == resumed
	}) {
		t.Fatalf("Resume returned %v, want %v", got, want)
	}
}

// backend is a destination and a way to read it.
type backend struct {
	sink.Destination
	// replay applies the destination's events to a new copy until check returns nil.
	replay func(t testing.TB, check func(*sinktest.Copy) error) *sinktest.Copy
	// trim removes all events, as retention limits or consumers eventually do.
	trim func(t testing.TB)
}

func kafkaBackend(b *sinktest.Broker) backend {
	return backend{&kafkasink.Destination{Brokers: b.Addrs, Topic: b.Topic}, b.Replay, b.Trim}
}

func redisBackend(c *redis.Client) backend {
	return backend{streams(c), func(t testing.TB, check func(*sinktest.Copy) error) *sinktest.Copy {
		t.Helper()
		consumer := sinktest.NewStreamConsumer(c, "s")
		return consumer.PollUntil(t, consumer.Poll, check)
	}, func(t testing.TB) {
		for _, key := range c.Keys(t.Context(), "s:[0-9]*").Val() {
			c.XTrimMaxLen(t.Context(), key, 0)
		}
	}}
}

// forEachBackend runs a parallel subtest for each kind of destination.
func forEachBackend(t *testing.T, test func(*testing.T, backend)) {
	t.Parallel()
	t.Run("kafka", func(t *testing.T) {
		t.Parallel()
		test(t, kafkaBackend(sinktest.StartBroker(t)))
	})
	t.Run("redis", func(t *testing.T) {
		t.Parallel()
		test(t, redisBackend(startRedis(t)))
	})
}

// hooked calls before ahead of each Publish call that has events. An error cancels that call.
type hooked struct {
	sink.Destination
	before func(ctx context.Context, shard uint32, events []sink.Event) error
}

func (h hooked) Open(ctx context.Context, shard uint32) (sink.Writer, error) {
	w, err := h.Destination.Open(ctx, shard)
	return hookedWriter{w, h, shard}, err
}

type hookedWriter struct {
	sink.Writer
	hooks hooked
	shard uint32
}

func (w hookedWriter) Publish(ctx context.Context, events []sink.Event, next sink.Checkpoint) error {
	if len(events) > 0 {
		if err := w.hooks.before(ctx, w.shard, events); err != nil {
			return err
		}
	}
	return w.Writer.Publish(ctx, events, next)
}

// pauseAt blocks shard 0 before it publishes a batch whose first event matches. The channel is
// closed when that first happens, and release ends the pause for good.
func pauseAt(
	d sink.Destination, matches func(*sink.Event) bool,
) (_ sink.Destination, paused <-chan struct{}, release func()) {
	reached, released := make(chan struct{}), make(chan struct{})
	markReached := sync.OnceFunc(func() { close(reached) })
	return hooked{d, func(ctx context.Context, shard uint32, events []sink.Event) error {
		if shard != 0 || !matches(&events[0]) {
			return nil
		}
		markReached()
		select {
		case <-released:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}}, reached, func() { close(released) }
}

const modelSchema = `
vertices:
  - {name: user, metrics: [{name: likes_received, derived: {sum: like, over: published}}]}
  - {name: note, metrics: [{name: views}]}
edges:
  - {name: like, from: user, to: note, labels: many}
  - {name: published, from: user, to: note}
  - {name: friend, from: user, to: user, symmetric: true}
  - {name: loaded, from: user, to: note}
`

// model writes to a store and predicts the store's contents without reading it.
type model struct {
	*storetest.Node
	t    *testing.T
	rng  *rand.Rand
	data sinktest.Data
}

func newModel(t *testing.T, shards int, seed int64) *model {
	schema, err := graph.ParseSchema([]byte(modelSchema))
	must(t, err)
	n := storetest.NewNode(t, true, func(c *store.Config) { c.Schema, c.Shards = schema, shards })
	return &model{n, t, rand.New(rand.NewSource(seed)), sinktest.NewData()}
}

// write makes random changes of every kind.
func (m *model) write(rounds int) {
	for range rounds {
		m.Mutate(m.mutation(), m.mutation(), m.mutation(), m.mutation(), m.mutation(), m.mutation())
		m.writeCounter()
	}
}

func (m *model) mutation() graph.Mutation {
	name := []string{"like", "like", "published", "friend"}[m.rng.Intn(4)]
	mu := graph.Mutation{
		Op: graph.OpUpsert, Type: m.EdgeType(name), Src: uint64(1 + m.rng.Intn(12)), Dst: uint64(13 + m.rng.Intn(4)),
	}
	key := sinktest.EdgeKey{Src: fmt.Sprint("user:", mu.Src), Type: name, Dst: fmt.Sprint("note:", mu.Dst)}
	if name == "friend" { // Events report the smaller ID as the source.
		key.Dst, mu.Src, mu.Dst = fmt.Sprint("user:", mu.Dst), mu.Dst, mu.Src
	}
	if m.rng.Intn(3) == 0 {
		mu.Op = graph.OpDelete
		delete(m.data.Edges, key)
		return mu
	}
	edge := sinktest.Edge{Time: 1 + m.rng.Int63n(1000)}
	if m.rng.Intn(2) == 0 {
		edge.Properties = map[string]string{"p": strconv.Itoa(m.rng.Int())}
	}
	if name == "like" {
		edge.Labels = []string{`"fire"`, "heart"}[m.rng.Intn(3):]
	}
	if m.rng.Intn(2) == 0 {
		edge.ExpireAt = graph.StartOf10000 - edge.Time
	}
	var err error
	mu.Time = edge.Time
	mu.Props, err = graph.Attributes{Properties: edge.Properties, Labels: edge.Labels, ExpireAt: edge.ExpireAt}.Encode()
	must(m.t, err)
	m.data.Edges[key] = edge
	return mu
}

func (m *model) writeCounter() {
	name := []string{"plain", "\xff\x00binary", "note:13 views"}[m.rng.Intn(3)]
	ref, schema := graph.CounterRef{Key: name}, m.Store.Meta().Schema()
	if name == "note:13 views" {
		like, _ := schema.EdgeType("like")
		views, _ := schema.Metric(like.To, "views")
		ref = graph.CounterRef{Vertex: graph.Vertex{Type: like.To, ID: 13}, Metric: views.ID}
	}
	if m.rng.Intn(4) == 0 {
		_, err := storetest.DeleteCounter(m.t.Context(), m.Store, ref)
		must(m.t, err)
		delete(m.data.Counters, name)
		return
	}
	delta := 1 + m.rng.Int63n(9)
	_, _, err := storetest.IncrBy(m.t.Context(), m.Store,
		[]graph.CounterEdit{{Counter: ref, Kind: counter.Add, Value: delta}}, "")
	must(m.t, err)
	m.data.Counters[name] += delta
}

// matches returns an error unless c equals the model, including the derived counters.
func (m *model) matches(c *sinktest.Copy) error {
	for id := 1; id <= 12; id++ {
		user, likes := fmt.Sprint("user:", id), 0
		for key := range m.data.Edges {
			if key.Type == "published" && key.Src == user {
				likes += m.data.Count("like", key.Dst)
			}
		}
		m.data.Counters[user+" likes_received"] = int64(likes)
	}
	return c.Equal(m.data)
}

// leaveGap empties the change logs of all shards with a bulk load of no edges.
func (m *model) leaveGap() {
	def, _ := m.Store.Meta().Schema().EdgeType("loaded")
	bulkLoad(m.t, m.Store, def)
}

func bulkLoad(t *testing.T, g *store.Store, def *graph.EdgeTypeDef) {
	shards, err := g.Uploader.BeginLoad(t.Context(), def, 1)
	must(t, err)
	for _, s := range shards {
		err = errors.Join(err, g.Uploader.Stage(t.Context(), s.UploadID, graph.UploadPart{Shard: s.Shard, Last: true}))
	}
	must(t, errors.Join(err, g.Uploader.Commit(t.Context(), shards[0].UploadID, 0)))
	poll.Until(t, "the load has ended", func() bool {
		status, err := g.Uploader.Status(t.Context(), graph.UploadLoad)
		return err == nil && !slices.ContainsFunc(status, func(s graph.UploadShard) bool { return s.Active })
	})
}

// split moves the upper half of a shard's slots to a new shard.
func (m *model) split(parent, child uint32) {
	own := m.Store.Meta().Owners().OfShard(parent)
	must(m.t, m.Store.Replicas.Split(m.t.Context(), parent, child, (own.First+own.Last)/2))
	poll.Until(m.t, "the new shard has a leader", func() bool {
		return m.Store.Replicas.IsLeader(child) && m.Store.Meta().Owners().OfShard(child) != nil &&
			m.Store.Ready() == nil
	})
}
