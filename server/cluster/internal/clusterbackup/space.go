package clusterbackup

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/catalog"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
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
	return c.checkRestoreSpace(ctx, slotBytes, copiesAtCommit)
}

// checkRestoreSpace checks that each node has disk space for its share of the restored data,
// multiplied by copies. It returns graph.ErrRestore if a node's free space is too small or unknown.
// It checks nothing if slotBytes is empty.
func (c *Coordinator) checkRestoreSpace(ctx context.Context, slotBytes []uint64, copies uint64) error {
	if len(slotBytes) == 0 {
		return nil
	}
	if len(slotBytes) != graph.NumSlots || slices.Max(slotBytes) > maxSlotBytes {
		return fmt.Errorf("%w: slot_bytes must have %d values of at most %d bytes (one value per slot)",
			graph.ErrRestore, graph.NumSlots, uint64(maxSlotBytes))
	}
	mp := c.cluster.Map()
	reports := map[string]*peerv1.GetReplicasResponse{}
	var problems []string
	for range spaceAttempts {
		maps.Copy(reports, c.cluster.Poll(ctx, mp))
		if problems = restoreSpaceProblems(mp, reports, slotBytes, copies); len(problems) == 0 {
			return nil
		}
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	return fmt.Errorf("%w: %s", graph.ErrRestore, strings.Join(problems, "; "))
}

// restoreSpaceProblems returns a message for each node whose free disk space is unknown or too
// small for the restore.
func restoreSpaceProblems(
	mp *catalog.Map, reports map[string]*peerv1.GetReplicasResponse, slotBytes []uint64, copies uint64,
) (problems []string) {
	for i := range mp.Nodes {
		node := &mp.Nodes[i]
		rows, affected := restoredBytes(mp, node, slotBytes)
		report := reports[node.ID]
		switch {
		case !affected, report == nil && node.State == catalog.Leaving:
		case report == nil:
			problems = append(problems, fmt.Sprintf("node %s does not respond, so its free disk space is unknown: "+
				"start the node, remove it from the cluster, or use --skip-space-check", node.ID))
		default:
			need := copies*(rows+min(rows, copyOverhead)) + max(report.GetDiskReserveBytes(), minRestoreReserve)
			if free := report.GetDiskFreeBytes(); free < need {
				problems = append(problems,
					fmt.Sprintf("node %s has %d MiB of free disk space and needs %d MiB including "+
						"disk.reserve_bytes: free up space or enlarge its disk", node.ID, free>>20, need>>20+1))
			}
		}
	}
	return problems
}

// restoredBytes returns the size of the restored data that a node will store. affected is true if
// the node has a voter or a read replica, or may soon get a voter.
func restoredBytes(mp *catalog.Map, node *catalog.Node, slotBytes []uint64) (bytes uint64, affected bool) {
	for i := range mp.Shards {
		s := &mp.Shards[i]
		// An under-replicated shard may get a new replica on any active storage node.
		candidate := len(s.Replicas) < int(mp.Replication) && node.Storage && node.State == catalog.Active
		if candidate || s.ReplicaIndex(node.ID) >= 0 || s.HasReadReplica(node.ID) || s.Moving.Adds(node.ID) {
			affected = true
			for _, n := range slotBytes[s.First : s.Last+1] {
				bytes += n
			}
		}
	}
	return bytes, affected
}
