package cluster

import (
	"slices"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/clock"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/health"
	"github.com/lianadb/liana/server/internal/diskspace"
)

// nodeReports holds the status reports of the reachable nodes by node ID.
type nodeReports = map[string]*peerv1.GetReplicasResponse

// reporter builds this node's status report.
type reporter struct {
	self     string
	maps     *catalog.MapCache
	replicas *localReplicas
	disk     *diskspace.Monitor // may be nil
	clock    *clock.Clock
	warnings *warningList
	local    Local
	meter    loadMeter
	splitter *autoSplitter

	readReplicaLimit ReadReplicas
}

func (r *reporter) report() (*peerv1.GetReplicasResponse, error) {
	// Read the clock first, so that Replica.LogAhead reflects any correction that the reading shows.
	reading := r.clock.Reading()
	replicas, err := r.replicas.report()
	if err != nil {
		return nil, err
	}

	self := r.local.Health()
	load := r.meter.load()
	shards := r.replicas.shards
	for _, replica := range replicas {
		replica.Load = load.shards[replica.GetShard()]
	}

	mp := r.maps.Map()
	report := &peerv1.GetReplicasResponse{
		NodeId:             r.self,
		Version:            r.local.Version,
		Replicas:           replicas,
		MapVersion:         mp.Version,
		MapChecksum:        mapChecksum(mp),
		Warnings:           append(r.local.Warnings(), r.warnings.get()...),
		Problems:           health.Encode(self.Problems()),
		HasSink:            self.HasSink,
		Upload:             shards.UploadInProgress(),
		HasPinnedSnapshots: shards.HasPinnedSnapshots(),
		UsedCores:          load.cpu.Used,
		IdleCores:          load.cpu.Idle,
		SpareCores:         load.spareCores,
		AutoSplits:         r.splitter.describe(),
		Clock:              encodeReading(reading),
		HasCallers:         r.local.Callers.AreWaitingHere(),
		HasCache:           r.local.HasCache,
		ReadReplicaLimit:   int32(r.readReplicaLimit),
	}

	for _, replica := range self.Replicas {
		if replica.NeedsRepair {
			report.ShardsToRepair = append(report.ShardsToRepair, replica.Shard)
		}
	}
	if disk := r.disk; disk != nil {
		free, level := disk.State()
		report.DiskFreeBytes = free
		report.DiskReserveBytes = disk.Reserve()
		report.DiskLow = level != diskspace.OK
	}
	return report, nil
}

// raftGroups returns each shard's Raft group as reported by the leader with the highest term.
// Shards without a leader are omitted.
func raftGroups(reports nodeReports) map[uint32]raftGroup {
	out := map[uint32]raftGroup{}
	for node, rep := range reports {
		for _, r := range rep.GetReplicas() {
			if old := out[r.GetShard()]; !r.GetLeader() || r.GetTerm() < old.term {
				continue
			}

			s := raftGroup{id: r.GetShard(), leader: node, term: r.GetTerm(), applied: r.GetApplied()}
			for _, m := range r.GetMembers() {
				lag := lagOf(reports, r, m.GetReplica())
				s.members = append(s.members, raftMember{
					replica:       m.GetReplica(),
					node:          kv.NodeOf(m.GetReplica()),
					voter:         m.GetVoter(),
					lag:           lag,
					empty:         lag >= r.GetApplied(),
					failed:        isReplicaFailed(reports, s.id, m.GetReplica()),
					catchUpFailed: m.GetCatchUpFailed(),
				})
			}
			out[s.id] = s
		}
	}
	return out
}

// lagOf returns how many log entries a replica is behind the leader. If the replica has not
// reported its status, the result is large enough to prevent its promotion to voter.
func lagOf(reports nodeReports, leader *peerv1.Replica, replica string) uint64 {
	if r := replicaOf(reports[kv.NodeOf(replica)], leader.GetShard()); r != nil && r.GetReplica() == replica {
		return leader.GetApplied() - min(leader.GetApplied(), r.GetApplied())
	}
	return leader.GetApplied() + maxPromotionLag + 1
}

// reportedStatus returns the part of the cluster's status that a single poll shows. The caller decides which nodes
// are unreachable or dead.
func reportedStatus(reports nodeReports, groups map[uint32]raftGroup) catalog.ClusterStatus {
	status := catalog.ClusterStatus{
		Unreachable: map[string]bool{},
		Dead:        map[string]bool{},
		LowDisk:     map[string]bool{},
		WrongClock:  map[string]bool{},
		Leaders:     leadersOf(groups),
		Promotable:  promotableReplicas(groups),
	}
	for node, report := range reports {
		status.LowDisk[node] = report.GetDiskLow()
		status.WrongClock[node] = ReadingOf(report).IsOff()
	}
	return status
}

// faultyNodes returns the value for catalog.ClusterStatus.Faulty.
func faultyNodes(reports nodeReports) map[string]bool {
	works := func(r *peerv1.Replica) bool { return r.GetFault() == "" }

	faulty := map[string]bool{}
	for node, report := range reports {
		replicas := report.GetReplicas()
		faulty[node] = len(replicas) > 0 && !slices.ContainsFunc(replicas, works)
	}
	return faulty
}

func cpuOf(reports nodeReports) map[string]catalog.CPU {
	cpu := map[string]catalog.CPU{}
	for node, report := range reports {
		cpu[node] = catalog.CPU{Used: report.GetUsedCores(), Idle: report.GetIdleCores()}
	}
	return cpu
}

// outboxStuck reports whether any node has a shard that cannot deliver its queued updates to another shard.
func outboxStuck(reports nodeReports) bool {
	for _, report := range reports { // any order: one match is enough
		for _, p := range report.GetProblems() {
			if health.Condition(p.GetCondition()) == health.OutboxStuck {
				return true
			}
		}
	}
	return false
}

func faultOf(rep *peerv1.GetReplicasResponse, id uint32) string {
	if rep == nil {
		return "node is unreachable"
	}
	return replicaOf(rep, id).GetFault()
}

// loadOf returns the load of a node's replica of a shard, or nil if it is unknown.
func loadOf(rep *peerv1.GetReplicasResponse, id uint32) *peerv1.ShardLoad {
	return replicaOf(rep, id).GetLoad()
}

// replicaOf returns the status of a node's replica of a shard, or nil if it reported none. A node has
// at most one replica of each shard.
func replicaOf(rep *peerv1.GetReplicasResponse, id uint32) *peerv1.Replica {
	for _, r := range rep.GetReplicas() {
		if r.GetShard() == id {
			return r
		}
	}
	return nil
}

// hasReplica reports whether a node's status report includes the given replica. A node reports an
// empty replica ID if it cannot read the stored one, and that counts as a match.
func hasReplica(rep *peerv1.GetReplicasResponse, id uint32, replica string) bool {
	r := replicaOf(rep, id)
	return r != nil && (r.GetReplica() == replica || r.GetReplica() == "")
}

func isReplicaFailed(reports nodeReports, id uint32, replica string) bool {
	rep := reports[kv.NodeOf(replica)]
	return replicaOf(rep, id).GetFailed() && hasReplica(rep, id, replica)
}

// fullyReplicated reports whether every shard has its desired number of voters.
func fullyReplicated(mp *catalog.Map, groups map[uint32]raftGroup) bool {
	for _, s := range mp.Shards {
		if g, ok := groups[s.ID]; !ok || g.voters() < len(desiredNodes(&s)) {
			return false
		}
	}
	return true
}

func leadersOf(groups map[uint32]raftGroup) map[uint32]string {
	leaders := map[uint32]string{}
	for id, g := range groups {
		leaders[id] = g.leader
	}
	return leaders
}

func unreachableNodes(mp *catalog.Map, reports nodeReports) (ids []string) {
	for _, n := range mp.Nodes {
		if n.State != catalog.Removed && reports[n.ID] == nil {
			ids = append(ids, n.ID)
		}
	}
	return ids
}
