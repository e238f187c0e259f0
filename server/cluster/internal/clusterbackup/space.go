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
	// copies is the number of times that a restore writes each row: to the Raft log, and to its final key.
	copies = 2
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

// checkRestoreSpace returns graph.ErrRestore if the disk of a node is too small for its share of the restored data,
// or if its size is unknown. It checks nothing if slotBytes is empty.
func (c *Coordinator) checkRestoreSpace(ctx context.Context, slotBytes []uint64) error {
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
		if problems = restoreSpaceProblems(mp, reports, slotBytes); len(problems) == 0 {
			return nil
		}
	}

	if err := ctx.Err(); err != nil {
		return err
	}
	return fmt.Errorf("%w: %s", graph.ErrRestore, strings.Join(problems, "; "))
}

// restoreSpaceProblems returns a message for each node whose free disk space is unknown or too
// small for its voters. The cluster adds other replicas only after the restore, and only if they fit.
func restoreSpaceProblems(
	mp *catalog.Map, reports map[string]*peerv1.GetReplicasResponse, slotBytes []uint64,
) (problems []string) {
	for i := range mp.Nodes {
		node := &mp.Nodes[i]
		share, hasVoter := shareOf(mp, node, slotBytes)
		report := reports[node.ID]

		switch {
		case !hasVoter, report == nil && node.State == catalog.Leaving:
		case report == nil:
			problems = append(problems, fmt.Sprintf("node %s does not respond, so its free disk space is unknown: "+
				"start the node, remove it from the cluster, or use --skip-space-check", node.ID))
		default:
			free := report.GetDiskFreeBytes() + replicaBytes(report)
			need := copies*(share+min(share, copyOverhead)) + max(report.GetDiskReserveBytes(), minRestoreReserve)
			if free < need {
				problems = append(problems,
					fmt.Sprintf("node %s has %d MiB of free disk space and needs %d MiB including "+
						"disk.reserve_bytes: free up space or enlarge its disk", node.ID, free>>20, need>>20+1))
			}
		}
	}
	return problems
}

// replicaBytes returns the disk space of a node's replicas. They hold only the rows of a failed restore, which the
// next one deletes.
func replicaBytes(report *peerv1.GetReplicasResponse) (bytes uint64) {
	for _, r := range report.GetReplicas() {
		bytes += r.GetLoad().GetDiskBytes()
	}
	return bytes
}

// shareOf returns the size of the restored data that a node will store, and whether it has a voter or may soon
// get one.
func shareOf(mp *catalog.Map, node *catalog.Node, slotBytes []uint64) (bytes uint64, hasVoter bool) {
	for i := range mp.Shards {
		s := &mp.Shards[i]

		// An under-replicated shard may get a new replica on any active storage node of the primary region.
		candidate := len(s.Replicas) < int(mp.Replication) && node.Storage && node.State == catalog.Active &&
			!mp.IsStandby(node.ID)
		if !candidate && !s.HasVoter(node.ID) {
			continue
		}

		hasVoter = true
		for _, n := range slotBytes[s.First : s.Last+1] {
			bytes += n
		}
	}
	return bytes, hasVoter
}
