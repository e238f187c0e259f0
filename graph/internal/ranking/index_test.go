package ranking

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
)

// model is a source in which the slot of a vertex is its ID modulo the number of slots.
type model struct {
	counts        []int64
	slots         int
	scans, probes int
}

func (m *model) count(id uint64, _ bool) (int64, error) {
	m.probes++
	return m.counts[id], nil
}

func (m *model) scan(_ context.Context, s graph.Slot, emit func(graph.RankedVertex)) (rows int, _ error) {
	m.scans++
	for id := int(s); id < len(m.counts); id, rows = id+m.slots, rows+1 {
		if m.counts[id] > 0 {
			emit(graph.RankedVertex{ID: uint64(id), Count: m.counts[id]})
		}
	}
	return rows, nil
}

func (m *model) add(x *index, id uint64, delta int64) {
	m.counts[id] = max(0, m.counts[id]+delta)
	_ = x.changed(m, graph.Slot(int(id)%m.slots), id, func(n int64) int64 { return n + max(delta, 0) })
}

func (m *model) top() (all []graph.RankedVertex) {
	for id, n := range m.counts {
		if n > 0 {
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

func TestIndexMatchesModel(t *testing.T) {
	for seed := range uint64(4) {
		rng := rand.New(rand.NewPCG(seed, 0))
		m := &model{counts: make([]int64, 8000), slots: []int{1, 4, 16, 25}[seed%4]}
		tr := &tracker{index: index{slots: make([]slot, m.slots)}}
		for range 10 {
			// The popular vertices change, and are sometimes all in one slot.
			base, stride, spread := rng.IntN(len(m.counts)), []int{1, m.slots}[rng.IntN(2)], 1+rng.IntN(len(m.counts))
			for range rng.IntN(6000) {
				id := (base + stride*rng.IntN(1+rng.IntN(spread))) % len(m.counts)
				m.add(&tr.index, uint64(id), []int64{1, 1, 1, -1}[rng.IntN(4)])
			}
			if rng.IntN(3) == 0 {
				for id, n := range m.counts {
					m.counts[id] = rng.Int64N(n + 1)
				}
				tr.countsMayHaveFallen()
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
				tr = restoreTracker(tr.checkpoint())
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
	tr := &tracker{index: index{slots: make([]slot, m.slots)}}
	if _, _, err := tr.rank(t.Context(), m, time.Now().Add(time.Hour)); err != nil {
		t.Fatal(err)
	}
	m.scans = 0
	rng := rand.New(rand.NewPCG(1, 0))
	for range writes {
		m.add(&tr.index, rng.Uint64N(uint64(len(m.counts))), 1)
	}
	verify(t, &tr.index, m)
	verify(t, &restoreTracker(tr.checkpoint()).index, m)
	if m.scans > 0 || m.probes > 3*graph.MaxRankingSize {
		t.Errorf("%d writes and a restart caused %d scans and %d counts", writes, m.scans, m.probes)
	}
}

func TestCheckpointForgetsDeletedVertex(t *testing.T) {
	m := &model{counts: make([]int64, 10), slots: 2}
	tr := &tracker{index: index{slots: make([]slot, m.slots)}}
	m.counts[7], m.counts[3] = 1, 1
	verify(t, &tr.index, m)
	m.add(&tr.index, 7, -1)
	verify(t, &tr.index, m)
	if s := restoreTracker(tr.checkpoint()).slots[1]; len(s.entries) != 1 || s.entries[0].ID != 3 || s.rest.ID != 0 {
		t.Errorf("the checkpoint holds %+v, want only vertex 3", s)
	}
}
