package cluster

import (
	"fmt"

	"github.com/lianadb/liana/graph"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/catalog"
)

// stoppedVoter returns the report of one voter of a shard if all of them have failed, and otherwise nil. Such a shard
// cannot recover by itself, because such a replica never restarts, and only a leader can rebuild it.
//
// A majority of failed voters proves nothing, because they keep voting for one that works.
func stoppedVoter(mp *catalog.Map, shard uint32, reports nodeReports) (voter *peerv1.Replica) {
	for _, node := range replicaNodes(mp, shard) {
		r := replicaOf(reports[node], shard)
		if !r.GetFailed() {
			return nil
		}

		// Prefer a voter whose data is intact, because the shard then needs no restore.
		if voter == nil || voter.GetCorrupt() {
			voter = r
		}
	}
	return voter
}

// stoppedError returns the error for a result of stoppedVoter. Applications see it, so it omits the voter's fault,
// which may contain file paths and keys.
func stoppedError(voter *peerv1.Replica) error {
	name := catalog.ShardName(voter.GetShard())
	if voter.GetCorrupt() {
		return fmt.Errorf("%w: every replica of %s is corrupt; "+
			"restore a backup with `liana restore` (see docs/recovery.md)", graph.ErrShardStopped, name)
	}
	return fmt.Errorf("%w: every replica of %s has failed; fix the cause that `liana status` shows and "+
		"restart the nodes, or restore a backup (see docs/recovery.md)", graph.ErrShardStopped, name)
}

// stoppedShards returns the error of each shard that has stopped, including the catalog.
func stoppedShards(mp *catalog.Map, reports nodeReports) map[uint32]error {
	stopped := map[uint32]error{}
	for _, s := range mp.Groups() {
		if voter := stoppedVoter(mp, s.ID, reports); voter != nil {
			stopped[s.ID] = stoppedError(voter)
		}
	}
	return stopped
}

// checkNoneStopped returns an error if a shard has stopped. It is meant for operators, and so includes the fault.
func checkNoneStopped(mp *catalog.Map, reports nodeReports) error {
	for _, s := range mp.Shards {
		if voter := stoppedVoter(mp, s.ID, reports); voter != nil {
			return fmt.Errorf("%w; the failure is: %s", stoppedError(voter), voter.GetFault())
		}
	}
	return nil
}

// checkAllRun returns an error if the last background poll found that a shard or the catalog has stopped.
func (a *admin) checkAllRun(mp *catalog.Map) error {
	for _, s := range mp.Groups() {
		if err := a.catalog.stopped(s.ID); err != nil {
			return err
		}
	}
	return nil
}

// Stopped returns an error that matches graph.ErrShardStopped if the last background poll found that all voters of a
// shard have failed.
func (m *Member) Stopped(shard uint32) error {
	if p := m.api.lastPoll.Load(); p != nil {
		return p.stopped[shard]
	}
	return nil
}
