package node

import (
	"cmp"
	"context"
	"os"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/datadir"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/cluster"
)

// openCatalog starts the local catalog replica, if any, and bootstraps the cluster if it is new. It
// returns the IDs of the data shards to start on this node.
func (n *instance) openCatalog(ctx context.Context, schema *graph.Schema) ([]uint32, error) {
	d := n.discovery
	id := n.dir.Identity()
	cfg := n.cfg.Cluster

	n.member = cluster.New(cluster.Config{
		Self:               d.self,
		Node:               n.stores.Shards,
		State:              n.stores.State,
		Disk:               n.disk,
		Clock:              n.clock,
		Maps:               d.maps,
		File:               d.mapFile,
		Pool:               d.pool,
		Epoch:              id.Epoch,
		DeadAfter:          cfg.DeadAfter,
		GatewayTimeout:     cfg.GatewayTimeout,
		MaxDead:            cfg.MaxDeadNodes,
		MaxConcurrentMoves: cfg.MaxConcurrentMoves,
		ScrubInterval:      cfg.ScrubInterval,
		AutoSplit:          cfg.AutoSplit,
		SpreadLeaders:      cfg.SpreadLeaders,
		FeatureLevelDelay:  cfg.FeatureLevelDelay,
		ReadReplicas:       cfg.ReadReplicas,
		Guard:              n.server.Authenticator(),
		Schema:             schema,
		OnExpelled:         n.cancel,
		Log:                n.log,
	})

	stored, err := n.stores.Shards.Replicas()
	if err != nil {
		return nil, err
	}
	hasCatalog := slices.Contains(stored, catalog.CatalogShard)
	replicas := slices.DeleteFunc(append([]uint32{}, stored...),
		func(s uint32) bool { return s == catalog.CatalogShard })
	hasMap := func() bool { return d.maps.Map().Version > 0 }

	// Bootstrap only if the cluster does not exist yet. It exists if this node has a cluster map,
	// even a corrupt one. It also exists if the node has data shards but no catalog replica, because
	// bootstrapping creates the catalog first.
	switch {
	case !id.Joined && !d.mapCorrupt && !hasMap() && (hasCatalog || len(stored) == 0):
		if err := n.cfg.checkFirstSchema(schema); err != nil {
			return nil, err
		}
		keys, err := n.cfg.readInitialKeys()
		if err != nil {
			return nil, err
		}

		first, err := initialMap(id, d.self, cfg.Replication, firstSchema(id, schema), keys)
		if err != nil {
			return nil, err
		}

		if err := n.member.StartCatalog(first); err != nil {
			return replicas, err
		}
		if hasMap() {
			// If the catalog already held a cluster map, do not create shards. Any that this node lacks
			// have moved to other nodes.
			return replicas, nil
		}

		for shardID := range uint32(id.Shards) {
			if !slices.Contains(stored, shardID) {
				replicas = append(replicas, shardID)
			}
		}

	case hasCatalog:
		err = n.member.StartCatalog(nil)

	case !hasMap():
		err = n.fetchMap(ctx)
	}

	return replicas, err
}

// fetchMap is like discovery.fetchMap, but gives up if the seeds turn out to be in a later epoch.
func (n *instance) fetchMap(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(n.lifetime, cancel)()

	err := n.discovery.fetchMap(ctx, n.dir.Identity().ClusterID)
	if cause := context.Cause(n.lifetime); cause != nil {
		return cause
	}
	return err
}

// checkFirstSchema returns an error if a cluster must not be created with the configured schema, which may be nil. The
// file of an existing cluster is exempt, because an earlier release may have accepted it.
func (c Config) checkFirstSchema(file *graph.Schema) error {
	if file == nil {
		return nil
	}
	if err := file.CheckRules(); err != nil {
		return configErrorf("%s: %w", c.Schema, err)
	}
	return nil
}

// firstSchema returns the schema with which a cluster is created. file may be nil.
func firstSchema(id datadir.Identity, file *graph.Schema) *graph.Schema {
	if id.ForRestore {
		return graph.RestorePlaceholder().ForCluster(id.ClusterID)
	}
	return cmp.Or(file, graph.DefaultSchema()).ForCluster(id.ClusterID)
}

// readInitialKeys returns the encoded API keys with which a cluster is created, or nil if it gets none.
func (c Config) readInitialKeys() ([]byte, error) {
	path := c.Auth.InitialKeysFile
	if path == "" {
		return nil, nil
	}

	text, err := os.ReadFile(path)
	if err != nil {
		return nil, configErrorf("auth.initial_keys_file: %w", err)
	}
	set, err := auth.ParseSet(text)
	if err != nil {
		return nil, configErrorf("auth.initial_keys_file: %s: %w", path, err)
	}

	if !set.HasAdmin() {
		return nil, configErrorf("auth.initial_keys_file: %s must contain a key with the admin role", path)
	}
	return auth.Encode(set.Keys)
}

// initialMap returns the first cluster map of a new cluster, which contains only the local node.
func initialMap(
	id datadir.Identity, self catalog.Node, replication int, schema *graph.Schema, keys []byte,
) (*catalog.Map, error) {
	self.State = catalog.Active
	local := []catalog.Replica{{Node: self.ID}}
	m := catalog.Map{
		ClusterID:     id.ClusterID,
		PageKey:       id.TokenKey,
		Schema:        schema.Encode(),
		Replication:   max(1, replication),
		PrimaryRegion: self.Region,
		Bootstrapping: replication > 1,
		Nodes:         []catalog.Node{self},
		Catalog:       catalog.Shard{Replicas: local},
	}

	if keys != nil {
		m.Keys = keys
		m.KeysVersion = 1
	}

	for i := range id.Shards {
		s := catalog.Shard{ID: uint32(i), Replicas: local}
		s.First, s.Last = catalog.SlotRange(i, id.Shards)
		m.Shards = append(m.Shards, s)
	}

	return catalog.InitialMap(m)
}
