// Package recovery repairs the data directory of a stopped node when replication cannot.
//
// [Dir.RecoverLog] handles a corrupt write-ahead log or raft.db. It can lose acknowledged writes, so it
// describes its plan to the operator and changes nothing unless apply is true. If it is interrupted, it
// can safely be run again. [Dir.WriteLostChanges] reads a node that a promotion has left behind.
package recovery

import (
	"cmp"
	"errors"
	"io"
	"log/slog"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/datadir"
	"github.com/lianadb/liana/kv/shard"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/cluster"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/node/internal/storage"
)

// Dir is a locked data directory. Run one operation on it and then close it.
type Dir struct {
	cfg     node.Config
	log     *slog.Logger
	out     io.Writer
	dir     *datadir.Dir
	lastMap *catalog.Map
	stores  *storage.Stores // opened by each operation, because RecoverLog must repair the files first
}

// Open locks cfg.DataDir. It fails if the node is running. Messages for the operator go to out.
func Open(cfg node.Config, out io.Writer) (*Dir, error) {
	if err := datadir.Validate(cfg.DataDir); err != nil {
		return nil, err
	}
	dir, err := datadir.Open(cfg.DataDir, datadir.Options{})
	if err != nil {
		return nil, err
	}

	lastMap, err := catalog.NewFile(dir.MapPath()).Load()
	if err == nil { // A recovery must not modify data that a newer version has written.
		err = cluster.CheckMembership(lastMap, "", graph.CurrentFeatureLevel)
	}
	if err != nil {
		return nil, errors.Join(err, dir.Close())
	}

	return &Dir{
		cfg:     cfg,
		log:     cmp.Or(cfg.Host.Logger, slog.New(slog.DiscardHandler)),
		out:     out,
		dir:     dir,
		lastMap: lastMap,
	}, nil
}

// Close closes the stores and unlocks the directory.
func (d *Dir) Close() (err error) {
	if d.stores != nil {
		err = d.stores.Close()
	}
	return errors.Join(err, d.dir.Close())
}

func (d *Dir) openStores() (err error) {
	d.stores, err = storage.Open(d.dir, storage.Options{
		Memory:  d.cfg.MemoryBudget(),
		FS:      d.cfg.Host.FS,
		Logger:  d.log,
		OnFatal: d.cfg.Host.OnFatal,
	})
	return err
}

// loadReplicas opens stores that are expected to be intact and returns their replicas.
func (d *Dir) loadReplicas() ([]shard.StoredReplica, error) {
	err := storage.CheckRecoveryFinished(d.dir)
	if err == nil {
		err = d.openStores()
	}
	if err == nil {
		err = d.stores.OpenShards(shard.NodeConfig{})
	}
	if err != nil {
		return nil, storage.WithRemedy(err, d.dir, d.lastMap)
	}
	return d.stores.Shards.StoredReplicas()
}
