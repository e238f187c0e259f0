package cache

import "testing"

func TestNewestNeedsEnoughCachedEdges(t *testing.T) {
	edges := []Edge{{Time: 1, Neighbor: 9}, {Time: 2, Neighbor: 8}}
	for _, c := range []struct {
		total uint64
		n     int
		known bool
	}{{2, 3, true}, {5, 2, true}, {5, 3, false}} {
		result, known := (&NewestEdges{Edges: edges, Total: c.total, Cutoff: edges[0], HasProps: true}).newest(c.n)
		keys, err := result.Newest()
		wrongKeys := known && (err != nil || len(keys) != 2 || keys[0].ID != 8 || keys[1].Time != 1)
		if known != c.known || wrongKeys {
			t.Errorf("%+v: got %v, %t, %v", c, keys, known, err)
		}
	}
}

func TestNewestEdgesServePagesWithoutProperties(t *testing.T) {
	w := &NewestEdges{Edges: []Edge{{Time: 1, Neighbor: 7}}, Total: 1, HasProps: true}
	for _, omit := range []bool{false, true} {
		q := PageQuery{Limit: 5, OmitProps: omit}.AllTime()
		if _, _, known := w.page(&q); known != omit {
			t.Errorf("with OmitProps = %t, known = %t", omit, known)
		}
	}
}
