package shard

import (
	"testing"
	"time"
)

func TestFreshnessFollowsAppliedIndex(t *testing.T) {
	var f freshness
	start := time.Now().Add(-time.Hour)
	for i := range uint64(4) {
		f.addMark(freshnessMark{10 * i, start.Add(time.Duration(i) * time.Minute)})
	}
	for i := range uint64(4) {
		f.setApplied(10*i + 9)
		if got := f.since.Load().Sub(start); got != time.Duration(i)*time.Minute {
			t.Errorf("at index %d: unexpected freshness %v", 10*i+9, got)
		}
	}
}
