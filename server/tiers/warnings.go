package tiers

import (
	"fmt"
	"time"
)

// behind is for how long changes may be on their way to Redis before it is remarked.
const behind = 5 * time.Second

// Warnings are what operators should know of this node's caches. Answers are right all the
// same; they cost the storage more.
func (p *Admin) Warnings() (out []string) {
	if p.Tier != nil {
		if n := p.Tier.OpenBreakers(); n > 0 {
			out = append(out, fmt.Sprintf("node %s: %s not answer this gateway: what would be cached there is read from the storage", p.Self, servers(n)))
		}
	}
	if p.Feeder == nil {
		return out
	}
	if n := p.Feeder.OpenBreakers(); n > 0 {
		out = append(out, fmt.Sprintf("node %s: %s not take the changes of its shards: what changed is read from the storage", p.Self, servers(n)))
	}
	if lag := p.Feeder.Lag(); lag > behind {
		out = append(out, fmt.Sprintf("node %s: changes of %v are not in Redis yet: what they concern is read from the storage", p.Self, lag.Round(time.Second)))
	}
	return out
}

func servers(n int) string {
	if n == 1 {
		return "a Redis server does"
	}
	return fmt.Sprintf("%d Redis servers do", n)
}
