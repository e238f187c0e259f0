package rediscache

import (
	"os"
	"strings"
	"testing"
)

func simSeeds() uint64 {
	if os.Getenv("LIANA_LONG") != "" {
		return 10_000
	}
	return 150
}

// The protocol bears all faults at once.
func TestProtocolHolds(t *testing.T) {
	for seed := range simSeeds() {
		if trace, violation := simulate(t, seed, allFaults(), 60); violation != nil {
			t.Fatalf("seed %d: %v\n%s", seed, violation, strings.Join(trace, "\n"))
		}
	}
}

// Each rule is needed: without it the simulator finds a wrong answer.
func TestProtocolNeedsEachRule(t *testing.T) {
	// Where to begin, so that the rare ones are found at once; any start does.
	first := map[string]uint64{
		"F3 a fill is at or past h": 3530, "L1 the floor is a whole key": 3326,
	}
	for name, breakRule := range map[string]func(*simFaults){
		"V2 the counter is inherited":       func(f *simFaults) { f.storage.SplitResetsPosition = true },
		"V3 a timeline a restore":           func(f *simFaults) { f.storage.RestoreKeepsTimeline = true },
		"R1 polls":                          func(f *simFaults) { f.noPolls = true },
		"R1 confirmed leaders":              func(f *simFaults) { f.unconfirmed = true },
		"R2 positions on hot copies":        func(f *simFaults) { f.naiveMemory = true },
		"R3 a flight's result is looked at": func(f *simFaults) { f.naiveFlights = true },
		"R4 p is read before the entries":   func(f *simFaults) { f.entriesFirst = true },
		"F1 only the feeder writes rows":    func(f *simFaults) { f.rowWriters = true },
		"F2 only a fill creates":            func(f *simFaults) { f.redis.pushCreates = true },
		"F3 a fill is at or past h":         func(f *simFaults) { f.redis.fillAnyPosition = true },
		"F4 h moves by compare and set":     func(f *simFaults) { f.redis.pushWithoutCAS = true },
		"F4 the cursor is h":                func(f *simFaults) { f.slotCursor = true },
		"F3 a change newer than the entry":  func(f *simFaults) { f.redis.reapplyOldChanges = true },
		"F5 a new gen for a new p":          func(f *simFaults) { f.oneGen = true },
		"L1 the floor is a whole key":       func(f *simFaults) { f.redis.floorIsTime = true },
		"L1 an add may be an insertion":     func(f *simFaults) { f.redis.addAppends = true },
	} {
		t.Run(name, func(t *testing.T) {
			f := allFaults()
			breakRule(&f)
			for i := range 2000 + simSeeds() {
				seed := first[name] + i
				if i%2 == 1 { // a seed does not settle the order of goroutines: what it found once it may miss now and then
					seed = first[name] + i/2%32
				}
				if _, violation := simulate(t, seed, f, 60); violation != nil {
					t.Logf("seed %d: %v", seed, violation)
					return
				}
			}
			t.Error("nothing goes wrong without it")
		})
	}
}
