package tiers

import (
	"fmt"
	"time"
)

// lagWarningThreshold is for how long changes may be on their way to Redis before it is remarked.
const lagWarningThreshold = 5 * time.Second

// Warnings are what operators should know of this node's caches. Answers are right all the
// same; they cost the storage more.
func (a *Admin) Warnings() (out []string) {
	if a.Tier != nil {
		if n := a.Tier.OpenBreakers(); n > 0 {
			out = append(out, fmt.Sprintf("node %s: %s not answer this gateway: what would be cached there is read from the storage", a.Self, formatServers(n)))
		}
	}
	if a.Feeder == nil {
		return out
	}
	if n := a.Feeder.OpenBreakers(); n > 0 {
		out = append(out, fmt.Sprintf("node %s: %s not take the changes of its shards: what changed is read from the storage", a.Self, formatServers(n)))
	}
	if lag := a.Feeder.Lag(); lag > lagWarningThreshold {
		out = append(out, fmt.Sprintf("node %s: changes of %v are not in Redis yet: what they concern is read from the storage", a.Self, lag.Round(time.Second)))
	}
	return out
}

func formatServers(n int) string {
	if n == 1 {
		return "a Redis server does"
	}
	return fmt.Sprintf("%d Redis servers do", n)
}
