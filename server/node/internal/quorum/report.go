package quorum

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/datadir"
	"github.com/lianadb/liana/kv/shard"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/cluster"
	"github.com/lianadb/liana/server/node/internal/storage"
)

// Report describes a node whose last known cluster map is saved. If its replicas are running, the report is only
// good for a preview.
func Report(dir *datadir.Dir, stores *storage.Stores, saved *catalog.Map) (cluster.Survivor, error) {
	replicas, err := stores.Shards.StoredReplicas()
	if err != nil {
		return cluster.Survivor{}, err
	}
	committed, logMaps, err := ReadCatalog(stores, saved)
	if err != nil {
		return cluster.Survivor{}, err
	}

	id := dir.Identity()
	report := cluster.Survivor{
		ClusterID:  id.ClusterID,
		Node:       id.NodeID,
		EpochState: id.EpochState,
		Map:        committed.Encode(),
		Shards:     replicas,
	}
	for _, m := range logMaps {
		report.LogMaps = append(report.LogMaps, m.Encode())
	}

	report.Heads = map[uint32]replica.Head{}
	report.FirstSlots = map[uint32]graph.Slot{}
	for _, r := range replicas {
		if r.Shard == catalog.CatalogShard {
			continue
		}
		if report.Heads[r.Shard], err = replica.ReadHead(stores.State, r.Shard); err != nil {
			return cluster.Survivor{}, err
		}

		known, err := replica.KnownShards(stores.State, r.Shard, func(visit func([]byte) error) error {
			return stores.Shards.ForEachUnapplied(r.Shard, visit)
		})
		if err != nil {
			return cluster.Survivor{}, err
		}
		maps.Copy(report.FirstSlots, known)
	}

	report.EpochEnds, err = loadEpochEnds(dir)
	if err != nil {
		return cluster.Survivor{}, err
	}
	return report, nil
}

// loadEpochEnds returns cluster.Survivor.EpochEnds.
func loadEpochEnds(dir *datadir.Dir) ([]cluster.EpochEnd, error) {
	promotion, err := loadPromotion(dir)
	if err != nil {
		return nil, err
	}
	if promotion == nil || promotion.Epoch.After(dir.Identity().Epoch) {
		return nil, nil
	}

	plan, err := promotion.Plan()
	if err != nil {
		return nil, err
	}
	return plan.EpochEnds(), nil
}

// ReadCatalog returns the newest map that the node knows to be committed. It also returns the maps that the log
// of its catalog replica yields, without the older ones. It changes no state.
func ReadCatalog(
	stores *storage.Stores, saved *catalog.Map,
) (committed *catalog.Map, logMaps []*catalog.Map, err error) {
	machine, err := catalog.NewMachine(stores.State)
	if err != nil {
		return nil, nil, err
	}
	committed = saved
	if applied := machine.MapCache().Map(); applied.Version >= committed.Version {
		committed, logMaps = applied, []*catalog.Map{applied}
	}

	err = stores.Shards.ForEachUnapplied(catalog.CatalogShard, func(command []byte) error {
		results, err := machine.Apply(kv.LogEntry{Commands: [][]byte{command}})
		if err != nil {
			return err
		}
		if result := results[0].(catalog.Result); result.Changed && result.Version >= committed.Version {
			machine.Publish(0)
			logMaps = append(logMaps, machine.MapCache().Map())
		}
		return nil
	})
	switch {
	case errors.Is(err, shard.ErrNoReplica):
		return saved, nil, nil
	case err != nil && !errors.Is(err, shard.ErrLogLost): // A lost log adds nothing to the applied state.
		return nil, nil, fmt.Errorf("read the catalog's log: %w", err)
	}
	return committed, logMaps, nil
}

// CanCatchUp reports whether a node that has run since it gave a report can still apply the plan. Its replicas
// must be the same ones, and no log may have become older.
func CanCatchUp(reported, current cluster.Survivor) bool {
	continues := func(before, after shard.StoredReplica) bool {
		if before.Shard != after.Shard || before.Replica != after.Replica {
			return false
		}
		if before.Term != after.Term {
			return before.Term < after.Term
		}
		return before.LastIndex <= after.LastIndex
	}
	return reported.Epoch == current.Epoch && slices.EqualFunc(reported.Shards, current.Shards, continues)
}
