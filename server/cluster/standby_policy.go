package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
)

// standbyPolicy places the read replicas of the standby regions, one shard at a time. It follows these rules in
// each region, and treats the catalog like a shard:
//
//   - A shard gets as many copies as it has voters, so that a switch or a promotion needs to copy nothing.
//   - The first copy of every shard comes before any further one, which gives way if disk space is short.
//   - A copy is dropped only while the region has another that is current. That also holds for the copies of a
//     dead node, so a region that returns after an outage still has its data.
//   - Draining all nodes of a region retires it, and drops all its copies.
//
// The zero value is ready to use.
type standbyPolicy struct {
	shrunk map[string]shrinkage // by node
}

// shrinkage describes a node at the last time that it dropped a copy to free disk space.
type shrinkage struct {
	at        time.Time
	roomBytes uint64 // the free disk space that it would have had without any copy
}

// standbyNode is a storage node of a standby region, including the effects of this round's decisions.
type standbyNode struct {
	*catalog.Node
	report *peerv1.GetReplicasResponse // nil if the node did not respond
	keeps  bool                        // it is active and not dead, so its copies count

	copies      int    // of data shards
	totalBytes  uint64 // the size of those copies
	unusedBytes uint64 // the free disk space that is left once they are complete
}

func (n *standbyNode) headroom() uint64 { return headroom(n.report, n.totalBytes) }

// standbyShard is a shard and the nodes of one region that have a copy of it. A voter counts as a copy, because
// it is about to be demoted.
type standbyShard struct {
	*catalog.Shard
	group   raftGroup
	bytes   uint64
	mayGrow bool
	holders []*standbyNode
}

// standbyRegion is the state of one region during a round.
type standbyRegion struct {
	name   string
	nodes  []*standbyNode
	shards []*standbyShard
	target int // copies per shard; 0 if the region is being retired
}

// decide returns the nodes outside the primary region that should have a read replica of each shard. The
// warnings name the shards that lack copies.
func (p *standbyPolicy) decide(
	mp *catalog.Map, reports nodeReports, groups map[uint32]raftGroup, status catalog.ClusterStatus, now time.Time,
) (nodes map[uint32][]string, warnings []string) {
	if p.shrunk == nil {
		p.shrunk = map[string]shrinkage{}
	}

	nodes = map[uint32][]string{}
	for _, r := range standbyRegions(mp, reports, groups, status) {
		r.dropSurplus()
		lacksFirst := r.addCopies(1, hasRoomForFirstCopy)
		p.freeSpace(r, len(lacksFirst) > 0, now)

		hasRoom := func(n *standbyNode, s *standbyShard) bool {
			// The margin and the delay keep a constant size from adding and dropping copies in turn. A disk that
			// has been enlarged need not wait.
			last := p.shrunk[n.ID]
			isEnlarged := n.unusedBytes > last.roomBytes+2*n.headroom()
			isDue := isEnlarged || now.Sub(last.at) >= recopyDelay
			return isDue && n.unusedBytes >= s.bytes+s.bytes/2+2*n.headroom()
		}
		if len(lacksFirst) > 0 {
			warnings = append(warnings, r.shortage(lacksFirst, "any copy", "a promotion"))
		} else if lacksMore := r.addCopies(r.target, hasRoom); len(lacksMore) > 0 {
			warnings = append(warnings, r.shortage(lacksMore, "all copies", "a planned switch"))
		} else {
			r.balance(hasRoom)
		}

		for _, s := range r.shards {
			for _, n := range s.holders {
				if !s.HasVoter(n.ID) {
					nodes[s.ID] = append(nodes[s.ID], n.ID)
				}
			}
		}
	}
	return nodes, warnings
}

// standbyRegions returns the regions other than the primary one that have a storage node.
func standbyRegions(
	mp *catalog.Map, reports nodeReports, groups map[uint32]raftGroup, status catalog.ClusterStatus,
) (regions []*standbyRegion) {
	for i := range mp.Nodes {
		n := &mp.Nodes[i]
		if !n.IsStorageMember() || !mp.IsStandby(n.ID) {
			continue
		}

		k := slices.IndexFunc(regions, func(r *standbyRegion) bool { return r.name == n.Region })
		if k < 0 {
			k = len(regions)
			regions = append(regions, &standbyRegion{
				name:   n.Region,
				target: min(mp.Replication, len(mp.ActiveStorageNodes(n.Region))),
			})
		}
		regions[k].nodes = append(regions[k].nodes, &standbyNode{
			Node:        n,
			report:      reports[n.ID],
			keeps:       n.State == catalog.Active && !status.Dead[n.ID],
			unusedBytes: reports[n.ID].GetDiskFreeBytes(),
		})
	}

	for _, r := range regions {
		r.loadShards(mp, reports, groups)
	}
	return regions
}

// loadShards sets r.shards from the map. The catalog comes first, because no promotion works without it.
func (r *standbyRegion) loadShards(mp *catalog.Map, reports nodeReports, groups map[uint32]raftGroup) {
	// Sizes are misleading during an upload.
	isStable := !mp.Bootstrapping && uploadInProgress(mp, reports) == ""
	loads := append([]*peerv1.ShardLoad{{}}, shardLoads(mp, reports, groups)...)

	for i, shard := range mp.Groups() {
		s := &standbyShard{
			Shard:   shard,
			group:   groups[shard.ID],
			bytes:   loads[i].GetDiskBytes(),
			mayGrow: isStable && loads[i] != nil && shard.Splitting == nil,
		}
		for _, n := range r.nodes {
			if s.HasVoter(n.ID) || s.HasReadReplica(n.ID) {
				s.add(n)
			}
		}
		r.shards = append(r.shards, s)
	}
}

func (s *standbyShard) add(n *standbyNode) {
	s.holders = append(s.holders, n)
	if s.ID == catalogShard {
		return
	}

	n.copies++
	n.totalBytes += s.bytes
	if m, isMember := s.group.memberOn(n.ID); !isMember || m.empty {
		n.unusedBytes -= min(n.unusedBytes, s.bytes)
	}
}

// drop leaves n.unusedBytes unchanged, because the space becomes free only later.
func (s *standbyShard) drop(n *standbyNode) {
	s.holders = slices.DeleteFunc(s.holders, func(holder *standbyNode) bool { return holder == n })
	if s.ID != catalogShard {
		n.copies--
		n.totalBytes -= s.bytes
	}
}

// isCurrent reports whether n has a copy that has caught up, and that it will keep.
func (s *standbyShard) isCurrent(n *standbyNode) bool {
	m, isMember := s.group.memberOn(n.ID)
	return n.keeps && isMember && m.caughtUp()
}

// count returns the number of holders that match.
func (s *standbyShard) count(match func(*standbyNode) bool) (count int) {
	for _, n := range s.holders {
		if match(n) {
			count++
		}
	}
	return count
}

// inZone returns the number of copies that stay in the zone of n.
func (s *standbyShard) inZone(n *standbyNode) int {
	return s.count(func(holder *standbyNode) bool { return holder.keeps && holder.Zone == n.Zone })
}

// dropSurplus drops the copies that others have replaced.
func (r *standbyRegion) dropSurplus() {
	for _, s := range r.shards {
		// A node that is being removed is lost, or has lost its data.
		for _, n := range slices.Clone(s.holders) {
			if n.State == catalog.Leaving || r.target == 0 {
				s.drop(n)
			}
		}

		// A drain must finish even if the other nodes have no room for more than one copy.
		current := s.count(s.isCurrent)
		for _, n := range slices.Clone(s.holders) {
			if n.State == catalog.Draining && current > 0 {
				s.drop(n)
			}
		}

		// A copy that is still being made is meant to replace another, so both stay until it is current.
		isCopying := slices.ContainsFunc(s.holders, func(n *standbyNode) bool { return n.keeps && !s.isCurrent(n) })
		for len(s.holders) > r.target && current >= r.target && !isCopying && s.Moving == nil {
			s.drop(s.leastNeeded())
		}
	}
}

// leastNeeded returns the holder whose copy is the first to drop: a dead node, then one that shares its zone
// with another holder, and then the fullest one.
func (s *standbyShard) leastNeeded() *standbyNode {
	isGone := func(n *standbyNode) int {
		if !n.keeps {
			return 1
		}
		return 0
	}

	return slices.MaxFunc(s.holders, func(a, b *standbyNode) int {
		return cmp.Or(isGone(a)-isGone(b), s.inZone(a)-s.inZone(b), a.copies-b.copies)
	})
}

func hasRoomForFirstCopy(n *standbyNode, s *standbyShard) bool {
	return n.unusedBytes >= s.bytes+n.report.GetDiskReserveBytes()
}

// addCopies gives each shard the wanted number of copies, in turns. It returns the shards for which the nodes
// that respond lack the disk space.
func (r *standbyRegion) addCopies(want int, hasRoom func(*standbyNode, *standbyShard) bool) (short []uint32) {
	keeps := func(n *standbyNode) bool { return n.keeps }
	for turn := range min(want, r.target) {
		for _, s := range r.shards {
			if !s.mayGrow || s.count(keeps) > turn {
				continue
			}

			candidates := r.candidates(s)
			if len(candidates) == 0 {
				continue
			}
			candidates = slices.DeleteFunc(candidates, func(n *standbyNode) bool { return !hasRoom(n, s) })
			if len(candidates) == 0 {
				short = append(short, s.ID)
				continue
			}

			s.add(slices.MinFunc(candidates, func(a, b *standbyNode) int {
				return cmp.Or(s.inZone(a)-s.inZone(b), a.copies-b.copies)
			}))
		}
	}

	slices.Sort(short)
	return slices.Compact(short)
}

// candidates returns the nodes that could receive a copy of s, if they have the disk space.
func (r *standbyRegion) candidates(s *standbyShard) []*standbyNode {
	return slices.DeleteFunc(slices.Clone(r.nodes), func(n *standbyNode) bool {
		return !n.keeps || n.report == nil || slices.Contains(s.holders, n)
	})
}

// freeSpace drops one copy from each node that is short of disk space, or from every node if needed is true. It
// then waits for the space to become free before it drops another.
func (p *standbyPolicy) freeSpace(r *standbyRegion, needed bool, now time.Time) {
	for _, n := range r.nodes {
		isShort := needed || n.report.GetDiskFreeBytes() < n.headroom()
		if n.report == nil || !isShort || now.Sub(p.shrunk[n.ID].at) < reclaimDelay {
			continue
		}

		for _, s := range r.shards {
			others := s.count(func(other *standbyNode) bool { return other != n && s.isCurrent(other) })
			if s.ID != catalogShard && s.HasReadReplica(n.ID) && slices.Contains(s.holders, n) && others > 0 {
				p.shrunk[n.ID] = shrinkage{at: now, roomBytes: n.report.GetDiskFreeBytes() + n.totalBytes}
				s.drop(n)
				break
			}
		}
	}
}

// balance starts to move one copy to a node that has at least two fewer than its holder, provided that all copies
// are current. dropSurplus finishes the move.
func (r *standbyRegion) balance(hasRoom func(*standbyNode, *standbyShard) bool) {
	isUnsettled := func(s *standbyShard) bool {
		return !s.mayGrow || s.Moving != nil || len(s.holders) != r.target || s.count(s.isCurrent) != r.target
	}
	if r.target == 0 || slices.ContainsFunc(r.shards, isUnsettled) {
		return
	}

	for _, s := range r.shards[1:] {
		for _, to := range r.candidates(s) {
			if !hasRoom(to, s) {
				continue
			}

			unused := to.unusedBytes
			s.add(to)
			if from := s.leastNeeded(); from.copies > to.copies {
				return
			}
			s.drop(to)
			to.unusedBytes = unused
		}
	}
}

func (r *standbyRegion) shortage(shards []uint32, what, operation string) string {
	var names []string
	for _, id := range shards {
		names = append(names, catalog.ShardName(id))
	}

	return fmt.Sprintf("region %s lacks the disk space for %s of %s, so %s would fail; "+
		"enlarge its disks or add a node there", r.name, what, abbreviate(names), operation)
}
