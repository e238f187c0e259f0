package scenario

import (
	"testing"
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
