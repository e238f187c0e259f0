package scenario

import (
	"os"
	"testing"
)

func TestKafkaCommand(t *testing.T) {
	binary := os.Getenv("LIANAD")
	if binary == "" {
		t.Skip("set LIANAD to the path of a lianad binary")
	}
	r := runCommand(t, "kafka", "--rounds", "1", "--lianad", binary, "--rate", "500", "--duration", "1s")
	if len(r.Metrics) != 2 || r.Metrics[0].Value.Median <= 0 {
		t.Errorf("metrics = %+v, want two positive lags", r.Metrics)
	}
}
