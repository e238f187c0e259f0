package rediscache

import (
	"context"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/lianadb/liana/cache"
	"github.com/lianadb/liana/cache/cachetest"
	"github.com/lianadb/liana/cache/rediscache/internal/layout"
	"github.com/lianadb/liana/cache/rediscache/internal/layouttest"
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/server/testenv/redistest"
)

func labeled(label string) []byte { return edgelist.Attributes{Labels: []string{label}}.Encode() }

func emptyList() cache.NewestEdges { return cache.NewNewestEdges(nil, 0, cache.Edge{}) }

func goldenEntries() []struct {
	key   cache.Key
	entry cache.Entry
} {
	l := graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: 1<<64 - 2}, Type: 40}
	in := l
	in.Dir = graph.In
	bitmap := make(cache.Bitmap, cache.BitmapBytes)
	bitmap.Set(3 * cache.BitmapNeighbors)
	bitmap.Set(3*cache.BitmapNeighbors + 13)

	counts := cache.NewCounts([]cache.Field{7, cache.Unknown, cache.Absent, -1, 300}, []cache.LabelCount{
		{Field: 4, LabelCount: edgelist.LabelCount{Label: "a", Count: 256}},
		{Field: 4, LabelCount: edgelist.LabelCount{Label: cache.MoreLabels}},
	})
	edges := []cache.Edge{
		{Time: -2, Neighbor: 9},
		{Time: 1, Neighbor: 1, OmitsProps: true},
		{Time: 1_700_000_000_000_000, Neighbor: 1 << 63, Props: string(labeled("a"))},
	}

	return []struct {
		key   cache.Key
		entry cache.Entry
	}{
		{cache.CountsKey(4095, l.Vertex), cache.Entry{Data: counts}},
		{cache.NewestEdgesKey(4095, l), cache.Entry{Data: cache.NewNewestEdges(edges, 300, edges[0])}},
		{cache.NewestEdgesKey(0, in), cache.Entry{Kind: cache.KindNewestEdges, Data: emptyList()}},
		{cache.BitmapKey(4095, l, 3*cache.BitmapNeighbors+13), cache.Entry{Data: bitmap}},
	}
}

func TestKeyRoundTrip(t *testing.T) {
	for _, g := range goldenEntries() {
		key := layout.EntryKey(1<<47+35, &g.key)
		if at, k, ok := layouttest.ParseEntryKey(key); !ok || at != 1<<47+35 || k != g.key {
			t.Errorf("key %v parsed as %v, nonce %d", g.key, k, at)
		}
		if _, _, ok := layouttest.ParseHeaderKey(key); ok {
			t.Errorf("entry key %s parsed as a header key", key)
		}
		if _, k, ok := layouttest.ParseEntryKey(layout.EntryKey(35, &g.key) + ":x"); ok {
			t.Errorf("foreign key parsed as entry key %v", k)
		}
	}
	for _, slot := range []graph.Slot{0, 77, graph.NumSlots - 1} {
		key := layout.HeaderKey(1<<64-1, slot)
		if namespace, s, ok := layouttest.ParseHeaderKey(key); !ok || namespace != 1<<64-1 || s != slot {
			t.Errorf("header key of slot %d parsed as slot %d, namespace %d", slot, s, namespace)
		}
	}
	for _, key := range []string{
		"", layout.HeaderKey(1, 2), layout.HeaderKey(1<<64-1, 2), "l3{005}00000001c1.1:x", "l3{005}00000001c1.1>1",
		"l3{005}00000001c1", "l3{005}00000001c01.1", "l3{005}0000001c1.1", "l3{005}00000001a1.1",
		"l1{005}00000001c1.1", "l3{05}00000001c1.1", "l3{00g}00000001c1.1", "l3{005}0000000?c1.1",
		"l3{005}00000001l1.1", "l3{005}00000001l1.1<1.1", "l3{005}00000001b1.1<1", "l3{005}00000001c1.g_________-",
	} {
		if _, k, ok := layouttest.ParseEntryKey(key); ok {
			t.Errorf("invalid key %q parsed as %v", key, k)
		}
	}
}

// Entries in Redis outlive an upgrade, so any change to testdata/layout requires a new layout.KeyVersion.
func TestGoldenLayout(t *testing.T) {
	datadriven.RunTest(t, "testdata/layout", func(t *testing.T, d *datadriven.TestData) string {
		var out strings.Builder
		switch d.Cmd {
		case "entries":
			header := layout.SlotHeader{Nonce: 1<<layout.NonceBits - 1, Applied: 5}
			fmt.Fprintf(&out, "%s\n  %x\n", layout.HeaderKey(1<<63, 4095), header.Encode())
			for _, g := range goldenEntries() {
				g.entry.At = 258
				fmt.Fprintf(&out, "%s\n", layout.EntryKey(35, &g.key))
				text := hex.EncodeToString([]byte(layout.EncodeEntry(&g.entry)))
				if len(text) > 400 {
					text = text[:64] + fmt.Sprintf("… (%d bytes)", len(text)/2)
				}
				fmt.Fprintf(&out, "  %s\n", text)
			}
		case "push":
			l := graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: 5}, Type: 1}
			metric := graph.CounterRef{Vertex: l.Vertex, Metric: 2}
			pushes := newPushBuilder(&newFeeder(FeederConfig{}, nil, nil).cfg)
			before := layout.SlotHeader{Nonce: 35, Applied: 5, Timeline: 7}
			push := pushes.build(1, before, advanced(before, 10), []graph.Change{
				{
					Kind: graph.EdgeAdded, Position: 6, Slot: 1, List: l,
					Edge: edgelist.Edge{Time: 3, Neighbor: 70000, Props: labeled("a")},
				},
				{
					Kind: graph.EdgeUpdated, Position: 7, Slot: 1, List: l,
					Edge: edgelist.Edge{Time: 4, Neighbor: 70000}, OldTime: 3, OldProps: labeled("a"),
				},
				{
					Kind: graph.CounterChanged, Position: 8, Slot: 1, List: graph.ListKey{Vertex: l.Vertex},
					Counter: metric, Value: -5,
				},
				{Kind: graph.EdgeDeleted, Position: 9, Slot: 1, List: l, Edge: edgelist.Edge{Time: 4, Neighbor: 70000}},
				{
					Kind: graph.CounterChanged, Position: 10, Slot: 1, List: graph.ListKey{Vertex: l.Vertex},
					Counter: metric, Deleted: true,
				},
			})
			for i, ops := range push.args[pushFixedArgs:] {
				fmt.Fprintf(&out, "%s\n  %c %x\n", push.keys[1+i], ops[0], ops[1:])
			}
		}
		return out.String()
	})
}

func TestEntryRoundTrip(t *testing.T) {
	for _, g := range goldenEntries() {
		g.entry.At = 258
		text := layout.EncodeEntry(&g.entry)
		e, err := layout.DecodeEntry(g.key.Kind, []byte(text))
		if err != nil || layout.EncodeEntry(&e) != text {
			t.Errorf("%v: %+v, %v", g.key, e, err)
		}
	}
}

func FuzzDecodeEntry(f *testing.F) {
	for _, g := range goldenEntries() {
		f.Add(uint8(g.key.Kind), []byte(layout.EncodeEntry(&g.entry)))
	}
	f.Fuzz(newEntryChecker())
}

// constantSource returns its entry for all keys of that kind.
type constantSource struct{ entry cache.Entry }

func (s *constantSource) Load(_ context.Context, reqs []cache.Request, got []cache.Entry) error {
	for i := range reqs {
		if reqs[i].Key.Kind == s.entry.Kind {
			got[i] = s.entry
		}
	}
	return nil
}

// newEntryChecker returns a function that runs all kinds of query on a value, unless decoding rejects it.
func newEntryChecker() func(t *testing.T, kind uint8, value []byte) {
	m, source := cachetest.NewModel(1), new(constantSource)
	follower := cache.NewLogFollower(m, time.Hour, 0)
	reader := cachetest.NewReader(m, source, follower)
	l := cachetest.Like(1)
	qs := append(m.FeedPage(l, "a", 1, 9, 1<<63),
		cachetest.Query{Kind: cachetest.ListPage, List: l, Page: cache.PageQuery{Limit: 9}.AllTime()},
		cachetest.Query{Kind: cachetest.CountEdges, List: l, Page: cache.PageQuery{Until: 9}})

	return func(t *testing.T, kind uint8, value []byte) {
		e, err := layout.DecodeEntry(cache.Kind(kind), slices.Clip(value))
		if err != nil {
			return
		}
		if encoded := layout.EncodeEntry(&e); encoded != string(value) {
			t.Errorf("%x decodes to %+v, which encodes to %x", value, e, encoded)
		}
		must(t, e.Verify(&e))

		source.entry = e
		for range 2 { // The first read makes the follower track the slot.
			must(t, follower.PollOnce(t.Context()))
			_, err = reader.Read(t.Context(), cachetest.Options{}, qs, make([]cachetest.Result, len(qs)))
			must(t, err)
		}
	}
}

// corruptValues returns the golden counts and lists, cut off at each byte or with that byte replaced.
func corruptValues() (values []string) {
	for _, g := range goldenEntries() {
		if g.key.Kind == cache.KindBitmap {
			continue
		}

		value := layout.EncodeEntry(&g.entry)
		for i := layout.NumberSize; i < len(value); i++ {
			values = append(values, value[:i])
			for _, b := range []string{"\x00", "\x01", "\x08", "\x0b", "\xff"} {
				values = append(values, value[:i]+b+value[i+1:])
			}
		}
	}
	return values
}

func TestReaderToleratesCorruptValues(t *testing.T) {
	check := newEntryChecker()
	for _, value := range corruptValues() {
		check(t, uint8(cache.KindCounts), []byte(value))
		check(t, uint8(cache.KindNewestEdges), []byte(value))
	}
}

func FuzzDecodeHeader(f *testing.F) {
	f.Add([]byte(layout.SlotHeader{Nonce: 1, Applied: 2}.Encode()))
	f.Fuzz(func(t *testing.T, b []byte) {
		if p, err := layout.DecodeHeader(b); err == nil && p.Encode() != string(b) {
			t.Errorf("%x decodes to %+v, which encodes differently", b, p)
		}
	})
}

// TestNewestEdgesMemoryUsage measures Redis memory per cached edge, including the key.
func TestNewestEdgesMemoryUsage(t *testing.T) {
	c := clientOf(t, redistest.Start(t))
	conn, ctx := newRedisConn(c), context.Background()
	p := layout.SlotHeader{Nonce: 1<<47 + 1, Applied: 10}
	must(t, c.Set(ctx, layout.HeaderKey(0, 5), p.Encode(), 0).Err())
	for _, n := range []int{0, 4, 10, 100, 500, 999, 1000} {
		l := graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 1<<60 + uint64(n)}, Type: 1}
		var edges []cache.Edge
		for i := range n {
			edges = append(edges, cache.Edge{Time: int64(i), Neighbor: uint64(i)})
		}
		list := cache.NewNewestEdges(edges, uint64(n), cache.Edge{})
		k := cache.NewestEdgesKey(5, l)
		key := layout.EntryKey(p.Nonce, &k)
		r := conn.do(ctx, []call{
			{
				scriptFill, []string{layout.HeaderKey(0, 5), key},
				[]string{
					layout.EncodeNumber(uint64(p.Nonce)),
					layout.EncodeEntry(&cache.Entry{At: p.Applied, Data: list}), "3600000",
				},
			},
		})
		must(t, r[0].err)
		filled := c.MemoryUsage(ctx, key).Val()
		pushes := newPushBuilder(&newFeeder(FeederConfig{}, nil, nil).cfg)
		push := pushes.build(5, p, advanced(p, p.Applied+1), []graph.Change{
			{
				Kind: graph.EdgeAdded, Position: p.Applied + 1, Slot: 5, List: l,
				Edge: edgelist.Edge{Time: 1e6, Neighbor: 1e6},
			},
		})
		must(t, conn.do(ctx, []call{push})[0].err)
		p.Applied++
		pushed := c.MemoryUsage(ctx, key).Val()
		if string(r[0].values[0]) != "1" || filled == 0 || pushed == 0 {
			t.Fatalf("%d edges: fill returned %q; %d bytes before the push, %d after",
				n, r[0].values[0], filled, pushed)
		}
		held := min(n+1, cache.MaxNewestEdges)
		t.Logf("%4d edges: %5d bytes after fill, %5d after push, %.2f per edge",
			n, filled, pushed, float64(pushed)/float64(held))
		if n == 1000 && (float64(filled)/1000 > 20 || float64(pushed)/1000 > 20) {
			t.Errorf("full cached list takes %d bytes after fill and %d after push, want at most 20 per edge",
				filled, pushed)
		}
	}
}
