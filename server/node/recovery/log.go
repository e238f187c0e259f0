package recovery

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv/pebblekv"
	"github.com/lianadb/liana/kv/shard"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/cluster"
	"github.com/lianadb/liana/server/node/internal/quorum"
	"github.com/lianadb/liana/server/node/internal/storage"
)

// RecoverLog truncates corrupt write-ahead logs and rebuilds a corrupt raft.db. It rejects a node whose
// shards have other replicas, because a voter that forgets entries or votes would make Raft unsafe.
func (d *Dir) RecoverLog(apply bool) error {
	var problems []error
	for _, check := range []struct {
		err    error
		action string
	}{
		{
			pebblekv.Verify(d.dir.LogPath()),
			"truncate the write-ahead log at the corrupt record; acknowledged writes after that offset may be lost",
		},
		{pebblekv.Verify(d.dir.StatePath()), "reset the state store's write-ahead log, which holds no data"},
		{shard.VerifyStable(d.dir.StablePath()), "rebuild raft.db from the Raft log; raft.db holds no user data"},
		{storage.CheckRecoveryFinished(d.dir), "finish the interrupted recovery"},
	} {
		if check.err == nil {
			continue
		}
		if !storage.LogRecoverable(check.err) || storage.SharesShards(d.lastMap, d.dir.Identity().NodeID) {
			return storage.WithRemedy(check.err, d.dir, d.lastMap)
		}
		fmt.Fprintf(d.out, "%v\n  repair: %s\n", check.err, check.action)
		problems = append(problems, check.err)
	}

	switch {
	case len(problems) == 0:
		fmt.Fprintln(d.out, "The newest write-ahead logs and raft.db are intact. Nothing was changed.")
		return nil
	case !apply:
		fmt.Fprintln(d.out, "Nothing was changed. Copy the data directory, then run this command again with --yes.")
		return nil
	}

	if err := d.repairLog(problems); err != nil {
		return fmt.Errorf("%w; if running this command again does not help, %s", err, storage.RestoreRemedy)
	}
	fmt.Fprintln(d.out,
		"Done. Start the node and run `liana check --repair`. If the node uses a Redis cache, also empty the cache.")
	return nil
}

func (d *Dir) repairLog(problems []error) error {
	dir, err := os.Open(d.dir.Path())
	if err != nil {
		return err
	}
	defer dir.Close()

	if err := errors.Join(os.WriteFile(d.dir.RecoveryMarkerPath(), nil, 0o600), dir.Sync()); err != nil {
		return err
	}

	for _, problem := range problems {
		if wal, ok := errors.AsType[*pebblekv.CorruptWALError](problem); ok {
			if err := pebblekv.TruncateWAL(wal); err != nil {
				return err
			}
		}
	}

	if err := d.openStores(); err != nil {
		return err
	}
	if errors.Is(errors.Join(problems...), shard.ErrStableCorrupt) {
		if err := shard.ResetStable(d.dir.StablePath(), d.stores.State); err != nil {
			return err
		}
	}

	if err := d.stores.OpenShards(shard.NodeConfig{}); err != nil {
		return err
	}
	if err := d.recoverReplicaLogs(); err != nil {
		return err
	}

	return errors.Join(os.Remove(d.dir.RecoveryMarkerPath()), dir.Sync())
}

// recoverReplicaLogs appends recovery commands to each replica's Raft log. The commands prevent the
// reuse of positions and cluster map versions from lost entries, which clients,
// caches and other nodes may have seen.
func (d *Dir) recoverReplicaLogs() error {
	stored, err := d.stores.Shards.Replicas()
	if err != nil {
		return err
	}
	for _, sh := range d.lastMap.Groups() {
		if sh.ReplicaIndex(d.stores.Shards.ID()) >= 0 && !slices.Contains(stored, sh.ID) {
			return fmt.Errorf("%s cannot be repaired, so you must restore a backup: the cluster map lists a "+
				"replica on this node, but the record of its creation was lost", catalog.ShardName(sh.ID))
		}
	}

	newest, logMaps, err := quorum.ReadCatalog(d.stores, d.lastMap)
	if err != nil {
		return err
	}
	if len(logMaps) > 0 { // The only voter commits all of its entries.
		newest = logMaps[len(logMaps)-1]
	}
	if newest.Version > 0 {
		newest = newest.AfterRecovery()
	}

	fastForward, err := catalog.EncodeCommand(catalog.AnyVersion, &catalogv1.FastForward{Map: newest.Proto()})
	if err != nil {
		return err
	}

	for _, id := range stored {
		commands := [][]byte{replica.RecoverCommand()}
		switch {
		case id == catalog.CatalogShard:
			commands = [][]byte{fastForward}
		case d.lastMap.Version > 0:
			commands = append(commands, replica.RecoverOwners(cluster.ShardDescriptors(d.lastMap)))
		}
		if err := d.stores.Shards.RecoverLog(id, commands); err != nil {
			return err
		}
	}
	return nil
}
