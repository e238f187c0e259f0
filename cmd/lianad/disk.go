package main

import (
	"time"

	"github.com/lianadb/liana/server/diskspace"
	"github.com/lianadb/liana/server/reclaim"
)

func (n *node) newDiskGuard() *diskspace.Monitor {
	dir, reserve := n.dir.Path(), n.cfg.Disk.ReserveBytes
	if n.host.diskFree == nil {
		return diskspace.NewMonitor(dir, reserve, n.log)
	}
	return diskspace.NewMonitorFunc(func() (uint64, error) { return n.host.diskFree(dir) }, reserve, n.log)
}

// leaderTransferGrace is how long a node keeps accepting writes after it falls below its disk
// reserve. The balancer moves its leaderships in this time, so that clients see no errors.
const leaderTransferGrace = 3 * time.Second

// admitToDisk returns graph.ErrDiskFull if the disk has no space for a write.
func (n *node) admitToDisk(deleting bool) error {
	// With fewer than three replicas every quorum includes this node, so it keeps its leaderships.
	if n.guard.BecameLowWithin(leaderTransferGrace) && n.cluster.board.Map().Replication >= 3 {
		return nil
	}
	return n.guard.Admit(deleting)
}

func (n *node) startReclaimer() error {
	n.reclaimer = reclaim.Start(reclaim.Config{
		State: n.state, RaftLog: n.wal, Replicas: n.graph.Space(),
		TruncateRaftLogs: n.shards.ShrinkLogs, Shortfall: n.guard.Shortfall, Logger: n.log,
	})
	return nil
}
