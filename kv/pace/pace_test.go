package pace

import (
	"testing"
	"time"
)

const ms = time.Millisecond

func TestGauge(t *testing.T) {
	// A phase repeats its latencies for five seconds.
	type phase []time.Duration
	for _, test := range []struct {
		name                     string
		phases                   []phase
		limit                    int
		minInterval, maxInterval time.Duration
	}{
		{"no batches", nil, 1, 0, 0},
		{"fast network", []phase{{ms}}, 1, 0, ms / 2},
		{"slow network", []phase{{100 * ms, 101 * ms}}, MaxInFlight, 12 * ms, 13 * ms},
		{"busy CPU", []phase{{ms, 8 * ms, 9 * ms}}, 1, 10 * ms, maxBackoff},
		{"both", []phase{{200 * ms, 280 * ms, 290 * ms}, {200 * ms, 280 * ms, 290 * ms}}, 2, maxBackoff, maxBackoff},
		{"one stall", []phase{{ms}, {time.Minute}}, 1, 0, ms},
		{"network slows down", []phase{{ms}, {100 * ms}, {100 * ms}}, MaxInFlight, 12 * ms, 13 * ms},
		{"network recovers", []phase{{100 * ms}, {ms}}, 1, 0, ms / 2},
	} {
		var g Gauge
		now := time.Unix(0, 0)
		for _, latencies := range test.phases {
			for i, end := 0, now.Add(5*time.Second); now.Before(end); i++ {
				start := now
				now = now.Add(latencies[i%len(latencies)])
				g.Observe(start, now)
			}
		}
		if want := test.name == "busy CPU"; g.Saturated() != want {
			t.Errorf("%s: Saturated = %t, want %t", test.name, !want, want)
		}
		if g.InFlightLimit() != test.limit || g.Interval() < test.minInterval || g.Interval() > test.maxInterval {
			t.Errorf("%s: got limit %d and interval %v, want %d and %v to %v",
				test.name, g.InFlightLimit(), g.Interval(), test.limit, test.minInterval, test.maxInterval)
		}
	}
}
