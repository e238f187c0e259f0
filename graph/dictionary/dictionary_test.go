package dictionary

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/pagecache"
)

// laggingStore has an empty follower, so only linearizable reads find its rows.
type laggingStore struct {
	rows   map[graph.Vertex]string
	calls  int
	onCall func()
	remote bool
}

func (s *laggingStore) IsLocal(graph.Slot) bool { return !s.remote }
func (s *laggingStore) IsStandby() bool         { return false }

func (s *laggingStore) probe(ids []graph.StringID, current, create bool) (internal []uint64, _ error) {
	s.calls++
	if s.onCall != nil {
		s.onCall()
	}
	for _, id := range ids {
		v, found, _ := id.Probe(func(v graph.Vertex) (string, error) { return s.rows[v], nil })
		if create {
			s.rows[v] = id.Text
		} else if !found || !current {
			v = id.Placeholder()
		}
		internal = append(internal, v.ID)
	}
	return internal, nil
}

func (s *laggingStore) LookupIDs(_ context.Context, ro graph.ReadOptions, ids []graph.StringID) ([]uint64, error) {
	return s.probe(ids, ro.Level == graph.Linearizable, false)
}

func (s *laggingStore) InternIDs(_ context.Context, ids []graph.StringID) ([]uint64, error) {
	return s.probe(ids, true, true)
}

func (s *laggingStore) LookupStrings(
	_ context.Context, ro graph.ReadOptions, vertices []graph.Vertex,
) ([]string, error) {
	s.calls++
	texts := make([]string, len(vertices))
	for i, v := range vertices {
		if ro.Level == graph.Linearizable {
			texts[i] = s.rows[v]
		}
	}
	return texts, nil
}

func (s *laggingStore) newNode() *Dictionary {
	return New(Config{}, graph.NewMetadata(nil, nil, time.Now), s)
}

func resolve(t *testing.T, d *Dictionary, text string, create bool, opts graph.ReadOptions) graph.Vertex {
	t.Helper()
	b := d.NewBatch()
	b.Add(1, text, create)
	if _, err := b.Resolve(t.Context(), opts); err != nil {
		t.Fatal(err)
	}
	return graph.Vertex{Type: 1, ID: b.IDs()[0]}
}

func TestStaleMissIsConfirmedIfRequired(t *testing.T) {
	s := &laggingStore{rows: map[graph.Vertex]string{}}
	alice := resolve(t, s.newNode(), "alice", true, graph.ReadOptions{})
	for _, opts := range []graph.ReadOptions{{Token: &graph.Token{}}, {Level: graph.Linearizable}} {
		d := s.newNode()
		if v := resolve(t, d, "alice", false, graph.ReadOptions{}); !v.IsPlaceholder() {
			t.Error("a read without a token went to the leader")
		}
		if v := resolve(t, d, "alice", false, opts); v != alice {
			t.Errorf("%+v: got %v, want %v", opts, v, alice)
		}
		if calls := s.calls; resolve(t, d, "alice", false, opts) != alice || s.calls != calls {
			t.Error("a repeated read was not served from the cache")
		}
	}
	texts, err := s.newNode().Strings(t.Context(), []graph.Vertex{alice, alice})
	if fmt.Sprint(texts) != "[alice alice]" {
		t.Errorf("Strings: got %q, %v", texts, err)
	}
}

func TestUnknownIDTakesOneRoundTrip(t *testing.T) {
	s := &laggingStore{rows: map[graph.Vertex]string{}, remote: true}
	alice := resolve(t, s.newNode(), "alice", true, graph.ReadOptions{})
	for i, opts := range []graph.ReadOptions{{}, {Token: &graph.Token{}}, {Level: graph.Linearizable}} {
		s.calls = 0
		if v := resolve(t, s.newNode(), "bob", false, opts); !v.IsPlaceholder() || s.calls != 1 {
			t.Errorf("%+v: got %v after %d calls, want a placeholder after one", opts, v, s.calls)
		}
		if v := resolve(t, s.newNode(), "alice", false, opts); i > 0 && v != alice {
			t.Errorf("%+v: got %v, want %v", opts, v, alice)
		}
	}
}

// Stored data depends on these values.
func TestInternalIDsAreStable(t *testing.T) {
	id := new(laggingStore).newNode().StringID(1, "alice")
	var candidates []uint64
	last, _, _ := id.Probe(func(v graph.Vertex) (string, error) {
		candidates = append(candidates, v.ID)
		if graph.SlotOf(v) != id.Slot() || v.IsPlaceholder() {
			t.Errorf("candidate %v is a placeholder or is not in slot %d", v, id.Slot())
		}
		return "taken", nil
	})
	if got, want := fmt.Sprint(candidates[:2]), "[14610403491590884847 12531589399510540431]"; got != want {
		t.Errorf("got candidates %s, want %s", got, want)
	}
	if !last.IsPlaceholder() || graph.SlotOf(last) != id.Slot() {
		t.Errorf("got %v, want a placeholder in slot %d", last, id.Slot())
	}
}

func TestCacheIsBoundedAndKeepsHotEntries(t *testing.T) {
	const capacity = 5000
	d := New(Config{Cache: pagecache.New(capacity * 66)}, nil, nil)
	for i := range uint64(10 * capacity) {
		d.cache.PutStringID(graph.Vertex{ID: i}, "a")
		if d.cachedText(graph.Vertex{}, "") != "a" {
			t.Fatalf("entry %d evicted the hot entry", i)
		}
	}
	n := 0
	for i := range uint64(10 * capacity) {
		n += len(d.cachedText(graph.Vertex{ID: i}, "a"))
	}
	if n > capacity {
		t.Errorf("the cache has %d entries, want at most %d", n, capacity)
	}
}

func TestCacheReturnsTheLatestStringOrNothing(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	d, model := New(Config{Cache: pagecache.New(2 << 20)}, nil, nil), map[graph.Vertex]string{}
	vertex := func() graph.Vertex { return graph.Vertex{Type: graph.VertexType(rng.IntN(2)), ID: rng.Uint64N(8000)} }
	for i := range 50_000 {
		v := vertex()
		if model[v] == "" || rng.IntN(100) == 0 {
			model[v] = fmt.Sprintf("%0*d", rng.IntN(graph.MaxStringID+1), i)
		}
		for range 3 { // A full cache admits a string when it is used again.
			d.cache.PutStringID(v, model[v])
		}
		if got := d.cachedText(v, model[v]); got != model[v] {
			t.Fatalf("step %d: got %q directly after adding %q", i, got, model[v])
		}
		v = vertex()
		if got := d.cachedText(v, "other"); got != "" && got != model[v] {
			t.Fatalf("step %d: got %q for vertex %v, want %q", i, got, v, model[v])
		}
	}
}
