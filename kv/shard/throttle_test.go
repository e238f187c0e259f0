package shard

import (
	"fmt"
	"testing"
	"time"
)

func TestThrottle(t *testing.T) {
	p := throttle{rate: 1000}
	now := time.Unix(0, 0)
	for i, c := range []struct {
		after time.Duration
		bytes int
		wait  time.Duration
	}{
		{0, 100, 0},                         // the first goes at once
		{0, 100, 100 * time.Millisecond},    // behind it
		{0, 500, 200 * time.Millisecond},    // two transfers share it
		{700 * time.Millisecond, 50, 0},     // what was not used is not saved up
		{10 * time.Second, 9000, 0},         // a huge one
		{0, 1, longestPause},                // waits no longer than that
		{longestPause, 1, time.Millisecond}, // and what it did not wait is forgiven
		{time.Hour, 1000, 0},                //
		{0, 1000, time.Second},              //
		{500 * time.Millisecond, 1, 1500 * time.Millisecond},
	} {
		now = now.Add(c.after)
		if got := p.reserve(c.bytes, now); got.Round(time.Millisecond) != c.wait {
			t.Errorf("%d: wait %v, want %v", i, got, c.wait)
		}
	}
	if none := (&throttle{}); none.reserve(1<<40, now) != 0 || none.reserve(1, now) != 0 {
		t.Error("without a bound there is a wait")
	}
}

func TestSnapshotsAreThrottled(t *testing.T) {
	const rate = 100 << 10
	tc := newCluster(t, 3, func(c *NodeConfig) {
		keepOneEntry(c)
		c.Limits.TransferBytes = rate
	}).bootstrap()
	tc.waitForConvergence()
	tc.isolate(true, 3)
	for i := range 100 {
		tc.add(fmt.Sprintf("%01900d", i))
	}
	for _, r := range tc.nodes[:2] {
		tc.must(r.node.Truncate(true))
	}
	tc.isolate(false, 3)
	start := time.Now()
	tc.add("a")
	tc.waitForConvergence()
	if tc.nodes[2].shards[1].Status().SnapshotsInstalled == 0 {
		t.Fatal("no snapshot was sent")
	}
	// The snapshot has about 190 kB.
	if elapsed, minimum := time.Since(start), 1500*time.Millisecond; elapsed < minimum {
		t.Errorf("190 kB at %d bytes per second took only %v", rate, elapsed)
	}
}
