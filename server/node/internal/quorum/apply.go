package quorum

import (
	"slices"

	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv/datadir"
	"github.com/lianadb/liana/kv/shard"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/cluster"
	"github.com/lianadb/liana/server/node/internal/storage"
)

// Apply carries out a node's part of a plan. No replica may be running. If Apply is interrupted, the node does not
// run until a later call has finished.
func Apply(dir *datadir.Dir, stores *storage.Stores, plan *cluster.Recovery) error {
	stored, err := stores.Shards.StoredReplicas()
	if err != nil {
		return err
	}

	// The epoch comes first, so that no changed replica can ever meet a lost node.
	state := datadir.EpochState{Epoch: plan.Epoch, Recovering: true, Reserved: dir.Identity().Reserved}
	if err := dir.SaveEpochState(state); err != nil {
		return err
	}

	// The node enforces the API keys of its saved map until it hears from the catalog.
	mapFile := catalog.NewFile(dir.MapPath())
	if err := mapFile.Save(plan.Map); err != nil {
		return err
	}

	for _, s := range plan.Shards {
		i := slices.IndexFunc(stored, func(r shard.StoredReplica) bool { return r.Shard == s.ID })
		if i < 0 {
			continue
		}
		if err := applyToReplica(stores, plan, s, stored[i]); err != nil {
			return err
		}
	}

	// The state store has no write-ahead log, so deleted replicas could otherwise return after a power loss.
	if err := stores.State.Flush(); err != nil {
		return err
	}

	state.Recovering = false
	return dir.SaveEpochState(state)
}

func applyToReplica(
	stores *storage.Stores, plan *cluster.Recovery, s cluster.RecoveredShard, local shard.StoredReplica,
) error {
	if local.Replica == s.Newest.Replica {
		return makeSoleVoter(stores, plan, s)
	}

	// A learner that has received entries since its report may have some that the new voter lacks.
	isUnchanged := func(reported shard.StoredReplica) bool {
		return reported.Replica == local.Replica && reported.Term == local.Term && reported.LastIndex == local.LastIndex
	}
	if slices.ContainsFunc(s.Learners, isUnchanged) {
		return nil
	}
	return deleteReplica(stores, s.ID)
}

func makeSoleVoter(stores *storage.Stores, plan *cluster.Recovery, s cluster.RecoveredShard) error {
	commands, err := recoveryCommands(stores, plan, s.ID)
	if err != nil {
		return err
	}

	var learners []string
	for _, r := range s.Learners {
		learners = append(learners, r.Replica)
	}

	_, err = stores.Shards.Recover(s.ID, commands, learners...)
	return err
}

func recoveryCommands(stores *storage.Stores, plan *cluster.Recovery, id uint32) ([][]byte, error) {
	if id == catalog.CatalogShard {
		return plan.CatalogCommands()
	}

	promote, err := replica.PromoteCommand(stores.State, id, plan.Epoch.Number)
	if err != nil {
		return nil, err
	}
	return [][]byte{promote, replica.RecoverOwners(cluster.ShardDescriptors(plan.Map))}, nil
}

func deleteReplica(stores *storage.Stores, id uint32) error {
	if id == catalog.CatalogShard {
		return stores.Shards.DestroyReplica(id, catalog.Parts(), true)
	}

	parts, err := replica.StoredSpans(stores.State, id)
	if err != nil {
		return err
	}
	return stores.Shards.DestroyReplica(id, parts, true)
}
