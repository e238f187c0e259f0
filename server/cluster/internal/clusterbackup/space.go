package clusterbackup

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/lianadb/liana/graph"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
)

const (
	// These are the numbers of copies of each row that remain to be written when a restore begins and
	// when it commits. A row is written to the Raft log and the staging area before the commit, and
	// to its final key afterward.
	copiesAtBegin  = 3
	copiesAtCommit = 1
	// copyOverhead caps the extra disk space that is budgeted for write-ahead logs and compactions,
	// per copy of the restored data.
	copyOverhead = 192 << 20
	// minRestoreReserve is the disk space that a restore leaves free even if disk.reserve_bytes is
	// lower.
	minRestoreReserve = 16 << 20
	// maxSlotBytes is the largest data size that a restore request may declare for one hash slot. It
	// keeps the sum over all slots from overflowing.
	maxSlotBytes = 1 << 48
	// spaceAttempts is how many times a node is polled before it counts as unreachable.
	spaceAttempts = 3
)

// CheckCommitSpace implements backend.Backup.
func (c *Coordinator) CheckCommitSpace(ctx context.Context, slotBytes []uint64) error {
	short, err := c.checkRestoreSpace(ctx, slotBytes, copiesAtCommit)
	if err != nil {
		return err
	}
	return c.admin.DropReadReplicas(ctx, short)
}

// checkRestoreSpace checks that each node has disk space for its share of the restored data,
// multiplied by copies. It returns graph.ErrRestore if the space for a voter is too small or unknown.
// Otherwise it returns the nodes that must give up their read replicas for one of those reasons.
// It checks nothing if slotBytes is empty.
func (c *Coordinator) checkRestoreSpace(
	ctx context.Context, slotBytes []uint64, copies uint64,
) (short []string, err error) {
	if len(slotBytes) == 0 {
		return nil, nil
	}
	if len(slotBytes) != graph.NumSlots || slices.Max(slotBytes) > maxSlotBytes {
		return nil, fmt.Errorf("%w: slot_bytes must have %d values of at most %d bytes (one value per slot)",
			graph.ErrRestore, graph.NumSlots, uint64(maxSlotBytes))
	}

	mp := c.cluster.Map()
	reports := map[string]*peerv1.GetReplicasResponse{}
	var problems []string
	for range spaceAttempts {
		maps.Copy(reports, c.cluster.Poll(ctx, mp))
		problems = restoreSpaceProblems(mp, reports, slotBytes, copies)
		short = nodesShortOfSpace(mp, reports, slotBytes, copies)
		if len(problems)+len(short) == 0 {
			return nil, nil
		}
	}

	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if len(problems) > 0 {
		return nil, fmt.Errorf("%w: %s", graph.ErrRestore, strings.Join(problems, "; "))
	}
	return short, nil
}

// restoreSpaceProblems returns a message for each node whose free disk space is unknown or too
// small for its voters.
func restoreSpaceProblems(
	mp *catalog.Map, reports map[string]*peerv1.GetReplicasResponse, slotBytes []uint64, copies uint64,
) (problems []string) {
	for i := range mp.Nodes {
		node := &mp.Nodes[i]
		share := shareOf(mp, node, slotBytes)
		report := reports[node.ID]

		switch {
		case !share.hasVoter, report == nil && node.State == catalog.Leaving:
		case report == nil:
			problems = append(problems, fmt.Sprintf("node %s does not respond, so its free disk space is unknown: "+
				"start the node, remove it from the cluster, or use --skip-space-check", node.ID))
		default:
			free := report.GetDiskFreeBytes()
			if copies == copiesAtBegin { // The space returns too late for a commit, but in time for an upload.
				free += readReplicaBytes(mp, node.ID, report)
			}
			if need := neededBytes(report, share.voterBytes, copies); free < need {
				problems = append(problems,
					fmt.Sprintf("node %s has %d MiB of free disk space and needs %d MiB including "+
						"disk.reserve_bytes: free up space or enlarge its disk", node.ID, free>>20, need>>20+1))
			}
		}
	}
	return problems
}

// nodesShortOfSpace returns the nodes with read replicas whose free disk space is unknown or too small for
// all their replicas.
func nodesShortOfSpace(
	mp *catalog.Map, reports map[string]*peerv1.GetReplicasResponse, slotBytes []uint64, copies uint64,
) (nodes []string) {
	for i := range mp.Nodes {
		node := &mp.Nodes[i]
		share := shareOf(mp, node, slotBytes)
		report := reports[node.ID] // A missing report shows no free space.
		if share.hasReadReplica && report.GetDiskFreeBytes() < neededBytes(report, share.totalBytes, copies) {
			nodes = append(nodes, node.ID)
		}
	}
	return nodes
}

// neededBytes returns the free disk space that a node needs to restore rows of the given size.
func neededBytes(report *peerv1.GetReplicasResponse, rows, copies uint64) uint64 {
	return copies*(rows+min(rows, copyOverhead)) + max(report.GetDiskReserveBytes(), minRestoreReserve)
}

// readReplicaBytes returns the disk space that a node would gain by dropping its read replicas.
func readReplicaBytes(mp *catalog.Map, node string, report *peerv1.GetReplicasResponse) (bytes uint64) {
	for _, r := range report.GetReplicas() {
		if s := mp.Shard(r.GetShard()); s != nil && s.HasReadReplica(node) {
			bytes += r.GetLoad().GetDiskBytes() + r.GetLoad().GetLocalBytes()
		}
	}
	return bytes
}

// nodeShare is the part of the restored data that a node will store.
type nodeShare struct {
	hasVoter       bool // also true if the node may soon get one
	hasReadReplica bool
	voterBytes     uint64
	totalBytes     uint64 // includes the read replicas
}

func shareOf(mp *catalog.Map, node *catalog.Node, slotBytes []uint64) (share nodeShare) {
	for i := range mp.Shards {
		s := &mp.Shards[i]
		var bytes uint64
		for _, n := range slotBytes[s.First : s.Last+1] {
			bytes += n
		}

		// An under-replicated shard may get a new replica on any active storage node of the primary region.
		candidate := len(s.Replicas) < int(mp.Replication) && node.Storage && node.State == catalog.Active &&
			!mp.IsStandby(node.ID)
		switch {
		case candidate || s.HasVoter(node.ID):
			share.hasVoter = true
			share.voterBytes += bytes
			share.totalBytes += bytes
		case s.HasReadReplica(node.ID):
			share.hasReadReplica = true
			share.totalBytes += bytes
		}
	}
	return share
}
