package counter

import (
	"maps"
	"math/rand/v2"
	"testing"
)

// Each number goes on to show the rows as they were when it was given, whatever is changed, shown
// and cut after it.
func TestWhatWasShownStays(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewPCG(seed, 0))
	r := newRig(t, testConfig())
	type sight struct {
		shown  *Overlay
		number uint64
		values map[int]int64 // of what was changed since the cut; 0: it was removed
	}
	var seen []sight
	now := map[int]int64{}
	for number := uint64(1); number <= 300; number++ {
		for range rng.IntN(4) {
			id := rng.IntN(6)
			if rng.IntN(4) > 0 {
				now[id] = r.incr(Increment{Ref: ref(id, 0), Delta: 1}, at(1)).Value
			} else if existed, err := r.Delete(ref(id, 0), at(1)); err != nil {
				t.Fatal(err)
			} else if existed {
				now[id] = 0
			}
		}
		if rng.IntN(10) == 0 {
			r.cut()
			clear(now)
			continue
		}
		seen = append(seen, sight{r.PublishOverlay(number), number, maps.Clone(now)})
	}
	for _, s := range seen {
		for id := range 6 {
			row, known := s.shown.Get(ref(id, 0).Row, s.number)
			want, changed := s.values[id]
			got := int64(0)
			if row != nil {
				parsed, err := ParseRow(row)
				if err != nil {
					t.Fatal(err)
				}
				got = parsed.Get(0, 1).Value
			}
			if known != changed || got != want {
				t.Fatalf("number %d shows counter %d as %d (%v), want %d (%v)", s.number, id, got, known, want, changed)
			}
		}
	}
}
