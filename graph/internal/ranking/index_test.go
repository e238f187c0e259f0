package ranking

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
)

// model is a source in which the slot of a vertex is its ID modulo the number of slots.
type model struct {
	counts        []int64
	penalties     map[uint64]int64 // the amounts that are subtracted from counts until they leave the window
	slots         int
	scans, probes int
}

func (m *model) score(id uint64) graph.Score {
	return graph.Score{Sum: m.counts[id] - m.penalties[id], Penalty: m.penalties[id]}
}

func (m *model) count(id uint64, _ bool) (graph.Score, error) {
	m.probes++
	return m.score(id), nil
}

func (m *model) scan(_ context.Context, s graph.Slot, emit func(uint64, graph.Score)) (rows int, _ error) {
	m.scans++
	for id := int(s); id < len(m.counts); id, rows = id+m.slots, rows+1 {
		if m.counts[id] > 0 {
			emit(uint64(id), m.score(uint64(id)))
		}
	}
	return rows, nil
}

func (m *model) add(x *index, id uint64, delta int64) {
	m.counts[id] = max(0, m.counts[id]+delta)
	_ = x.changed(m, graph.Slot(int(id)%m.slots), id, func(n int64) int64 { return n + max(delta, 0) })
}

// penalize adds an edge with a negative weight.
func (m *model) penalize(x *index, id uint64, penalty int64) {
	m.penalties[id] += penalty
	m.add(x, id, 0)
}

func (m *model) top() (all []graph.RankedVertex) {
	for id := range m.counts {
		if n := m.score(uint64(id)).Sum; n > 0 {
			all = append(all, graph.RankedVertex{ID: uint64(id), Count: n})
		}
	}
	slices.SortFunc(all, func(a, b graph.RankedVertex) int { return cmp.Or(int(b.Count-a.Count), int(a.ID-b.ID)) })
	return all[:min(len(all), graph.MaxRankingSize)]
}

// verify ranks with one scan at a time. Every result must be a prefix of the true ranking.
func verify(t *testing.T, x *index, m *model) {
	t.Helper()
	for want := m.top(); ; {
		got, left, err := x.rank(t.Context(), m, time.Time{})
		isPrefix := slices.Equal(got, want[:min(len(got), len(want))])
		endedEarly := left == 0 && len(got) < len(want)
		if err != nil || !isPrefix || endedEarly {
			t.Fatalf("got %d of %d vertices (prefix: %t), %d slots left and error %v",
				len(got), len(want), isPrefix, left, err)
		}
		if left == 0 {
			return
		}
	}
}

// restarted returns what a node restores from the checkpoint of tr.
func restarted(t *testing.T, tr *tracker) *tracker {
	t.Helper()
	c, err := codec.DecodeRankingCheckpoint(tr.checkpoint(0).Encode())
	graphtest.Must(t, err)
	return restoreTracker(c)
}

func TestIndexMatchesModel(t *testing.T) {
	for seed := range uint64(8) {
		rng := rand.New(rand.NewPCG(seed, 0))
		m := &model{counts: make([]int64, 8000), slots: []int{1, 4, 16, 25}[seed%4]}
		m.penalties = map[uint64]int64{}
		tr := &tracker{slots: make([]slot, m.slots)}
		for range 10 {
			// The popular vertices change, and are sometimes all in one slot.
			base, stride, spread := rng.IntN(len(m.counts)), []int{1, m.slots}[rng.IntN(2)], 1+rng.IntN(len(m.counts))
			for range rng.IntN(6000) {
				id := (base + stride*rng.IntN(1+rng.IntN(spread))) % len(m.counts)
				m.add(&tr.index, uint64(id), []int64{1, 1, 1, -1}[rng.IntN(4)])
				if seed >= 4 && rng.IntN(4) == 0 {
					m.penalize(&tr.index, uint64(id), 2)
				}
			}
			if rng.IntN(3) == 0 {
				for id, n := range m.counts {
					if rng.IntN(4) > 0 {
						m.counts[id] = rng.Int64N(n + 1)
					}
					m.penalties[uint64(id)] = rng.Int64N(m.penalties[uint64(id)] + 1)
				}
				tr.timePassed()
			}
			verify(t, &tr.index, m)
			tracked := 0
			for _, s := range tr.slots {
				tracked += len(s.entries)
			}
			if limit := 2 * (spareEntries*m.slots + 4*graph.MaxRankingSize); tracked > limit {
				t.Fatalf("seed %d: %d vertices are tracked, want at most %d", seed, tracked, limit)
			}
			switch rng.IntN(3) {
			case 0:
				tr = restarted(t, tr)
			case 1:
				_ = tr.tighten(t.Context(), m, time.Now().Add(time.Hour))
			}
		}
	}
}

func TestSkewedWritesNeedFewReads(t *testing.T) {
	const writes = 50_000
	m := &model{counts: make([]int64, 100_000), slots: 1024}
	for id := range m.counts {
		m.counts[id] = int64(100_000 / (id + 1))
	}
	tr := &tracker{slots: make([]slot, m.slots)}
	if _, _, err := tr.rank(t.Context(), m, time.Now().Add(time.Hour)); err != nil {
		t.Fatal(err)
	}
	m.scans = 0
	rng := rand.New(rand.NewPCG(1, 0))
	for range writes {
		m.add(&tr.index, rng.Uint64N(uint64(len(m.counts))), 1)
	}
	verify(t, &tr.index, m)
	verify(t, &restarted(t, tr).index, m)
	if m.scans > 0 || m.probes > 3*graph.MaxRankingSize {
		t.Errorf("%d writes and a restart caused %d scans and %d counts", writes, m.scans, m.probes)
	}
}

// The best vertices have a count of 0 until their negative edges leave the window.
func TestControversialVerticesNeedNoScan(t *testing.T) {
	m := &model{counts: make([]int64, 20_000), penalties: map[uint64]int64{}, slots: 128}
	for id := range m.counts {
		m.counts[id] = int64(100_000 / (id + 1))
		if id < 2*m.slots {
			m.penalties[uint64(id)] = m.counts[id]
		}
	}
	tr := &tracker{slots: make([]slot, m.slots)}
	if _, _, err := tr.rank(t.Context(), m, time.Now().Add(time.Hour)); err != nil {
		t.Fatal(err)
	}
	restored := restarted(t, tr)

	m.scans = 0
	clear(m.penalties)
	tr.timePassed()
	verify(t, &tr.index, m)
	if m.scans > 0 {
		t.Errorf("the advance of the window caused %d scans", m.scans)
	}

	restored.timePassed()
	verify(t, &restored.index, m)
}

// A change never adds more to a count than maxGain says, in the current window or in a later one.
func TestMaxGain(t *testing.T) {
	const since = 2
	weights := graph.Weights{"a": 2, "b": -3, "c": -1}
	def := &graph.RankingDef{Weights: weights, Window: time.Hour}
	var edges []edgelist.Edge
	for _, labels := range [][]string{nil, {"a"}, {"b"}, {"a", "c"}, {"b", "c"}} {
		for at := range int64(4) {
			edges = append(edges, edgelist.Edge{Time: at, Props: edgelist.Attributes{Labels: labels}.Encode()})
		}
	}

	for start := int64(since); start <= 4; start++ {
		weigh := func(e edgelist.Edge) int64 {
			if e.Time < start {
				return 0
			}
			return weights.Of(e.Props)
		}
		expect := func(gain int64, kind codec.RecordKind, e edgelist.Edge) {
			rec := &codec.Record{Kind: kind, Time: e.Time, Props: e.Props, Bits: codec.SyncVisible}
			if got := maxGain(def, rec, graph.Window{Since: since, Until: def.Until(since)}); got < max(gain, 0) {
				t.Fatalf("change of kind %d to %+v: got %d, want at least %d", kind, e, got, gain)
			}
		}

		for _, e := range edges {
			expect(weigh(e), codec.RecAdd, e)
			expect(-weigh(e), codec.RecDelete, edgelist.Edge{Time: e.Time})
			for _, old := range edges {
				expect(weigh(e)-weigh(old), codec.RecUpdate, e)
				expect(weigh(e)-weigh(old), codec.RecSync, e)
				expect(weigh(e)-weigh(old), codec.RecRepaired, edgelist.Edge{Time: e.Time})
			}
		}
	}
}

func TestCheckpointForgetsDeletedVertex(t *testing.T) {
	m := &model{counts: make([]int64, 10), slots: 2}
	tr := &tracker{slots: make([]slot, m.slots)}
	m.counts[7], m.counts[3] = 1, 1
	verify(t, &tr.index, m)
	m.add(&tr.index, 7, -1)
	verify(t, &tr.index, m)
	if s := restarted(t, tr).slots[1]; len(s.entries) != 1 || s.entries[0].ID != 3 || s.rest.ID != 0 {
		t.Errorf("the checkpoint holds %+v, want only vertex 3", s)
	}
}
