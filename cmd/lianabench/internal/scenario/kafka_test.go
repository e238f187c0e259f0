package scenario

import (
	"testing"
)

func TestKafkaCommand(t *testing.T) {
	binary := lianadBinary(t)
	r := runCommand(t, "kafka", "--rounds", "1", "--lianad", binary, "--rate", "500", "--duration", "1s")
	if len(r.Metrics) != 2 || r.Metrics[0].Value.Median <= 0 {
		t.Errorf("metrics = %+v, want two positive lags", r.Metrics)
	}
}
