package background

import (
	"testing"
	"time"
)

func TestPace(t *testing.T) {
	idle, busy := NewCallers(), NewCallers()
	busy.SetElsewhere(true)

	// Each step has taken 10 ms for 100 units.
	for name, test := range map[string]struct {
		policy Policy
		step   int
		rest   time.Duration
	}{
		"no policy":                {Policy{}, 512, 0},
		"idle":                     {Policy{Callers: idle, Floor: 1000}, 512, 0},
		"idle with a low limit":    {Policy{Callers: idle, Floor: 1000, Limit: 100}, 32, 990 * ms},
		"idle with a medium limit": {Policy{Callers: idle, Floor: 1000, Limit: 20_000}, 100, 0},
		"idle with a high limit":   {Policy{Callers: idle, Floor: 1000, Limit: 1e6}, 512, 0},
		"busy":                     {Policy{Callers: busy, Floor: 1000}, 32, 90 * ms},
		"busy without a floor":     {Policy{Callers: busy}, 32, 10 * ms},
		"busy with a low limit":    {Policy{Callers: busy, Floor: 1000, Limit: 100}, 32, 990 * ms},
		"busy with a medium limit": {Policy{Callers: busy, Floor: 1000, Limit: 2000}, 32, 40 * ms},
		"busy with a high limit":   {Policy{Callers: busy, Floor: 1000, Limit: 1e6}, 32, 10 * ms},
	} {
		pace := test.policy.Pace()
		if step, rest := pace.Step(32, 512), pace.Rest(100, 10*ms); step != test.step || rest != test.rest {
			t.Errorf("%s: got a step of %d and a rest of %v, want %d and %v", name, step, rest, test.step, test.rest)
		}
	}
}
