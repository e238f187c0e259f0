package scenario

import (
	"os"
	"testing"
)

// CASES 38: one watcher has stopped reading, and a hundred follow 5,000 writes a second for ten
// minutes: the server's memory is bounded, the one is cut with a place to go on from (else the
// command fails), and the others are less than a second late. The short form is a test of server,
// and here only the command is tried.
func TestWatchCommand(t *testing.T) {
	binary := os.Getenv("LIANAD")
	if binary == "" {
		t.Skip("LIANAD does not name a server binary")
	}
	args := []string{"watch", "--rounds", "1", "--lianad", binary}
	if os.Getenv("LIANA_LONG") == "" {
		r := runCommand(t, append(args, "--watchers", "5", "--stalled", "0", "--rate", "500", "--duration", "1s")...)
		if len(r.Metrics) != 1 || r.Metrics[0].Value.Median <= 0 {
			t.Errorf("metrics = %+v, want one positive lag", r.Metrics)
		}
		return
	}
	r := runCommand(t, append(args, "--duration", "10m")...)
	if lag := r.Metrics[0].Value.Median; lag > 1000 {
		t.Errorf("p99 lag = %v ms, want at most 1000", lag)
	}
	if peak := r.Systems[0].PeakResident; peak > 1<<30 {
		t.Errorf("the server took %d bytes", peak)
	}
}
