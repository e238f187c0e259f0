package diskmon

import (
	"testing"
	"time"
)

func TestFastCallsDoNotHideSlowOnes(t *testing.T) {
	var g Gauge
	for range ownRank {
		for range 500 {
			g.Record(time.Millisecond)
		}
		g.Record(500 * time.Millisecond)
		g.Sample()
	}

	g.cpu = window{} // The test may have waited for a CPU.
	if got := g.Delay().Truncate(time.Millisecond); got != 250*time.Millisecond {
		t.Errorf("Delay = %v, want 250ms", got)
	}
}

func TestWaitingForACPUIsNotADiskDelay(t *testing.T) {
	var g Gauge
	for range ownRank {
		g.disk.add(100 * time.Millisecond)
		g.cpu.add(40 * time.Millisecond)
	}

	if got := g.Delay(); got != 0 {
		t.Errorf("Delay = %v, want 0", got)
	}
}

// With three saturated nodes, a node leads again only after the holds of the other two.
func TestHoldGrowsAfterALateRelapse(t *testing.T) {
	g := Gauge{interval: time.Second}
	g.Hold()
	g.heldUntil = time.Now().Add(-2 * time.Minute)

	g.Hold()
	if g.heldFor != 4*time.Minute {
		t.Errorf("the second hold lasts %v, want 4m", g.heldFor)
	}
}
