package scenario

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/kv/kvtest/testscale"
	"github.com/lianadb/liana/server/testenv"
)

func TestBusiestNodeIsAveragedOverClusters(t *testing.T) {
	costs := []float64{1, 6, 2, 2, 1, 1}
	for nodes, want := range map[int]float64{6: 6, 3: 4} {
		if sum, busiest := sumAndBusiest(costs, nodes); sum != 13 || busiest != want {
			t.Errorf("clusters of %d: got %v and %v, want 13 and %v", nodes, sum, busiest, want)
		}
	}
}

func TestScaleOutCountsEvents(t *testing.T) {
	r := runCommand(t, "scale-out", "--lianad", lianadBinary(t), "--nodes", "3", "--likes", "4000",
		"--loads", "normal", "--rounds", "1", "--duration", "2s")
	if len(r.ScaleOut) != 2 {
		t.Fatalf("got rows %+v, want one for app and one for write", r.ScaleOut)
	}
	write := r.ScaleOut[1]
	for _, name := range []string{"client frames", "entries", "appends", "syncs", "write syscalls"} {
		if write.Events[name] <= 0 {
			t.Errorf("write counted no %s: %v", name, write.Events)
		}
	}
	if write.Events["deliveries"] != 0 || write.Efficiency != nil {
		t.Errorf("got %+v, want neither deliveries nor a control for one shard on three nodes", write)
	}
}

func TestGatewaysReportHitsAndFlush(t *testing.T) {
	testscale.RequireLong(t, "the benchmark takes most of a minute")
	requireRedis(t)
	r := runCommand(t, "gateways", "--lianad", lianadBinary(t), "--gateways", "1,2", "--shards", "1",
		"--likes", "4000", "--rounds", "1", "--duration", "500ms")
	if len(r.ScaleOut) != 2+flushRounds {
		t.Fatalf("got rows %+v, want one for each number of gateways and for each round of the flush", r.ScaleOut)
	}
	for i, row := range r.ScaleOut[:2] {
		if got, want := len(row.NodeCPU), controlNodes+i+1; got != want {
			t.Errorf("%s: measured %d processes, want %d", row.Load, got, want)
		}
		if row.HitPercent == nil || *row.HitPercent <= 0 || row.Events["Redis round trips"] <= 0 {
			t.Errorf("got %+v, want a hit rate and round trips to Redis", row)
		}
	}
	misses := 0.0
	for _, row := range r.ScaleOut[2:] {
		misses += row.Events["Redis misses"]
	}
	if misses == 0 {
		t.Error("Redis had no misses after the flush")
	}
}

func TestLatencyReportsStallsAndRoundTrips(t *testing.T) {
	testscale.RequireLong(t, "the benchmark takes most of a minute")
	testenv.Root(t)
	testenv.Program(t, "unshare")
	r := runCommand(t, "latency", "--lianad", lianadBinary(t), "--rtt", "20ms", "--duration", "1500ms")
	stalls, likes := 0, 0
	for _, m := range r.Metrics {
		if strings.Contains(m.Name, "stalls: ") {
			stalls++
		}
		if m.Unit != "round trips" {
			continue
		}
		likes++
		if m.Value.Median < 1 { // A commit cannot be faster unless it avoids the delay.
			t.Errorf("%s: got %v round trips, want at least 1", m.Name, m.Value.Median)
		}
	}
	if stalls != 12 || likes != 4 {
		t.Errorf("got %d results for stalls and %d for likes, want 12 and 4", stalls, likes)
	}
}
