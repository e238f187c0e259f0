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
	// A restore writes each row to the Raft log, to the staging area and to its final key. Only
	// the last copy is written after the commit.
	copiesAtBegin  = 3
	copiesAtCommit = 1
	// copyOverhead is the most extra space budgeted per copy for write-ahead logs and compactions.
	copyOverhead = 192 << 20
	// minRestoreReserve is the disk space that a restore leaves free even if disk.reserve_bytes is
	// lower.
	minRestoreReserve = 16 << 20
	// maxSlotBytes is the largest accepted size of one slot. It keeps the total size from
	// overflowing.
	maxSlotBytes = 1 << 48
	// spaceAttempts is how many times a node is polled before it counts as unreachable.
	spaceAttempts = 3
)

// checkRestoreSpace returns graph.ErrRestore unless every node is known to have space for the given
// number of copies of its rows. It checks nothing if slotBytes is empty.
func (c *Coordinator) checkRestoreSpace(ctx context.Context, slotBytes []uint64, copies uint64) error {
	if len(slotBytes) == 0 {
		return nil
	}
	if len(slotBytes) != graph.NumSlots || slices.Max(slotBytes) > maxSlotBytes {
		return fmt.Errorf("%w: slot_bytes must have %d values of at most %d bytes (one value per slot)", graph.ErrRestore, graph.NumSlots, uint64(maxSlotBytes))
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

// restoreSpaceProblems describes each node that is not known to have enough space.
func restoreSpaceProblems(mp *catalog.Map, reports map[string]*peerv1.GetReplicasResponse, slotBytes []uint64, copies uint64) (problems []string) {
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
				problems = append(problems, fmt.Sprintf("node %s has %d MiB of free disk space and needs %d MiB including "+
					"disk.reserve_bytes: free up space or enlarge its disk", node.ID, free>>20, need>>20+1))
			}
		}
	}
	return problems
}

// restoredBytes returns the size of the rows that a node will store, and whether it has or is about
// to get any replica.
func restoredBytes(mp *catalog.Map, node *catalog.Node, slotBytes []uint64) (bytes uint64, affected bool) {
	for i := range mp.Shards {
		s := &mp.Shards[i]
		// A shard that lacks replicas may get one on any storage node.
		candidate := len(s.Replicas) < int(mp.Replication) && node.Storage && node.State == catalog.Active
		if candidate || s.ReplicaIndex(node.ID) >= 0 || s.Moving.Adds(node.ID) {
			affected = true
			for _, n := range slotBytes[s.First : s.Last+1] {
				bytes += n
			}
		}
	}
	return bytes, affected
}
