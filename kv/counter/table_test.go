package counter

import (
	"maps"
	"math/rand/v2"
	"sync"
	"testing"
)

// Readers take no lock, so they must get their version while rows are added and changed, and while the table grows.
func TestOverlayMatchesModelDuringWrites(t *testing.T) {
	const counters, versions, readers = 600, 150, 3
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewPCG(seed, 0))

	type snapshot struct {
		overlay *Overlay
		version uint64
		changed map[int]int64 // the counters that were modified since the last commit
	}
	check := func(s snapshot) {
		for id := range counters {
			var got int64
			b, found := s.overlay.Get(ref(id, 0).Row, s.version)
			if row, err := ParseRow(b); err == nil {
				got = row.Get(0, 1).Value
			}

			if want, changed := s.changed[id]; found != changed || got != want {
				t.Errorf("version %d, counter %d: got %d (found %v), want %d (found %v)",
					s.version, id, got, found, want, changed)
				return
			}
		}
	}

	snapshots := make(chan snapshot)
	var running sync.WaitGroup
	defer running.Wait()
	defer close(snapshots)
	for range readers {
		running.Go(func() {
			for s := range snapshots {
				check(s)
			}
		})
	}

	h := newHarness(t, testConfig())
	values, changed := map[int]int64{}, map[int]int64{}
	for version := range uint64(versions) {
		for range rng.IntN(20) {
			id := rng.IntN(counters)
			if rng.IntN(4) == 0 { // A row that is only read enters the table too.
				h.wantValue(ref(id, 0), 1, Counter{Value: values[id], Exists: values[id] > 0})
				continue
			}

			h.incr(Edit{Ref: ref(id, 0), Value: 1}, 1)
			values[id]++
			changed[id] = values[id]
		}

		snapshots <- snapshot{h.PublishOverlay(version), version, maps.Clone(changed)}
		if version%60 == 59 {
			h.commit()
			clear(changed)
		}
	}
}

func TestRowTableSeparatesKeysWithEqualHashes(t *testing.T) {
	const hash = 1<<64 - 1 // The probes wrap around.
	var table rowTable
	table.init(0)

	rows := make([]bufferedRow, 40)
	for i := range rows {
		rows[i].key = []byte{byte(i)}
		if table.find(rows[i].key, hash) != nil {
			t.Fatalf("found row %d before it was added", i)
		}
		table.add(&rows[i], hash, i)
	}

	for i := range rows {
		if table.find(rows[i].key, hash) != &rows[i] {
			t.Errorf("did not find row %d", i)
		}
	}
}
