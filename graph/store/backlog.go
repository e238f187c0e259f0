package store

import (
	"time"

	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv/background"
)

// These constants limit the queues of cross-shard updates that background work fills. The writes of the next callers
// wait behind those updates.
const (
	maxFullSpeedBacklogBytes = 64 << 10  // beyond it, work slows down as it does for callers
	maxJobBacklogBytes       = 256 << 10 // beyond it, work that adds to the queue pauses
)

// paceFor returns the pace of work whose longest queue of cross-shard updates has the given size.
func paceFor(policy background.Policy, backlogBytes int) background.Pace {
	if backlogBytes > maxFullSpeedBacklogBytes {
		return policy.SlowPace()
	}
	return policy.Pace()
}

// longestBacklog returns the size of the longest queue of cross-shard updates from any of the given replicas.
func longestBacklog(replicas ...*replica.Replica) (longest int) {
	now := time.Now()
	for _, r := range replicas {
		for _, stream := range r.Outbox.Streams() {
			bytes, _ := stream.Backlog(now)
			longest = max(longest, bytes)
		}
	}
	return longest
}

// backlogOf returns the size of the longest queue of cross-shard updates on this node, to or from r's shard.
func backlogOf(replicas *replica.Set, r *replica.Replica) int {
	now := time.Now()
	longest := longestBacklog(r)
	for _, from := range replicas.All() {
		for _, stream := range from.Outbox.Streams() {
			if stream.To() == r.ID {
				bytes, _ := stream.Backlog(now)
				longest = max(longest, bytes)
			}
		}
	}
	return longest
}
