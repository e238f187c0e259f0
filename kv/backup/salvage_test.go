package backup

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
)

func (f archiveFixture) salvage(m *Manifest, until int64) Chain {
	f.t.Helper()
	chains, err := f.Chains(f.t.Context())
	must(f.t, err)
	chain, err := f.SalvageChain(f.t.Context(), chains, m, until)
	must(f.t, err)
	return chain
}

// Three archivers copy a shard that has a change at every time. The model is the set of changes in intact files.
func TestSalvageUsesEveryIntactCopy(t *testing.T) {
	const backupAt, end = 10, 60
	for seed := range uint64(30) {
		rng := rand.New(rand.NewPCG(seed, 0))
		f := newArchiveFixture(t)
		m := f.backup("c", backupAt, backupAt)

		intact := map[int64]bool{}
		for _, first := range []int64{0, 1, rng.Int64N(end)} {
			var s SegmentInfo
			for start := first; start <= end; start = s.Time {
				next := start + 1 + rng.Int64N(12)
				s = f.segment(s, next, uint64(start), uint64(next))
				switch fate := rng.IntN(6); {
				case fate == 0 && next < end:
					must(t, os.Remove(filepath.Join(f.location, s.name())))
				case fate == 1:
					writeFiles(t, f.location, s.name())
				default:
					for change := start + 1; change <= next; change++ {
						intact[change] = true
					}
				}
			}
		}
		want := int64(backupAt)
		for want < end && intact[want+1] {
			want++
		}

		chain := f.salvage(m, end)
		if got := min(end, max(backupAt, chain.End())); got != want {
			t.Fatalf("seed %d: the chain %v ends at %d, want %d", seed, chain, got, want)
		}
		reached := uint64(backupAt)
		must(t, f.ReadSegments(t.Context(), chain, func(s *Segment) error {
			if s.Start[0].Position > reached {
				t.Fatalf("seed %d: the chain %v lacks the change after %d", seed, chain, reached)
			}
			reached = s.End[0].Position
			return nil
		}))
	}
}

func TestSalvageSkipsLostSegmentWithoutChanges(t *testing.T) {
	f := newArchiveFixture(t)
	m := f.backup("c", 5, 50)
	a := f.segment(SegmentInfo{}, 10, 0, 100)
	empty := f.segment(a, 20, 100, 100)
	f.segment(empty, 30, 100, 100)
	must(t, os.Remove(filepath.Join(f.location, empty.name())))
	if chain := f.salvage(m, 30); chain.End() != 30 {
		t.Errorf("the chain %v ends at %d, want 30", chain, chain.End())
	}
}
