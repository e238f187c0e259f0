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

	warn := func(format string, args ...any) {
		out = append(out, "node "+a.Self+": "+fmt.Sprintf(format, args...))
	}

	if a.Follower != nil && a.Follower.Err() != nil {
		warn("%v", a.Follower.Err())
	}
	if a.Copies != nil && a.Copies.LacksMemory() {
		vertices, _ := a.Copies.Size()
		warn("the counts that clients read do not fit in memory, "+
			"which holds those of %d vertices, so pages wait for other nodes; "+
			"raise cache.max_count_copies if it is set, or else --memory, and restart the node", vertices)
	}
	if a.Copies != nil && a.Copies.IsStalled() {
		warn("the copies of a shard's counts are out of date, so pages wait for that shard; " +
			"check that this node can reach the shard's replicas")
	}
	if a.Tier != nil {
		if n := a.Tier.OpenBreakers(); n > 0 {
			warn("cannot read from %s; reads fall back to storage", formatServers(n))
		}
	}

	if a.Feeder == nil {
		return out
	}
	if n := a.Feeder.OpenBreakers(); n > 0 {
		warn("cannot write changes to %s; reads of changed data fall back to storage", formatServers(n))
	}
	if lag := a.Feeder.Lag(); lag > lagWarningThreshold {
		warn("Redis is %v behind storage; reads of changed data fall back to storage", lag.Round(time.Second))
	}
	return out
}

func formatServers(n int) string {
	if n == 1 {
		return "1 Redis server"
	}
	return fmt.Sprintf("%d Redis servers", n)
}
