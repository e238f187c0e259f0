package ranking

import (
	"maps"
	"slices"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
)

func TestSummaryContinuesFromMatchingCheckpoints(t *testing.T) {
	totalsAt := func(pos graph.Position) []byte {
		return codec.TotalsCheckpoint{Position: pos, Slots: []codec.SlotTotals{{Known: true}}}.Encode()
	}
	rankingAt := func(pos graph.Position) []byte {
		return codec.RankingCheckpoint{Position: pos, Slots: []codec.RankingSlot{{Known: true}}}.Encode()
	}

	for name, test := range map[string]struct {
		stored      map[string][]byte
		rankings    []string
		knowsTotals bool
	}{
		"one position": {
			stored:      map[string][]byte{codec.TotalsKey: totalsAt(7), "1": rankingAt(7), "2": rankingAt(7)},
			rankings:    []string{"1", "2"},
			knowsTotals: true,
		},
		"a ranking at another position": {
			stored:      map[string][]byte{codec.TotalsKey: totalsAt(7), "1": rankingAt(6), "2": rankingAt(7)},
			rankings:    []string{"2"},
			knowsTotals: true,
		},
		"totals under the empty key": {
			stored:   map[string][]byte{"": totalsAt(9), "1": rankingAt(7), "2": rankingAt(7)},
			rankings: []string{"1", "2"},
		},
		"malformed rows": {
			stored:   map[string][]byte{codec.TotalsKey: rankingAt(9), "1": totalsAt(7), "2": rankingAt(7)},
			rankings: []string{"2"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			store := kvtest.NewMem(nil)
			b := store.NewBatch()
			defer b.Close()
			for key, row := range test.stored {
				graphtest.Must(t, b.Set(codec.RankingCheckpointKey(3, key), row))
			}
			graphtest.Must(t, b.Commit(kv.NoSync))

			s := NewService(nil, nil, store, nil)
			graphtest.Must(t, s.load())
			sum := s.summary(3)
			rankings := slices.Sorted(maps.Keys(sum.trackers))
			_, unknown := sum.totals.sum()
			if sum.position != 7 || !slices.Equal(rankings, test.rankings) || (unknown == 0) != test.knowsTotals {
				t.Fatalf("got position %d, the rankings %q and %d unknown slots", sum.position, rankings, unknown)
			}

			// The next checkpoints replace all stored ones.
			for _, tr := range sum.trackers {
				graphtest.Must(t, tr.sort(nil))
			}
			graphtest.Must(t, s.save())

			var keys []string
			graphtest.Must(t, kv.ForEach(store, codec.RankingCheckpointSpan(), func(k, _ []byte) error {
				_, key := codec.ParseRankingCheckpointKey(k)
				keys = append(keys, key)
				return nil
			}))
			if want := append([]string{codec.TotalsKey}, test.rankings...); !slices.Equal(keys, want) {
				t.Errorf("the store has the checkpoints %q, want %q", keys, want)
			}
		})
	}
}
