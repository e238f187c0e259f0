package tiers

import (
	"fmt"
	"time"
)

const lagWarningThreshold = 5 * time.Second

// Warnings describes this node's cache problems. Such problems increase the load on storage but do
// not affect correctness.
func (a *Admin) Warnings() (out []string) {
	if a.IsStandby() {
		return nil // A breaker can stay open, because a standby sends nothing to Redis.
	}

	if a.Follower != nil && a.Follower.Err() != nil {
		out = append(out, fmt.Sprintf("node %s: %v", a.Self, a.Follower.Err()))
	}
	if a.Copies != nil && a.Copies.LacksMemory() {
		vertices, _ := a.Copies.Size()
		out = append(out, fmt.Sprintf("node %s: the counts that clients read do not fit in memory, "+
			"which holds those of %d vertices, so pages wait for other nodes; "+
			"raise cache.max_count_copies if it is set, or else --memory, and restart the node", a.Self, vertices))
	}
	if a.Tier != nil {
		if n := a.Tier.OpenBreakers(); n > 0 {
			out = append(out, fmt.Sprintf("node %s: cannot read from %s; reads fall back to storage",
				a.Self, formatServers(n)))
		}
	}

	if a.Feeder == nil {
		return out
	}
	if n := a.Feeder.OpenBreakers(); n > 0 {
		out = append(out, fmt.Sprintf("node %s: cannot write changes to %s; reads of changed data fall back to storage",
			a.Self, formatServers(n)))
	}
	if lag := a.Feeder.Lag(); lag > lagWarningThreshold {
		out = append(out, fmt.Sprintf("node %s: Redis is %v behind storage; reads of changed data fall back to storage",
			a.Self, lag.Round(time.Second)))
	}
	return out
}

func formatServers(n int) string {
	if n == 1 {
		return "1 Redis server"
	}
	return fmt.Sprintf("%d Redis servers", n)
}
