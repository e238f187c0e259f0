package cluster

import (
	"maps"
	"time"

	"github.com/lianadb/liana/server/catalog"
)

// SpareBytes returns the disk space that each reachable voter of a shard could still use without endangering
// writes. ok is false if no voter responded to the last poll.
func (m *Member) SpareBytes(shard uint32) (bytes uint64, ok bool) {
	if p := m.api.lastPoll.Load(); p != nil {
		bytes, ok = p.spareBytes[shard]
	}
	return bytes, ok
}

// reclaimDelay is how long the space of a deleted replica may take to become free.
const reclaimDelay = time.Minute

// spareSpace computes the disk space that is left for unread changes. Read replicas never reduce it, because
// readReplicaPolicy drops them before their node reaches its reserve. Their space therefore counts as free for
// the voters on the same node, and their own shards ignore that node. The zero value is ready to use.
type spareSpace struct {
	optional map[replicaLocation]optionalCopy
}

// optionalCopy is the last known size of a replica that is not meant to vote.
type optionalCopy struct {
	bytes uint64
	seen  time.Time
}

// update divides the space of each node beyond twice its reserve among its voters of data shards. It returns
// the smallest share of each shard.
func (s *spareSpace) update(mp *catalog.Map, reports nodeReports, now time.Time) map[uint32]uint64 {
	voters := s.observe(mp, reports, now)

	reclaimable := map[string]uint64{}
	for location, c := range s.optional { // any order: sums
		reclaimable[location.node] += c.bytes
	}

	spare := map[uint32]uint64{}
	for node, shards := range voters { // any order: computes minimums
		free := reports[node].GetDiskFreeBytes() + reclaimable[node]
		free -= min(free, 2*reports[node].GetDiskReserveBytes())
		share := free / uint64(len(shards))

		for _, id := range shards {
			if other, ok := spare[id]; !ok || share < other {
				spare[id] = share
			}
		}
	}
	return spare
}

// observe records the sizes of the optional copies, and returns the data shards of each node's other replicas.
func (s *spareSpace) observe(mp *catalog.Map, reports nodeReports, now time.Time) (voters map[string][]uint32) {
	if s.optional == nil {
		s.optional = map[replicaLocation]optionalCopy{}
	}
	maps.DeleteFunc(s.optional, func(_ replicaLocation, c optionalCopy) bool { return now.Sub(c.seen) > reclaimDelay })

	voters = map[string][]uint32{}
	for node, report := range reports { // any order: fills maps
		for _, r := range report.GetReplicas() {
			location := replicaLocation{r.GetShard(), node}
			switch shard := mp.Shard(r.GetShard()); {
			case shard == nil, shard.ID == catalogShard: // The map lacks a new shard until its split has finished.
			case shard.HasVoter(node):
				voters[node] = append(voters[node], shard.ID)
				delete(s.optional, location)
			default:
				bytes := r.GetLoad().GetDiskBytes() + r.GetLoad().GetLocalBytes()
				if r.GetLoad() == nil { // A replica is not measured for a while after a restart or a split.
					bytes = s.optional[location].bytes
				}
				s.optional[location] = optionalCopy{bytes: bytes, seen: now}
			}
		}
	}
	return voters
}
