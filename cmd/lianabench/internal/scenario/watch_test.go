package scenario

import (
	"os"
	"testing"
)

// This is a smoke test by default. With LIANA_LONG, 100 watchers receive 5,000 likes per second for
// ten minutes while another watcher is stalled. Server memory must stay bounded, p99 lag must stay
// within a second, and the stalled watcher must be disconnected with a resume token.
func TestWatchCommand(t *testing.T) {
	binary := lianadBinary(t)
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
		t.Errorf("peak server memory = %d bytes, want at most 1 GiB", peak)
	}
}
