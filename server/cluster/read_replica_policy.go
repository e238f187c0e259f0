package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
)

// ReadReplicas is the largest number of nodes that get read replicas, or AutoReadReplicas.
type ReadReplicas int

// AutoReadReplicas gives read replicas to every storage node that has the disk space and the CPU for them.
const AutoReadReplicas ReadReplicas = -1

// String returns "auto" or the number.
func (r ReadReplicas) String() string {
	if r == AutoReadReplicas {
		return "auto"
	}
	return strconv.Itoa(int(r))
}

// MarshalText implements encoding.TextMarshaler.
func (r ReadReplicas) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// UnmarshalText accepts "auto" or a number of nodes.
func (r *ReadReplicas) UnmarshalText(text []byte) error {
	if string(text) == "auto" {
		*r = AutoReadReplicas
		return nil
	}
	count, err := strconv.Atoi(string(text))
	if err != nil || count < 0 || count > catalog.MaxNodes {
		return fmt.Errorf("cluster.read_replicas: %q (allowed: auto, or 0 to %d)", text, catalog.MaxNodes)
	}
	*r = ReadReplicas(count)
	return nil
}

const (
	// A node with voters gets read replicas only if applying their writes takes less than addCPUShare of
	// its CPU. It loses them if they take more than dropCPUShare while it has fewer than minSpareCores.
	addCPUShare, dropCPUShare = 0.1, 0.25
	minSpareCores             = 2
	// overloadDelay is how long a node must lack CPU, or fall further behind, to lose its read replicas.
	overloadDelay = time.Minute
	// recopyDelay is how long a node that was short of resources stays without read replicas.
	recopyDelay = 30 * time.Minute
)

// readReplicaPolicy decides which nodes have read replicas. A page reads from all shards, so a node of the
// primary region gets a read replica of every shard of which it has no voter, or none at all. standbyPolicy
// decides for the other regions. The decisions depend only on the arguments of the calls to decide, and a
// missing measurement never adds or drops a replica.
type readReplicaPolicy struct {
	limit ReadReplicas

	busySince map[string]time.Time // when each node began to lack CPU
	behind    map[string]lagSample // by replica ID
	evicted   map[string]eviction  // by node ID
	standby   standbyPolicy
}

// lagSample is the progress of a read replica that is far behind.
type lagSample struct {
	at           time.Time
	applied, lag uint64
}

// eviction records when and why a node lost its read replicas.
type eviction struct {
	at     time.Time
	reason string
}

// reset forgets what this node observed as the catalog leader.
func (p *readReplicaPolicy) reset() {
	p.busySince = map[string]time.Time{}
	p.behind = nil
	p.evicted = map[string]eviction{}
	p.standby = standbyPolicy{}
}

// copyCost describes what a full copy of the data costs one node.
type copyCost struct {
	node   *catalog.Node
	report *peerv1.GetReplicasResponse // nil if the node did not respond
	// Each data shard counts toward one of these, depending on what the map assigns to the node.
	voters, readReplicas, missing int

	measured                 bool // whether the sizes of all shards are known
	totalBytes, missingBytes uint64
	applyCores               float64 // needed to apply the writes of the shards without a voter on the node
}

// shardLoads returns the load of each shard in mp.Shards according to its leader, or nil if it is unknown.
func shardLoads(mp *catalog.Map, reports nodeReports, groups map[uint32]raftGroup) []*peerv1.ShardLoad {
	loads := make([]*peerv1.ShardLoad, len(mp.Shards))
	for i, s := range mp.Shards {
		if load := loadOf(reports[groups[s.ID].leader], s.ID); load.GetVersion() == s.Version {
			loads[i] = load
		}
	}
	return loads
}

func newCopyCost(mp *catalog.Map, n *catalog.Node, reports nodeReports, loads []*peerv1.ShardLoad) copyCost {
	c := copyCost{node: n, report: reports[n.ID], measured: !slices.Contains(loads, nil)}
	for i, load := range loads {
		s := &mp.Shards[i]
		c.totalBytes += load.GetDiskBytes()
		switch {
		case s.HasVoter(n.ID):
			c.voters++
			continue
		case s.HasReadReplica(n.ID):
			c.readReplicas++
		default:
			c.missing++
			c.missingBytes += load.GetDiskBytes()
		}
		c.applyCores += load.GetBusy()
	}
	return c
}

// headroom returns the free bytes below which a node drops its read replicas, if its replicas take totalBytes.
// It leaves room for compactions, so that the node does not reach its reserve and reject writes.
func headroom(report *peerv1.GetReplicasResponse, totalBytes uint64) uint64 {
	return 2*report.GetDiskReserveBytes() + totalBytes/4
}

// neededBytes returns the free space that a node needs to get its missing read replicas. A node that has all of them
// and this much space keeps them until the data has grown by at least a fifth.
func (c copyCost) neededBytes() uint64 { return c.missingBytes + 2*headroom(c.report, c.totalBytes) }

// cpuShare returns the fraction of the node's CPU that read replicas take from its voters. It is 0 if
// the CPU is unknown, or if the operator has chosen the number of read replicas.
func (p *readReplicaPolicy) cpuShare(c copyCost) float64 {
	cores := c.report.GetUsedCores() + c.report.GetIdleCores()
	if c.voters == 0 || cores == 0 || p.limit != AutoReadReplicas {
		return 0
	}
	return c.applyCores / max(1, cores)
}

// decide returns the edits that add and drop read replicas. The warnings explain why nodes that have no
// other data, or that the operator asked for, get none.
func (p *readReplicaPolicy) decide(
	mp *catalog.Map, reports nodeReports, groups map[uint32]raftGroup, status catalog.ClusterStatus, now time.Time,
) (edits []catalog.Edit, warnings []string) {
	maps.DeleteFunc(p.evicted, func(_ string, e eviction) bool { return now.Sub(e.at) >= recopyDelay })
	p.evictSlowNodes(mp, reports, groups, now)
	p.evictFailedCopies(mp, groups, now)

	loads := shardLoads(mp, reports, groups)
	promoting := promotesReadReplicas(mp)

	var candidates []copyCost
	mayGrow := map[string]bool{}
	for _, n := range mp.ActiveStorageNodes(mp.PrimaryRegion) {
		if status.Dead[n.ID] {
			continue
		}

		c := newCopyCost(mp, n, reports, loads)
		p.evictIfShort(c, now)
		_, evicted := p.evicted[n.ID]
		keeps := c.readReplicas > 0 && (!evicted || promoting)

		if c.missing > 0 && c.measured && c.report != nil {
			obstacle := p.obstacle(c)
			mayGrow[n.ID] = obstacle == ""
			isExpected := c.voters == 0 || p.limit != AutoReadReplicas || evicted
			if obstacle != "" && isExpected {
				warnings = append(warnings, fmt.Sprintf("node %s gets no read replicas: %s", n.ID, obstacle))
			}
		}

		if keeps || mayGrow[n.ID] {
			candidates = append(candidates, c)
		}
	}

	if p.limit != AutoReadReplicas && len(candidates) >= int(p.limit) {
		if promoting {
			clear(mayGrow)
		} else {
			candidates = pickCopies(candidates, int(p.limit))
		}
		warnings = nil
	}
	if !isSettled(mp, reports, status) {
		clear(mayGrow)
	}

	standby, shortages := p.standby.decide(mp, reports, groups, status, now)
	return readReplicaEdits(mp, candidates, mayGrow, standby, promoting), append(warnings, shortages...)
}

// obstacle returns what keeps a node from getting its missing read replicas, or "". Its limits are stricter
// than those of evictIfShort, so that a constant load cannot add and drop replicas in turn.
func (p *readReplicaPolicy) obstacle(c copyCost) string {
	if e, ok := p.evicted[c.node.ID]; ok {
		return fmt.Sprintf("%s at %s; the next attempt is %v later",
			e.reason, e.at.UTC().Format(time.RFC3339), recopyDelay)
	}
	if need := c.neededBytes(); c.report.GetDiskFreeBytes() < need {
		return fmt.Sprintf("they need %d GiB of free disk space, and it has %d GiB; enlarge its disk",
			need>>30+1, c.report.GetDiskFreeBytes()>>30)
	}
	if p.cpuShare(c) >= addCPUShare {
		return "its voters need the CPU"
	}
	return ""
}

// evictIfShort takes the read replicas from a node that needs their disk space or CPU.
func (p *readReplicaPolicy) evictIfShort(c copyCost, now time.Time) {
	id := c.node.ID
	since := cmp.Or(p.busySince[id], now)
	delete(p.busySince, id)
	if c.readReplicas == 0 || c.report == nil {
		return
	}
	lacksCPU := p.cpuShare(c) > dropCPUShare && c.report.GetSpareCores() < minSpareCores
	switch {
	case c.report.GetDiskFreeBytes() < headroom(c.report, c.totalBytes):
		p.evicted[id] = eviction{now, "it was short of disk space"}
	case lacksCPU && now.Sub(since) >= overloadDelay:
		p.evicted[id] = eviction{now, "its voters needed the CPU"}
	case lacksCPU:
		p.busySince[id] = since
	}
}

// evictSlowNodes takes the read replicas from the nodes that apply entries more slowly than the leader.
// Such a replica is too stale to serve, and would make the leader send snapshots and retain its log forever.
// A replica that applies nothing is not slow, because it may be receiving a snapshot.
func (p *readReplicaPolicy) evictSlowNodes(
	mp *catalog.Map, reports nodeReports, groups map[uint32]raftGroup, now time.Time,
) {
	behind := map[string]lagSample{}
	for _, s := range mp.Shards {
		group := groups[s.ID]
		for _, m := range group.members {
			isOptional := m.isReadReplica(&s) && !mp.IsStandby(m.node)
			if !isOptional || reports[m.node] == nil || m.empty || m.lag <= maxPromotionLag {
				continue
			}

			old, known := p.behind[m.replica]
			if known && now.Sub(old.at) < overloadDelay {
				behind[m.replica] = old
				continue
			}

			sample := lagSample{at: now, applied: group.applied - m.lag, lag: m.lag}
			if known && sample.applied > old.applied && sample.lag > old.lag {
				p.evicted[m.node] = eviction{now, "it could not keep up with the writes"}
			}
			behind[m.replica] = sample
		}
	}

	p.behind = behind
}

// evictFailedCopies takes the read replicas from the nodes whose snapshots do not let them catch up. A copy has
// no time limit, because that of a large shard takes hours.
func (p *readReplicaPolicy) evictFailedCopies(mp *catalog.Map, groups map[uint32]raftGroup, now time.Time) {
	for _, s := range mp.Shards {
		for _, m := range groups[s.ID].members {
			if m.isReadReplica(&s) && !mp.IsStandby(m.node) && !m.caughtUp() && m.catchUpFailed {
				p.evicted[m.node] = eviction{now, "it could not catch up from a snapshot"}
			}
		}
	}
}

// pickCopies returns n of the candidates. It prefers nodes that already have read replicas, then those
// with the fewest voters, and then those in the zone from which it has picked the fewest.
func pickCopies(candidates []copyCost, n int) (picked []copyCost) {
	perZone := map[string]int{}
	for range n {
		best := slices.MinFunc(candidates, func(a, b copyCost) int {
			return cmp.Or(b.readReplicas-a.readReplicas, a.voters-b.voters, perZone[a.node.Zone]-perZone[b.node.Zone])
		})
		candidates = slices.DeleteFunc(candidates, func(c copyCost) bool { return c.node == best.node })
		picked = append(picked, best)
		perZone[best.node.Zone]++
	}
	return picked
}

// isSettled reports whether read replicas may be added. Voters come first, and sizes are misleading
// during an upload.
func isSettled(mp *catalog.Map, reports nodeReports, status catalog.ClusterStatus) bool {
	return !mp.Bootstrapping && len(movingShards(mp)) == 0 && !slices.ContainsFunc(mp.Shards, isSplitting) &&
		uploadInProgress(mp, reports) == "" && len(catalog.MakePlan(mp, status).Steps) == 0
}

// readReplicaEdits returns the edits that leave read replicas only on the chosen nodes, and that add the
// missing ones on those of them that may grow. standby lists the further nodes of each shard.
// promoting is the result of promotesReadReplicas.
func readReplicaEdits(
	mp *catalog.Map, chosen []copyCost, mayGrow map[string]bool, standby map[uint32][]string, promoting bool,
) (edits []catalog.Edit) {
	for _, s := range mp.Shards {
		nodes := standby[s.ID]
		for _, c := range chosen {
			adds := mayGrow[c.node.ID] && !s.HasVoter(c.node.ID)
			if adds || s.HasReadReplica(c.node.ID) {
				nodes = append(nodes, c.node.ID)
			}
		}
		edits = append(edits, setReadReplicas(&s, nodes)...)
	}

	// The primary region needs no read replica of the catalog, except to promote it. If a recovery has left too
	// few nodes for that, it stays too, because it may be the only other copy.
	isNeeded := promoting || len(mp.Catalog.Replicas) < mp.Replication
	nodes := standby[catalogShard]
	for _, node := range mp.Catalog.ReadReplicas {
		if !mp.IsStandby(node) && mp.Node(node).State == catalog.Active && isNeeded {
			nodes = append(nodes, node)
		}
	}
	return append(edits, setReadReplicas(&mp.Catalog, nodes)...)
}

// promotesReadReplicas reports whether the voters are moving to a new primary region. Its read replicas must
// then stay, because they are about to become those voters.
func promotesReadReplicas(mp *catalog.Map) bool {
	canGrow := len(mp.ActiveStorageNodes(mp.PrimaryRegion)) >= mp.Replication
	isStandby := func(r catalog.Replica) bool { return mp.IsStandby(r.Node) }

	return slices.ContainsFunc(mp.Groups(), func(s *catalog.Shard) bool {
		isGrowing := canGrow && len(s.Replicas) < mp.Replication
		return isGrowing || slices.ContainsFunc(s.Replicas, isStandby)
	})
}

// setReadReplicas returns the edit that gives s the read replicas on nodes, unless it has them.
func setReadReplicas(s *catalog.Shard, nodes []string) []catalog.Edit {
	slices.Sort(nodes)
	if slices.Equal(nodes, s.ReadReplicas) {
		return nil
	}

	return []catalog.Edit{&catalogv1.SetReadReplicas{Shard: s.ID, Nodes: nodes}}
}
