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
