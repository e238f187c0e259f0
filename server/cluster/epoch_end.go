package cluster

import (
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/epoch"
)

// maxEpochEnds limits the size of a promotion, in which every survivor lists the ends that it knows.
const maxEpochEnds = 8

// EpochEnd tells which changes of an epoch the cluster has kept.
type EpochEnd struct {
	Epoch epoch.Epoch `json:"epoch"`
	// Shards lists the shards in the map of the next epoch.
	Shards []uint32 `json:"shards"`
	// Cuts describes the data shards that lost their quorum, by shard ID.
	Cuts map[uint32]Cut `json:"cuts"`
}

// Cut selects the changes of a shard that the next epoch lacks.
type Cut struct {
	After graph.Position `json:"after"`
	Since int64          `json:"since"` // a lower bound of the commit time
	Term  uint64         `json:"term"`  // of the survivor's last entry
}

// ForReplica returns the cut for a lost replica whose last entry has the given term. The leader of a later term may
// have replaced the survivor's last entries, and committed changes that are older than those.
func (c Cut) ForReplica(term uint64) Cut {
	if term > c.Term {
		c.Since = 0
	}
	return c
}

// EpochEnds returns the end of the survivors' epoch, and those of the earlier epochs that they know, newest first.
func (r *Recovery) EpochEnds() []EpochEnd {
	var earlier []EpochEnd
	for _, s := range r.Survivors {
		if len(s.EpochEnds) > len(earlier) {
			earlier = s.EpochEnds
		}
	}

	ends := slices.Concat([]EpochEnd{r.epochEnd()}, earlier)
	return ends[:min(len(ends), maxEpochEnds)]
}

func (r *Recovery) epochEnd() EpochEnd {
	end := EpochEnd{Epoch: r.Survivors[0].Epoch, Cuts: map[uint32]Cut{}}
	for _, s := range r.Map.Shards {
		end.Shards = append(end.Shards, s.ID)
	}

	for _, s := range r.Shards {
		if s.ID == catalogShard {
			continue
		}

		cut := Cut{After: r.Survivor(s.Node).Heads[s.ID].Position, Term: s.Newest.Term}
		if s.Newest.LastIndex > s.Newest.Applied.Index {
			// The entries that were not applied yet had no positions, so only their time tells them from the lost ones.
			cut.Since = s.Newest.LastTime
		}
		end.Cuts[s.ID] = cut
	}
	return end
}
