package scenario

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/kv/kvtest/testscale"
)

func TestRestartNeedsNoSnapshot(t *testing.T) {
	testscale.RequireLong(t, "the benchmark takes most of a minute")
	r := runCommand(t, "restart", "--lianad", lianadBinary(t),
		"--likes", "20000", "--missed", "10000", "--rate", "100", "--downtime", "2s")

	restarts := 0
	for _, m := range r.Metrics {
		if strings.HasSuffix(m.Name, "catch-up time") && m.Value.Median > 0 {
			restarts++
		}
	}
	if restarts != 5 {
		t.Errorf("got the metrics %+v, want 5 catch-up times", r.Metrics)
	}
}
