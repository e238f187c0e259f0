package backup

import "testing"

// A binary of feature level 1 refuses a manifest with a field that it does not know.
func TestTotalsAreRecordedOnlyFromTheirLevelOn(t *testing.T) {
	totals := &Totals{Lists: 1, Edges: 2, Counters: 3}
	for level, want := range map[uint32]*Totals{1: nil, 2: totals} {
		m := &Manifest{FeatureLevel: level}
		m.MarkVerified(totals)
		if !m.Verified || m.Totals != want {
			t.Errorf("level %d: got %+v, want a verified backup with the totals %v", level, m, want)
		}
	}
}
