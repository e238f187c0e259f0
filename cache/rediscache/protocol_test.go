package rediscache

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/kv/kvtest/testscale"
)

func simSeeds() uint64 {
	if testscale.Long() {
		return 10_000
	}
	return testscale.LowerForShort[uint64](150, 15)
}

// The protocol must tolerate all faults at once.
func TestProtocolHolds(t *testing.T) {
	var memoryHits, redisHits uint64
	for seed := range simSeeds() {
		f := allFaults()
		f.slowLoads = seed%3 == 0
		f.feedPages = seed%4 < 2
		f.sharedSlots = seed%5 > 0
		f.tiedEdges = seed%7 == 0
		s, violation := simulate(t, seed, f, 60)
		if violation != nil {
			t.Fatalf("seed %d: %v\n%s", seed, violation, strings.Join(s.trace, "\n"))
		}

		redisHits += s.gateways[0].tier.Stats().Hits.Load()
		memoryHits += s.gateways[1].memory.Stats().Hits.Load()
	}

	if min(memoryHits, redisHits) < simSeeds() {
		t.Errorf("got %d hits in memory and %d in Redis, want at least one of each per seed", memoryHits, redisHits)
	}
}

// Breaking any one invariant must make the simulator find a violation.
func TestProtocolNeedsEachRule(t *testing.T) {
	testscale.SkipRace(t, "some violations take hundreds of seeds to find")

	for name, breakRule := range map[string]func(*simFaults){
		"split inherits the position":    func(f *simFaults) { f.storage.SplitResetsPosition = true },
		"gateways notice trims":          func(f *simFaults) { f.sharedSlots, f.hidesTrims = true, true },
		"gateways notice splits":         func(f *simFaults) { f.sharedSlots, f.hidesSplits = true, true },
		"leaders are polled":             func(f *simFaults) { f.noPolls = true },
		"polls are linearizable":         func(f *simFaults) { f.unconfirmed = true },
		"memory tier checks positions":   func(f *simFaults) { f.naiveMemory = true },
		"shared loads are checked":       func(f *simFaults) { f.naiveFlights, f.slowLoads = true, true },
		"header is read with entries":    func(f *simFaults) { f.entriesFirst = true },
		"only the feeder updates counts": func(f *simFaults) { f.countsWriters = true },
		"only fills create entries":      func(f *simFaults) { f.redis.pushCreates = true },
		"late fills are rejected":        func(f *simFaults) { f.redis.fillAnyPosition, f.slowLoads = true, true },
		"push is a compare-and-set":      func(f *simFaults) { f.redis.pushWithoutCAS = true },
		"cursor is stored in Redis":      func(f *simFaults) { f.slotCursor = true },
		"changes are applied once":       func(f *simFaults) { f.redis.reapplyOldChanges = true },
		"new header has new nonce":       func(f *simFaults) { f.oneGen = true },
		"cutoff includes the neighbor":   func(f *simFaults) { f.redis.cutoffIsTime, f.tiedEdges = true, true },
		"former labels are logged":       func(f *simFaults) { f.storage.OmitsOldLabels, f.feedPages = true, true },
		"excess labels are marked":       func(f *simFaults) { f.redis.omitsMoreLabels, f.feedPages = true, true },
		"edges are inserted in order":    func(f *simFaults) { f.redis.addAppends = true },
	} {
		t.Run(name, func(t *testing.T) {
			f := allFaults()
			breakRule(&f)

			// Goroutine scheduling varies, so no seed is sure to find a violation. Even the rarest takes only a few
			// hundred seeds on average, which makes it all but impossible to miss by chance.
			for seed := range uint64(10_000) {
				if _, violation := simulate(t, seed, f, 60); violation != nil {
					t.Logf("seed %d: %v", seed, violation)
					return
				}
			}
			t.Error("found no violation with the invariant broken")
		})
	}
}
