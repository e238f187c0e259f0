package cache

import (
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

func TestNewestNeedsEnoughCachedEdges(t *testing.T) {
	edges := []Edge{{Time: 1, Neighbor: 9}, {Time: 2, Neighbor: 8, OmitsProps: true}}
	for _, c := range []struct {
		total uint64
		n     int
		known bool
	}{{2, 3, true}, {5, 2, true}, {5, 3, false}} {
		result, known := NewNewestEdges(edges, c.total, edges[0]).newest(c.n, "")
		keys, err := result.Newest()
		wrongKeys := known && (err != nil || len(keys) != 2 || keys[0].ID != 8 || keys[1].Time != 1)
		if known != c.known || wrongKeys {
			t.Errorf("%+v: got %v, %t, %v", c, keys, known, err)
		}
	}
}

func TestNewestEdgesServePagesWithoutProperties(t *testing.T) {
	w := NewNewestEdges([]Edge{{Time: 1, Neighbor: 7, OmitsProps: true}}, 1, Edge{})
	for _, omit := range []bool{false, true} {
		q := PageQuery{Limit: 5, OmitProps: omit}.AllTime()
		if _, _, known := w.page(&q); known != omit {
			t.Errorf("with OmitProps = %t, known = %t", omit, known)
		}
	}
}

func TestLocateMatchesLinearSearch(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	ids := []uint64{0, math.MaxUint64, 1 << 63, 1 << 53, 1<<53 + 1}
	for i := range uint64(MaxNewestEdges) {
		ids = append(ids, i+1, r.Uint64())
	}

	for _, n := range []int{0, 1, 4, 50, MaxNewestEdges} {
		var edges []Edge
		for i, id := range ids[:n] {
			edges = append(edges, Edge{Time: int64(i), Neighbor: id, Props: strings.Repeat("p", i%7)})
		}
		list := NewNewestEdges(edges, uint64(n), Edge{})

		// The list is searched for present, absent and repeated neighbors.
		var indexes [maxLocated]int
		for probes := range slices.Chunk(slices.Concat(ids[:5], ids), maxLocated) {
			list.locate(probes, &indexes)
			for i, id := range probes {
				if want := slices.Index(ids[:n], id); indexes[i] != want {
					t.Fatalf("%d edges: neighbor %d has index %d, want %d", n, id, indexes[i], want)
				}
			}
		}
	}
}
