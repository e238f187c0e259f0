package counter

import (
	"maps"
	"math/rand/v2"
	"testing"
)

// Later writes, overlay versions and commits do not affect reads at an earlier version.
func TestOverlayVersionsAreImmutable(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewPCG(seed, 0))
	r := newHarness(t, testConfig())
	type snapshot struct {
		overlay *Overlay
		version uint64
		values  map[int]int64 // counters modified since the last commit; 0 means deleted
	}
	var seen []snapshot
	now := map[int]int64{}
	for version := uint64(1); version <= 300; version++ {
		for range rng.IntN(4) {
			id := rng.IntN(6)
			if rng.IntN(4) > 0 {
				now[id] = r.incr(Edit{Ref: ref(id, 0), Value: 1}, 1).Value
			} else if existed, err := remove(r.State, ref(id, 0), 1); err != nil {
				t.Fatal(err)
			} else if existed {
				now[id] = 0
			}
		}
		if rng.IntN(10) == 0 {
			r.commit()
			clear(now)
			continue
		}
		seen = append(seen, snapshot{r.PublishOverlay(version), version, maps.Clone(now)})
	}
	for _, s := range seen {
		for id := range 6 {
			row, found := s.overlay.Get(ref(id, 0).Row, s.version)
			want, changed := s.values[id]
			got := int64(0)
			if row != nil {
				parsed, err := ParseRow(row)
				if err != nil {
					t.Fatal(err)
				}
				got = parsed.Get(0, 1).Value
			}
			if found != changed || got != want {
				t.Fatalf("version %d, counter %d: got %d (found %v), want %d (found %v)",
					s.version, id, got, found, want, changed)
			}
		}
	}
}
