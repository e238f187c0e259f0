package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/internal/ranking"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/graph/snapshot"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/background"
	"github.com/lianadb/liana/kv/shard"
)

// Config configures a Store. Node, Store and PageKey are required.
type Config struct {
	Node  *shard.Node
	Store kv.Store // holds the state of all replicas
	// Shards is the number of shards at bootstrap, from 1 to graph.MaxShards. The default is 4.
	Shards int
	// Owners lists the current owners of all slots. The default is the assignment at bootstrap.
	Owners []graph.ShardDescriptor
	// Replicas lists the shards that Open starts. If it is nil, Open starts all initial shards.
	Replicas []uint32
	// Remote sends commands to the shards that other nodes lead. It is nil if there are no other nodes.
	Remote replica.Remote
	// HasPeers reports whether the cluster has other nodes now. By default, it does if Remote is set.
	HasPeers func() bool
	// Schema is used if no replica has stored a schema. The default is graph.DefaultSchema. Later
	// versions arrive through Metadata.ObserveSchema.
	Schema *graph.Schema
	// PageKey signs page tokens. It must have at least 16 bytes.
	PageKey []byte
	// CacheBytes limits the cache of pages, counts and rows, including the edge filters. The default is 128 MiB.
	CacheBytes int
	// WriteBufferBytes limits the memory for changes that are not yet in Store. The default is 32 MiB.
	WriteBufferBytes int
	// Lists sets the page sizes of edge lists. The default is edgelist.DefaultOptions.
	Lists edgelist.Options
	// Retention limits the change log of each shard that this node leads. The default is 256 MiB.
	Retention graph.Retention
	// LogReaders describes the readers for which a shard keeps changes beyond Retention. It returns false
	// while that is unknown. By default, there are none.
	LogReaders func(shard uint32) (LogReaders, bool)
	// MaxBacklogBytes and MaxBacklogAge limit the updates that one shard has queued for another. A
	// write that would add to a queue over its limit fails with graph.ErrBacklogged. The size limit
	// defaults to 64 MiB. The age limit applies only to writes that wait for the other shard to store
	// the inverse edge (graph.WaitBoth). It defaults to 5 s, which leaves room for a healthy node to
	// fall a second behind during a bulk load.
	MaxBacklogBytes int
	MaxBacklogAge   time.Duration
	// TokenWaitTimeout is how long a read waits for the leader to reach the read's token. The default is 2 s.
	TokenWaitTimeout time.Duration
	// MaxStaleness is how far a follower may lag and serve MinimizeLatency reads. The default is 1 s.
	MaxStaleness time.Duration
	// Callers decides when background work slows down. The store notes the writes that it applies and the readers of
	// its change logs that lag. By default, it knows of no other callers.
	Callers *background.Callers
	// JobEdgesPerSecond limits the rate of the node's background jobs. By default, they slow down only for callers.
	JobEdgesPerSecond int
	// Admit, if non-nil, may reject a write, for example with graph.ErrDiskFull.
	Admit  func(deleting bool) error
	Logger *slog.Logger
	Now    func() time.Time // returns the cluster time; the default is time.Now
	// CheckClock, if non-nil, returns an error until Now can be trusted.
	CheckClock func() error
}

func (c Config) withDefaults() (Config, error) {
	c.Shards = cmp.Or(c.Shards, 4)
	if c.Shards < 1 || c.Shards > graph.MaxShards {
		return c, fmt.Errorf("store: Shards is %d, but must be between 1 and %d", c.Shards, graph.MaxShards)
	}
	if len(c.PageKey) < 16 || c.Node == nil || c.Store == nil {
		return c, errors.New("store: Node, Store and a PageKey of at least 16 bytes are required")
	}

	c.Schema = cmp.Or(c.Schema, graph.DefaultSchema())
	c.CacheBytes = cmp.Or(c.CacheBytes, 128<<20)
	c.Lists = cmp.Or(c.Lists, edgelist.DefaultOptions())
	c.Retention = cmp.Or(c.Retention, graph.Retention{Bytes: 256 << 20})
	c.MaxBacklogBytes = cmp.Or(c.MaxBacklogBytes, 64<<20)
	c.MaxBacklogAge = cmp.Or(c.MaxBacklogAge, 5*time.Second)
	c.TokenWaitTimeout = cmp.Or(c.TokenWaitTimeout, 2*time.Second)
	c.MaxStaleness = cmp.Or(c.MaxStaleness, time.Second)
	c.Callers = cmp.Or(c.Callers, background.NewCallers())
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))

	if len(c.Owners) == 0 {
		c.Owners = graph.InitialOwners(c.Shards)
	}
	if c.Replicas == nil {
		for id := range uint32(c.Shards) {
			c.Replicas = append(c.Replicas, id)
		}
	}
	if c.HasPeers == nil {
		c.HasPeers = func() bool { return c.Remote != nil }
	}
	if c.Admit == nil {
		c.Admit = func(bool) error { return nil }
	}
	if c.Now == nil {
		c.Now = time.Now
	}

	return c, c.Lists.Validate()
}

// A Store holds the edges and counters of one node. It implements router.Local, mostly through its
// Reader and Writer. It is safe for concurrent use.
type Store struct {
	*Reader
	*Writer

	Replicas  *replica.Set
	Transport *replica.Transport
	Snapshots *snapshot.Manager
	Uploader  *Uploader
	Checker   *check.Checker

	meta       *graph.Metadata
	reconciler *reconciler
	jobs       *jobWorker
	ctx        context.Context
	cancel     context.CancelFunc
	wg         sync.WaitGroup
}

// Open starts the replicas and the background work. The store serves requests once Ready returns nil.
func Open(cfg Config) (*Store, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	s := assemble(&cfg)
	if err := s.start(&cfg); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// assemble connects the components without starting them.
func assemble(cfg *Config) *Store {
	meta := graph.NewMetadata(cfg.Owners, cfg.PageKey, cfg.Now)
	meta.SetClockCheck(cfg.CheckClock)
	replicas := replica.NewSet(replica.Config{
		Node:             cfg.Node,
		Store:            cfg.Store,
		Meta:             meta,
		Lists:            cfg.Lists,
		CacheBytes:       cfg.CacheBytes,
		WriteBufferBytes: cfg.WriteBufferBytes,
		MaxStaleness:     cfg.MaxStaleness,
		OnClientWrite:    cfg.Callers.NoteWrite,
		Logger:           cfg.Logger,
	})
	replicas.Activity().Start(cfg.Now)

	barrier := new(replica.Barrier)
	transport := replica.NewTransport(replicas, barrier, cfg.Remote, cfg.Admit)
	s := &Store{meta: meta, Replicas: replicas, Transport: transport, Snapshots: snapshot.NewManager(replicas, barrier)}

	s.Reader = &Reader{
		meta:             meta,
		replicas:         replicas,
		transport:        transport,
		callers:          cfg.Callers,
		tokenWaitTimeout: cfg.TokenWaitTimeout,
		maxStaleness:     cfg.MaxStaleness,
		rankings:         ranking.NewService(replicas, meta, cfg.Store, cfg.Logger),
	}

	s.Writer = &Writer{
		meta:            meta,
		replicas:        replicas,
		barrier:         barrier,
		reader:          s.Reader,
		checkDisk:       cfg.Admit,
		maxBacklogBytes: cfg.MaxBacklogBytes,
		maxBacklogAge:   cfg.MaxBacklogAge,
	}

	s.Uploader = &Uploader{
		meta:      meta,
		replicas:  replicas,
		transport: transport,
		log:       cfg.Logger,
	}

	s.Checker = check.New(checkHost{replicas, transport, s.rankings}, meta)
	s.reconciler = &reconciler{
		meta:          meta,
		replicas:      replicas,
		nodeID:        cfg.Node.ID(),
		log:           cfg.Logger,
		callers:       cfg.Callers,
		initialShards: cfg.Shards,
		retention:     cfg.Retention,
		logReaders:    cfg.LogReaders,
	}

	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

func (s *Store) start(cfg *Config) error {
	if err := s.Replicas.Load(cfg.Replicas, s.Transport); err != nil {
		return err
	}

	for _, r := range s.Replicas.All() {
		if schema := r.Views.Peek().Schema; schema != nil && schema.ClusterID() != cfg.Schema.ClusterID() {
			return fmt.Errorf("shard %d has a different cluster ID than this node: "+
				"the data directory mixes files from different clusters", r.ID)
		}
	}

	if s.meta.Schema() == nil {
		s.meta.ObserveSchema(cfg.Schema)
	}

	if err := s.Replicas.Start(); err != nil {
		return err
	}

	s.jobs = newJobWorker(cfg, s.meta, s.Replicas, s.Transport)
	for _, run := range []func(context.Context){
		s.reconciler.run, s.reconciler.runExpiry, s.reconciler.runWriteBack, s.jobs.run, s.Snapshots.Run,
		s.Uploader.run, s.rankings.Run,
	} {
		s.wg.Go(func() { run(s.ctx) })
	}

	return nil
}

// Close stops the replicas and the background work. Requests in progress fail. Config.Node and
// Config.Store remain open.
func (s *Store) Close() {
	s.cancel()
	s.Replicas.Stop()
	s.wg.Wait()
	s.Replicas.Close()
	s.Transport.Wait()
}

// Ready returns nil if every replica has a leader and has caught up since the node started. Replicas
// that are still joining their shard are ignored.
func (s *Store) Ready() error {
	if !s.reconciler.initialized.Load() {
		return errors.New("shards are starting")
	}
	if err := s.Replicas.CheckServing(); err != nil {
		return err
	}
	return s.meta.CheckClock()
}

// Meta returns the cluster metadata that the store keeps up to date.
func (s *Store) Meta() *graph.Metadata { return s.meta }

// Context returns a context that is canceled when Close begins.
func (s *Store) Context() context.Context { return s.ctx }

// IsLeader implements router.Local.
func (s *Store) IsLeader(id uint32) bool { return s.Replicas.IsLeader(id) }

// CanServeStale implements router.Local.
func (s *Store) CanServeStale(id uint32) bool { return s.Replicas.CanServeStale(id) }

// IsStarting implements router.Local.
func (s *Store) IsStarting(id uint32) bool { return s.Replicas.IsStarting(id) }

// LeaderOf implements router.Local.
func (s *Store) LeaderOf(id uint32) string { return s.Replicas.LeaderOf(id) }
