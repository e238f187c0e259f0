package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/background"
	"github.com/lianadb/liana/kv/clock"
	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/kv/shard"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/cluster/internal/clusterbackup"
	"github.com/lianadb/liana/server/cluster/internal/clustercheck"
	"github.com/lianadb/liana/server/health"
	"github.com/lianadb/liana/server/internal/backend"
	"github.com/lianadb/liana/server/internal/diskspace"
	"github.com/lianadb/liana/server/peer"
)

// Config configures a Member.
type Config struct {
	// Self is the entry that this node registers in the cluster map.
	Self  catalog.Node
	Node  *shard.Node
	State kv.Store
	// Clock is the cluster time. The Member keeps it synchronized with the other nodes.
	Clock *clock.Clock
	// Disk, if non-nil, provides the free space that this node reports to others.
	Disk *diskspace.Monitor
	// Maps holds the latest known cluster map. Initially that is the map loaded from File.
	Maps *catalog.MapCache
	// File persists the cluster map across restarts.
	File *catalog.File
	Pool *peer.Pool
	// Epoch is the node's epoch, which new nodes adopt when they join.
	Epoch epoch.Epoch
	// DeadAfter is how long a node may be unreachable before its replicas are rebuilt elsewhere.
	DeadAfter time.Duration
	// GatewayTimeout is how long a node without the storage role may be unreachable before it is
	// deleted from the cluster map.
	GatewayTimeout time.Duration
	// FeatureLevelDelay is how long all nodes must support a higher feature level before the cluster uses it.
	FeatureLevelDelay time.Duration
	// MaxDead is the largest number of dead nodes that are replaced automatically. If more appear
	// dead, none is replaced, because the likely cause is a network partition. Zero selects a quarter
	// of the storage nodes, but at least one.
	MaxDead int
	// MaxConcurrentMoves limits how many shards change their membership at the same time.
	MaxConcurrentMoves int
	AutoSplit          AutoSplitConfig
	ReadReplicas       ReadReplicas
	// SpreadLeaders evens out the leaders per node, even if one node could lead all shards of its replica set.
	SpreadLeaders bool
	// Guard authenticates clients. The Member updates its API keys from the cluster map.
	Guard *auth.Authenticator
	// ScrubInterval is the time between scrubs of the cluster. 0 disables them.
	ScrubInterval time.Duration
	// Schema, if non-nil, is the configured schema file. It is only compared with the cluster's schema.
	Schema *graph.Schema

	// OnExpelled is called if this node is removed, if it is a gateway whose map the catalog has lost, or if its
	// binary becomes too old for the cluster. The node must then shut down.
	OnExpelled func(error)
	Log        *slog.Logger
}

// Member assembles and runs the cluster components of one node. Call New, StartCatalog (if the node
// has a catalog replica), Attach and Start, in that order.
type Member struct {
	cfg        Config
	catalog    *catalogClient
	initialMap *catalog.Map // non-nil if this node creates the cluster

	// These fields are set by Attach.
	shards     Shards
	reporter   *reporter
	service    *service
	reconciler *reconciler
	api        adminAPI
	backup     *clusterbackup.Coordinator

	cancel context.CancelFunc
	wg     sync.WaitGroup
	// stopRegistering ends keepRegistered and waits for it. It is set by Start.
	stopRegistering func()
}

// adminAPI combines the components that implement backend.Cluster and backend.ClusterStats.
type adminAPI struct {
	*admin
	*schemaManager
	*keyManager
	*healthPoller
	*autoSplitter
	*clustercheck.Scrubber
}

// New returns a Member that is not running yet.
func New(cfg Config) *Member {
	replica := &catalogReplica{node: cfg.Node, store: cfg.State}
	m := &Member{cfg: cfg}
	m.catalog = &catalogClient{
		self:    cfg.Self.ID,
		maps:    cfg.Maps,
		replica: replica,
		pool:    cfg.Pool,
		log:     cfg.Log,
		stopped: m.Stopped,
	}
	return m
}

// NewDeliverer returns a Deliverer, which sends cross-shard updates from this node's shards to other nodes.
func (m *Member) NewDeliverer() *Deliverer {
	return &Deliverer{self: m.cfg.Self.ID, maps: m.cfg.Maps, pool: m.cfg.Pool}
}

// Attach creates the components that need the node's shards.
func (m *Member) Attach(shards Shards) {
	cfg := m.cfg
	warnings := &warningList{log: m.cfg.Log}
	replicas := &localReplicas{
		node:      cfg.Node,
		shards:    shards,
		catalog:   m.catalog.replica,
		createdAt: map[string]time.Time{},
	}

	m.shards = shards
	m.reporter = &reporter{
		self:             cfg.Self.ID,
		maps:             cfg.Maps,
		replicas:         replicas,
		disk:             cfg.Disk,
		warnings:         warnings,
		clock:            cfg.Clock,
		readReplicaLimit: cfg.ReadReplicas,
	}
	m.service = &service{catalog: m.catalog, replicas: replicas, reporter: m.reporter, epoch: cfg.Epoch}

	nodes := &nodeClients{self: cfg.Self.ID, maps: cfg.Maps, pool: cfg.Pool, replicas: replicas, reporter: m.reporter}
	checker := clustercheck.New(nodes, shards, cfg.Log)
	clocks := &clockSync{self: cfg.Self.ID, clock: cfg.Clock, log: cfg.Log}
	schemas := &schemaManager{catalog: m.catalog, shards: shards, log: cfg.Log}

	m.api = adminAPI{
		admin:         &admin{catalog: m.catalog, nodes: nodes, schemas: schemas},
		schemaManager: schemas,
		keyManager:    &keyManager{catalog: m.catalog, file: cfg.File, auth: cfg.Guard, log: cfg.Log},
		healthPoller:  &healthPoller{catalog: m.catalog, nodes: nodes, clocks: clocks},
	}
	m.api.Scrubber = clustercheck.NewScrubber(checker, clustercheck.ScrubConfig{
		Catalog:     scrubCatalog{m.catalog},
		Interval:    cfg.ScrubInterval,
		Now:         nodes.now,
		NeedsRepair: m.api.healthPoller.needsRepair,
	})

	m.api.autoSplitter = &autoSplitter{admin: m.api.admin, log: cfg.Log, policy: splitPolicy{cfg: cfg.AutoSplit}}
	m.reporter.splitter = m.api.autoSplitter
	m.backup = clusterbackup.New(nodes, m.api, shards)

	m.reconciler = &reconciler{
		catalog:        m.catalog,
		nodes:          nodes,
		warnings:       warnings,
		scrubWarning:   m.api.Scrubber.Warning,
		log:            cfg.Log,
		deadAfter:      cfg.DeadAfter,
		gatewayTimeout: cfg.GatewayTimeout,
		maxDead:        cfg.MaxDead,
		initialMap:     m.initialMap,
		tasks:          newTaskRunner(cfg.MaxConcurrentMoves, cfg.Log),
		splitter:       m.api.autoSplitter,
		spreadLeaders:  cfg.SpreadLeaders,
		levelDelay:     cfg.FeatureLevelDelay,
		readReplicas:   readReplicaPolicy{limit: cfg.ReadReplicas},
	}
}

// Admin returns the cluster administration API. Attach must be called first.
func (m *Member) Admin() backend.Cluster { return m.api }

// Stats returns the source of the cluster's metrics. Attach must be called first.
func (m *Member) Stats() backend.ClusterStats { return m.api }

// Backup returns the backup, export and restore API. Attach must be called first.
func (m *Member) Backup() backend.Backup { return m.backup }

// Service returns the handlers for requests from other nodes. Attach must be called first.
func (m *Member) Service() peerv1.ClusterServer { return m.service }

// Bootstrapped returns backend.ErrBootstrapping until a new cluster is fully replicated.
func (m *Member) Bootstrapped() error { return m.catalog.checkBootstrapped() }

// ReplicasOf returns the nodes that have or are getting a voter of the shard, including the source of a move.
func (m *Member) ReplicasOf(id uint32) []string { return replicaNodes(m.cfg.Maps.Map(), id) }

// StartCatalog starts this node's catalog replica. initial is the first map of a new cluster, or nil
// if the cluster already exists.
func (m *Member) StartCatalog(initial *catalog.Map) error {
	if err := m.catalog.replica.start(false); err != nil {
		return fmt.Errorf("catalog: %w", err)
	}
	if local := m.catalog.replica.mapCache(); local != nil && local.Map().Version > m.cfg.Maps.Map().Version {
		if err := m.cfg.Maps.Apply(local.Map().Since(0)); err != nil {
			return fmt.Errorf("catalog: %w", err)
		}
	}
	m.initialMap = initial
	return nil
}

// ReportCorruption notifies the catalog replica that a span of the state store is corrupt.
func (m *Member) ReportCorruption(span kv.Span, err error) {
	m.catalog.replica.reportCorruption(span, err)
}

// Local supplies the status that this node reports to other nodes.
type Local struct {
	Version  string // of the program
	HasCache bool
	Warnings func() []string
	Health   func() health.Node
	// Callers is reported to the other nodes, and learns of their callers. It may be nil.
	Callers *background.Callers
	// OnJobFinished is called after this node has completed a replica move or a split. It must not block.
	OnJobFinished func(graph.FinishedJob)
}

// Start starts the background work of all components.
func (m *Member) Start(local Local) {
	cfg := m.cfg
	ctx, cancel := context.WithCancel(context.Background())
	m.reporter.local = local
	m.cancel = cancel
	m.reconciler.onFinished = local.OnJobFinished
	m.api.healthPoller.callers = local.Callers

	m.api.applyKeys(cfg.Maps.Map()) // Keys must be enforced before the first request is served.
	m.wg.Go(func() { m.catalog.follow(ctx) })
	m.wg.Go(func() {
		cfg.File.SaveUpdates(ctx, cfg.Maps, saveInterval, func(err error) {
			cfg.Log.Error("failed to save the cluster map", "error", err)
		})
	})

	m.wg.Go(func() { m.catalog.subscribe(ctx, m.updateSlotOwners) })
	m.wg.Go(func() { m.catalog.subscribe(ctx, m.api.applyKeys) })
	m.wg.Go(func() { m.catalog.subscribe(ctx, func(*catalog.Map) { cfg.Pool.Prune() }) })
	m.startRegistering(ctx)
	m.wg.Go(func() { watchForExpulsion(ctx, m.catalog, cfg.Self, cfg.OnExpelled) })

	m.wg.Go(func() { m.api.schemaManager.run(ctx) })
	m.wg.Go(func() { syncFeatureLevel(ctx, m.catalog.maps, m.shards, m.catalog.edit, cfg.Log) })
	if cfg.Schema != nil {
		m.wg.Go(func() { m.api.reportDifferences(ctx, cfg.Schema) })
	}

	m.wg.Go(func() { m.reconciler.run(ctx) })

	// The delay of an automatic split spans several measurements, so one outlier cannot cause a split.
	loadPeriod := min(cfg.AutoSplit.Delay/4, maxLoadPeriod)
	m.wg.Go(func() { m.reporter.meter.run(ctx, m.shards, loadPeriod) })
	m.wg.Go(func() { m.api.Scrubber.Run(ctx) })
	m.wg.Go(func() { m.api.healthPoller.run(ctx, !cfg.Self.Storage, cfg.OnExpelled) })
}

// AwaitInitialKeys waits until a node that creates a cluster enforces that cluster's API keys. They arrive with the
// first cluster map, and the node would accept anonymous requests before. It must be called after Start.
func (m *Member) AwaitInitialKeys(ctx context.Context) error {
	if m.initialMap == nil || m.initialMap.KeysVersion == 0 {
		return nil
	}

	if err := m.catalog.waitForInitialMap(ctx); err != nil {
		return err
	}
	m.api.applyKeys(m.cfg.Maps.Map())
	return nil
}

func (m *Member) startRegistering(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	m.wg.Go(func() {
		defer close(done)
		keepRegistered(ctx, m.catalog, m.cfg.Self, m.cfg.Log)
	})
	m.stopRegistering = func() {
		cancel()
		<-done
	}
}

// Leave deletes this node from the cluster map if it is a gateway without the storage role. The node
// can still serve requests until Stop. If Leave fails, the catalog leader deletes the node later.
func (m *Member) Leave(ctx context.Context) {
	if m.cfg.Self.Storage || m.stopRegistering == nil {
		return
	}
	m.stopRegistering()
	if err := m.catalog.edit(ctx, catalog.AnyVersion, &catalogv1.DeleteGateway{Id: m.cfg.Self.ID}); err != nil {
		m.cfg.Log.Warn("failed to leave the cluster; this gateway stays listed until cluster.gateway_timeout",
			"error", err)
	}
}

func (m *Member) updateSlotOwners(mp *catalog.Map) {
	if err := m.shards.ObserveDescriptors(ShardDescriptors(mp)); err != nil {
		m.cfg.Log.Error("failed to update the slot-to-shard routing table from the cluster map", "error", err)
	}
}

// Stop ends the background work and stops the catalog replica. It also makes the node appear
// unreachable, so that the cluster does not transfer shard leadership to it during shutdown.
func (m *Member) Stop() {
	if m.cancel != nil {
		m.service.stopping.Store(true)
		m.cancel()
	}
	m.wg.Wait()
	if err := m.catalog.replica.stop(); err != nil {
		m.cfg.Log.Warn("failed to stop the catalog replica", "error", err)
	}
}
