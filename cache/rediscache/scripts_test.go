package rediscache

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/cachetest"
	"github.com/lianadb/liana/cache/rediscache/internal/layout"
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// callGenerator generates random script calls. It uses few keys so that calls interact.
type callGenerator struct {
	r      *rand.Rand
	slot   graph.Slot
	gens   [2]layout.Nonce
	at     graph.Position // position of the last change
	filled []cache.Edge   // of the last generated list
}

func (g *callGenerator) number() graph.Position { return max(3, g.at) - graph.Position(g.r.Uint64N(3)) }

func (g *callGenerator) nonce() layout.Nonce { return g.gens[g.r.IntN(8)/7] }

func (g *callGenerator) edge() cache.Edge {
	times := []int64{0, 1, -1, 1<<63 - 1, -1 << 63, 1 << 32, 1<<32 - 1, -1 << 32, 255, 256}
	neighbors := []uint64{1, 2, 1 << 31, 1 << 32, 1<<32 + 1, 1 << 63, 1<<64 - 2, 1<<63 - 1, 7, 8, 9, 32767, 255, 256}
	return cache.Edge{Time: times[g.r.IntN(len(times))], Neighbor: neighbors[g.r.IntN(len(neighbors))]}
}

func (g *callGenerator) list() graph.ListKey {
	return graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: g.r.Uint64N(2) + 1}, Type: 1}
}

func (g *callGenerator) change() graph.Change {
	g.at += graph.Position(g.r.Uint64N(3))
	e := g.edge()
	c := graph.Change{
		Kind: graph.ChangeKind(1 + g.r.IntN(4)), Position: g.at, Slot: g.slot, List: g.list(), OldTime: g.edge().Time,
		Edge:    edgelist.Edge{Time: e.Time, Neighbor: e.Neighbor},
		Counter: graph.CounterRef{Metric: graph.Metric(g.r.IntN(4))}, Value: int64(g.r.Uint64()),
		Deleted: g.r.IntN(2) == 0,
	}
	if g.r.IntN(2) == 0 {
		c.Kind = graph.EdgeAdded
	}

	if c.Kind == graph.EdgeDeleted || c.Kind == graph.EdgeUpdated {
		c.OldProps = g.props()
		if len(g.filled) > 0 && g.r.IntN(4) > 0 { // A random edge is rarely in the list.
			old := g.filled[g.r.IntN(len(g.filled))]
			c.Edge = edgelist.Edge{Time: old.Time, Neighbor: old.Neighbor}
			c.OldTime = old.Time
		}
	}
	return cachetest.WithRandomAttributes(g.r, c)
}

func (g *callGenerator) props() []byte {
	return cachetest.WithRandomAttributes(g.r, graph.Change{Kind: graph.EdgeAdded}).Edge.Props
}

// labels returns the label counts of the list that changes, and of another one.
func (g *callGenerator) labels() (labels []cache.LabelCount) {
	for _, field := range []int{2, cache.CountField(g.list())} {
		for i := range rune(g.r.IntN(graph.MaxFillLabels + 1)) {
			labels = append(labels, labelCount(field, string('a'+i), []uint64{1, 2, 255, 256, 1 << 32}[g.r.IntN(5)]))
		}
		if g.r.IntN(4) == 0 {
			labels = append(labels, labelCount(field, cache.MoreLabels, 0))
		}
	}
	return labels
}

// entry returns a random entry at or shortly after the last change.
func (g *callGenerator) entry(kind cache.Kind) cache.Entry {
	e := cache.Entry{At: g.at + 2 - min(g.at, graph.Position(g.r.Uint64N(3)))}
	switch kind {
	case cache.KindCounts:
		var fields []cache.Field
		for range g.r.IntN(12) {
			fields = append(fields, []cache.Field{
				cache.Unknown, cache.Absent, -3, 1<<53 - 1, 1 << 53, 1 << 60, 1, 2, 0, 0, 0, 0,
			}[g.r.IntN(12)])
		}
		e.Data = cache.NewCounts(fields, g.labels())
	case cache.KindNewestEdges:
		w := new(modelList)
		for range g.r.IntN(9) {
			w.Edges = append(w.Edges, g.edge())
		}
		slices.SortFunc(w.Edges, cache.Edge.Compare)
		w.Edges = slices.Compact(w.Edges)
		w.Total = uint64(len(w.Edges))
		if g.r.IntN(2) == 0 && len(w.Edges) > 0 {
			w.Total += g.r.Uint64N(4)
			w.Cutoff = w.Edges[0]
		}
		for i, edge := range w.Edges {
			if g.r.IntN(4) == 0 {
				w.Edges[i] = cache.EdgeOf(edgelist.Edge{Time: edge.Time, Neighbor: edge.Neighbor, Props: g.props()})
			}
		}
		g.filled = w.Edges
		e.Data = cache.NewNewestEdges(w.Edges, w.Total, w.Cutoff)
	default:
		e.Data = make([]byte, cache.BitmapBytes)
		for range 6 {
			cache.Bitmap(e.Data).Set(g.edge().Neighbor)
		}
	}
	return e
}

func (g *callGenerator) key() cache.Key {
	l := g.list()
	return []cache.Key{
		cache.CountsKey(g.slot, l.Vertex), cache.NewestEdgesKey(g.slot, l),
		cache.BitmapKey(g.slot, l, g.edge().Neighbor),
	}[g.r.IntN(3)]
}

// next returns a random call, given the slot's current header.
func (g *callGenerator) next(now []byte) call {
	hdrKey := layout.HeaderKey(0, g.slot)
	p, _ := layout.DecodeHeader(now)
	switch n := g.r.IntN(20); {
	case n == 0:
		first := layout.SlotHeader{Nonce: g.gens[0], Applied: g.number()}
		return call{scriptInit, []string{hdrKey}, []string{first.Encode()}}
	case n == 1:
		old := now
		if old == nil || g.r.IntN(3) == 0 {
			old = []byte(layout.SlotHeader{Nonce: g.nonce(), Applied: g.number()}.Encode())
		}
		next := layout.SlotHeader{Nonce: g.nonce(), Applied: g.number()}
		return call{scriptReset, []string{hdrKey}, []string{string(old), next.Encode()}}
	case n < 9:
		k := g.key()
		return call{
			scriptFill, []string{hdrKey, layout.EntryKey(p.Nonce, &k)},
			[]string{layout.EncodeNumber(uint64(g.nonce())), layout.EncodeEntry(ptr(g.entry(k.Kind))), "100000"},
		}
	}
	var cs []graph.Change
	from := g.at
	for range g.r.IntN(5) {
		cs = append(cs, g.change())
	}
	if g.r.IntN(12) > 0 {
		from = p.Applied
	}
	pushes := newPushBuilder(&newFeeder(FeederConfig{MaxListEdges: 6, MinListEdges: 3}, nil, nil).cfg)
	to := g.at + graph.Position(g.r.Uint64N(2))
	header := layout.SlotHeader{Nonce: p.Nonce, Applied: from}
	return pushes.build(g.slot, header, advanced(header, to), cs)
}

func ptr[T any](v T) *T { return &v }

// dump returns all keys and values in Redis.
func dump(t *testing.T, c redis.UniversalClient) map[string]string {
	t.Helper()
	ctx, out := context.Background(), map[string]string{}
	keys, err := c.Keys(ctx, "*").Result()
	must(t, err)
	for _, k := range keys {
		v, err := c.Get(ctx, k).Result()
		must(t, err)
		out[k] = v
	}
	return out
}

// modelRedis must behave exactly like the Lua scripts, because the simulator uses it in their place.
func TestScriptsMatchModel(t *testing.T) {
	c := clientOf(t, redistest.Start(t))
	real, ctx := newRedisConn(c), context.Background()
	counts := map[string]int{}
	for seed := range uint64(10) {
		must(t, c.FlushDB(ctx).Err())
		model := newModelRedis()
		s := &callGenerator{r: rand.New(rand.NewPCG(seed, 1)), slot: 77, gens: [2]layout.Nonce{1<<47 + 5, 9}, at: 10}
		for step := range 300 {
			call := s.next(model.get(layout.HeaderKey(0, s.slot)).values[0])
			before := dump(t, c)
			got, want := real.do(ctx, []call1{call})[0], model.do(ctx, []call1{call})[0]
			must(t, got.err)
			if !bytes.Equal(got.values[0], want.values[0]) || (got.values[0] == nil) != (want.values[0] == nil) {
				t.Fatalf("seed %d, step %d: %v %q: got %q, model %q",
					seed, step, call.script, call.args, got.values, want.values)
			}
			after := dump(t, c)
			if len(after) != len(model.keys) {
				t.Fatalf("seed %d, step %d: %v left %d keys, model %d",
					seed, step, call.script, len(after), len(model.keys))
			}
			for k, v := range after {
				if v != model.keys[k] {
					t.Fatalf("seed %d, step %d: %v %q\nkey %s was %x\nis      %x\nmodel   %x",
						seed, step, call.script, call.args, k, before[k], v, model.keys[k])
				}
			}
			counts[fmt.Sprintf("%v, %d keys changed", call.script, changed(before, after))]++
		}
	}
	t.Log(counts)
	for _, want := range []string{
		"push, 2 keys changed", "push, 3 keys changed", "fill, 1 keys changed", "fill, 0 keys changed",
		"reset, 1 keys changed",
	} {
		if counts[want] < 5 {
			t.Errorf("%s: happened %d times, want at least 5", want, counts[want])
		}
	}
}

type call1 = call

func changed(a, b map[string]string) (n int) {
	for k, v := range a {
		if w, ok := b[k]; !ok || v != w {
			n++
		}
	}
	for k := range b {
		if _, ok := a[k]; !ok {
			n++
		}
	}
	return n
}

func TestScriptsTolerateCorruptValues(t *testing.T) {
	c := clientOf(t, redistest.Start(t))
	conn, ctx, l := newRedisConn(c), context.Background(), graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 1}, Type: 1}
	p := layout.SlotHeader{Nonce: 3, Applied: 10}
	must(t, c.Set(ctx, layout.HeaderKey(0, 5), p.Encode(), 0).Err())
	pushes := newPushBuilder(&newFeeder(FeederConfig{}, nil, nil).cfg)
	for _, foreign := range append(corruptValues(),
		"", "x", "1234567", "12345678", "123456789", "12345678\x02", "12345678\x02"+string(make([]byte, 23)),
		"12345678\x04", "12345678\x01", "12345678\x08\x01", string(make([]byte, 33+7)), string(make([]byte, 5000)),
	) {
		c1 := graph.Change{Kind: graph.EdgeAdded, Position: 11, Slot: 5, List: l, Edge: edgelist.Edge{Neighbor: 1}}
		c2 := c1
		c2.Kind = graph.EdgeDeleted
		c2.OldProps = labeled("a")
		call := pushes.build(5, p, advanced(p, 11), []graph.Change{cachetest.WithAttributes(c1, 9, "ab"), c2})
		for _, k := range call.keys[1:] {
			must(t, c.Set(ctx, k, foreign, 0).Err())
		}
		r := conn.do(ctx, []call1{call})[0]
		must(t, r.err)
		if string(r.values[0]) != (layout.SlotHeader{Nonce: 3, Applied: 11}).Encode() {
			t.Errorf("%q: PUSH returned %q", foreign, r.values[0])
		}
		fill := call1{
			scriptFill, []string{call.keys[0], call.keys[1]},
			[]string{
				layout.EncodeNumber(3),
				layout.EncodeEntry(&cache.Entry{At: 1 << 52}), "1000",
			},
		}
		if r := conn.do(ctx, []call1{fill})[0]; r.err != nil {
			t.Errorf("%q: FILL: %v", foreign, r.err)
		}
		must(t, c.Set(ctx, layout.HeaderKey(0, 5), p.Encode(), 0).Err())
	}
}

// A call succeeds even if the server's script cache was flushed.
func TestScriptsAreReloaded(t *testing.T) {
	c := clientOf(t, redistest.Start(t))
	conn, ctx := newRedisConn(c), context.Background()
	for i := range 3 {
		must(t, c.ScriptFlush(ctx).Err())
		header := layout.SlotHeader{Nonce: 3, Applied: graph.Position(i)}
		calls := []call{
			{scriptInit, []string{layout.HeaderKey(0, 5)}, []string{header.Encode()}},
			{scriptInit, []string{fmt.Sprint("x", i)}, []string{"1"}},
			{keys: []string{layout.HeaderKey(0, 5)}},
		}
		for j, r := range conn.do(ctx, calls) {
			if r.err != nil {
				t.Errorf("round %d, call %d: %v", i, j, r.err)
			} else if j < 2 && r.values[0] == nil {
				t.Errorf("round %d, call %d returned no value", i, j)
			}
		}
	}
}

func TestPushKeepsTTL(t *testing.T) {
	c := clientOf(t, redistest.Start(t))
	conn, ctx, l := newRedisConn(c), context.Background(), graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 1}, Type: 1}
	p, k := layout.SlotHeader{Nonce: 3, Applied: 10}, cache.NewestEdgesKey(5, l)
	pushes := newPushBuilder(&newFeeder(FeederConfig{}, nil, nil).cfg)
	push := pushes.build(5, p, advanced(p, 11), []graph.Change{
		{Kind: graph.EdgeAdded, Position: 11, Slot: 5, List: l, Edge: edgelist.Edge{Neighbor: 1}},
	})
	for _, call := range []call{
		{scriptInit, []string{layout.HeaderKey(0, 5)}, []string{p.Encode()}},
		{
			scriptFill, []string{layout.HeaderKey(0, 5), layout.EntryKey(3, &k)},
			[]string{
				layout.EncodeNumber(3),
				layout.EncodeEntry(&cache.Entry{At: 10, Kind: cache.KindNewestEdges, Data: emptyList()}),
				"60000",
			},
		},
		push,
	} {
		must(t, conn.do(ctx, []call1{call})[0].err)
	}
	v, err := c.Get(ctx, layout.EntryKey(3, &k)).Result()
	if err != nil || len(v) != layout.NumberSize+len(emptyList())+cache.EdgeKeyBytes {
		t.Errorf("got a %d-byte cached list, error %v; want one edge", len(v), err)
	}
	if ttl := c.PTTL(ctx, layout.EntryKey(3, &k)).Val(); ttl <= 0 || ttl > time.Minute {
		t.Errorf("cached list TTL = %v, want up to 1m", ttl)
	}
	if ttl := c.PTTL(ctx, layout.HeaderKey(0, 5)).Val(); ttl != -1 {
		t.Errorf("header TTL = %v, want none", ttl)
	}
}

// The script reads at most 1,000 keys at once, but all changes at one position must be in one push.
func TestPushUpdatesManyKeys(t *testing.T) {
	c := clientOf(t, redistest.Start(t))
	var changes []graph.Change
	for id := range uint64(1100) {
		change := cachetest.Set(cachetest.Like(id).Vertex, 0, 7)
		change.Position = 1
		changes = append(changes, change)
	}
	push := newPushBuilder(new(FeederConfig)).build(0, layout.SlotHeader{}, layout.SlotHeader{Applied: 1}, changes)

	last := push.keys[len(push.keys)-1]
	before := cache.Entry{Data: cache.NewCounts([]cache.Field{0}, nil)}
	must(t, c.MSet(t.Context(), push.keys[0], push.args[0], last, layout.EncodeEntry(&before)).Err())
	must(t, newRedisConn(c).do(t.Context(), []call{push})[0].err)

	want := layout.EncodeEntry(&cache.Entry{At: 1, Data: cache.NewCounts([]cache.Field{7}, nil)})
	if got := c.Get(t.Context(), last).Val(); got != want {
		t.Errorf("the last entry is %x, want %x", got, want)
	}
}

func advanced(h layout.SlotHeader, to graph.Position) layout.SlotHeader {
	h.Applied = to
	return h
}
