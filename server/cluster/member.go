package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/catalog"
	"github.com/lianadb/liana/kv/shard"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
	"github.com/lianadb/liana/server/auth"
	"github.com/lianadb/liana/server/health"
	"github.com/lianadb/liana/server/internal/diskspace"
	"github.com/lianadb/liana/server/peer"
)

// Config configures a Member.
type Config struct {
	// Self is the entry that this node registers in the cluster map.
	Self  catalog.RegisterNode
	Node  *shard.Node
	State kv.Store
	// Disk, if non-nil, provides the free space that this node reports to others.
	Disk *diskspace.Monitor
	// Maps holds the latest known cluster map. Initially that is the map loaded from File.
	Maps *catalog.MapCache
	// File persists the cluster map across restarts.
	File *catalog.File
	Pool *peer.Pool
	// DeadAfter is how long a node may be unreachable before its replicas are rebuilt elsewhere.
	DeadAfter time.Duration
	// MaxDead is the largest number of dead nodes that are replaced automatically. More suggest a
	// network partition. If 0, it is a quarter of the storage nodes, but at least one.
	MaxDead int
	// MaxConcurrentMoves limits how many shards change their membership at the same time.
	MaxConcurrentMoves int
	// Guard receives updates of the API keys.
	Guard *auth.Authenticator
	// ScrubInterval is the time between background checks of the cluster. 0 disables them.
	ScrubInterval time.Duration
	// Schema, if non-nil, is applied to the cluster at startup.
	Schema *graph.Schema

	// OnExpelled is called once if this node is removed or its binary becomes too old for the
	// cluster. The node must then shut down.
	OnExpelled func(error)
	Log        *slog.Logger
}

// Member is this process as a member of its cluster.
type Member struct {
	cfg      Config
	replicas *localReplicas
	lead     *reconciler
	scrub    *Scrubber
	// repairing is held by the check that repairs.
	repairing sync.Mutex
	local     Local // set by Start
	lastPoll  atomic.Pointer[pollResult]
	leaders   sync.Map // by shard, the node that took the last delivery

	stop context.CancelFunc
	done sync.WaitGroup
	left atomic.Bool // Stop was called: the node is about to end
}

// New returns a member that does nothing before Start.
func New(cfg Config) *Member {
	m := &Member{cfg: cfg}
	m.replicas = &localReplicas{
		node: cfg.Node, createdAt: map[string]time.Time{},
		catalog: &catalogReplica{node: cfg.Node, store: cfg.State},
	}
	m.lead = newReconciler(m)
	m.scrub = &Scrubber{m: m, interval: cfg.ScrubInterval, first: firstScrubDelay}
	return m
}

// Map returns the newest map known.
func (m *Member) Map() *catalog.Map { return m.cfg.Maps.Map() }

// ReplicasOf returns the nodes that should have a replica of a shard.
func (m *Member) ReplicasOf(id uint32) []string {
	mp := m.Map()
	if s := mp.Shard(id); s != nil {
		return desiredNodes(s)
	}
	for i := range mp.Shards { // During a split, the child is on the same nodes as its parent.
		if v := mp.Shards[i].Splitting; v != nil && v.New == id {
			return desiredNodes(&mp.Shards[i])
		}
	}
	return nil
}

// desiredNodes returns the nodes that will have a replica once the shard's current move finishes.
func desiredNodes(s *catalog.Shard) []string {
	var out []string
	for _, r := range s.Replicas {
		if s.Moving != nil && r.Node == s.Moving.From {
			continue
		}
		out = append(out, r.Node)
	}
	if s.Moving != nil && s.Moving.To != "" && !slices.Contains(out, s.Moving.To) {
		out = append(out, s.Moving.To)
	}
	if s.Moving != nil && s.Moving.Next != "" {
		out = append(out, s.Moving.Next)
	}
	return out
}

// deliveryTimeout is how long a delivery waits for a node before it queries other nodes for the
// leader. A node can respond to liveness probes while its disk is stalled and its shards have new
// leaders. If no other leader is known, the delivery waits for slowDeliveryTimeout, because a retry
// would lose its place in the queue. Deliveries are idempotent.
const (
	deliveryTimeout     = 3 * time.Second
	slowDeliveryTimeout = time.Minute
)

// Deliver sends a delivery to the leader of a shard, following redirects from other replicas.
func (m *Member) Deliver(ctx context.Context, to uint32, delivery []byte) ([]byte, error) {
	var lastErr error = &graph.MovedError{Shard: to}
	nodes := m.ReplicasOf(to)
	tryNext := func(node string) {
		if i := slices.Index(nodes, node); i > 0 {
			nodes[0], nodes[i] = nodes[i], nodes[0]
		}
	}
	if leader, known := m.leaders.Load(to); known {
		tryNext(leader.(string))
	}
	timedOut, leaderChanged := "", false // the node that timed out, and whether a redirect names another
	for range 2 * len(nodes) {
		node := nodes[0]
		nodes = append(nodes[1:], node)
		if node == m.cfg.Self.ID {
			continue
		}
		timeout := deliveryTimeout
		if node == timedOut && !leaderChanged {
			timeout = slowDeliveryTimeout
		}
		start := time.Now()
		response, err := m.deliverAt(ctx, node, to, delivery, timeout)
		if err == nil {
			m.leaders.Store(to, node)
			return response, nil
		}
		if ctx.Err() != nil {
			return nil, err
		}
		lastErr = err
		var moved *graph.MovedError
		if errors.As(err, &moved) {
			tryNext(moved.Leader)
			leaderChanged = moved.Leader != timedOut
		} else if time.Since(start) > timeout/2 { // The remote deadline can expire before the local one.
			timedOut, leaderChanged = node, false
		}
	}
	return nil, lastErr
}

func (m *Member) deliverAt(ctx context.Context, node string, to uint32, delivery []byte, timeout time.Duration) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	c, err := m.cfg.Pool.Client(node)
	if err != nil {
		return nil, err
	}
	return c.Deliver(ctx, to, delivery)
}

// StartCatalog starts this node's replica of the catalog. found is the first map of
// a new cluster, nil where the replica is there already.
func (m *Member) StartCatalog(found *catalog.Map) error {
	if err := m.replicas.catalog.start(false); err != nil {
		return fmt.Errorf("catalog: %w", err)
	}
	if local := m.replicas.catalog.mapCache(); local != nil && local.Map().Version > m.Map().Version { // than the file had
		if err := m.cfg.Maps.Apply(local.Map().Since(0)); err != nil {
			return fmt.Errorf("catalog: %w", err)
		}
	}
	if found != nil {
		m.lead.initialMap = found
	}
	return nil
}

// ReportCorruption tells that what the state store holds of a span is damaged.
func (m *Member) ReportCorruption(span kv.Span, err error) {
	m.replicas.catalog.reportCorruption(span, err)
}

// Local provides what this node reports about itself to other nodes.
type Local struct {
	Warnings func() []string
	Health   func() health.Node
}

// Start begins to watch the cluster map and to reconcile this node with it.
func (m *Member) Start(shards Shards, local Local) {
	m.replicas.shards, m.local = shards, local
	ctx, cancel := context.WithCancel(context.Background())
	m.stop = cancel
	m.done.Go(func() { m.follow(ctx) })
	m.done.Go(func() { m.save(ctx) })
	m.done.Go(func() { m.teach(ctx) })
	m.done.Go(func() { m.register(ctx) })
	m.done.Go(func() { m.watchOwn(ctx) })
	m.done.Go(func() { m.followSchema(ctx) })
	m.applyKeys(m.Map()) // before anybody is answered
	m.done.Go(func() { m.followKeys(ctx) })
	if s := m.cfg.Schema; s != nil {
		m.done.Go(func() { m.applyConfigured(ctx, s) })
	}
	m.done.Go(func() { m.lead.run(ctx) })
	m.done.Go(func() { m.scrub.Run(ctx) })
	m.done.Go(func() { m.pollHealth(ctx) })
}

// Stop ends what Start began. From then on other nodes are not told of the replicas here, so
// that they are not given the leadership of any.
func (m *Member) Stop() {
	m.left.Store(true)
	if m.stop != nil {
		m.stop()
	}
	m.done.Wait()
	if err := m.replicas.catalog.stop(); err != nil {
		m.cfg.Log.Warn("catalog: stop", "error", err)
	}
}

const (
	watchRetryDelay    = 500 * time.Millisecond
	remoteWatchTimeout = time.Second // for a node that has its own catalog replica
	registerRetryDelay = time.Second
	proposeTimeout     = 5 * time.Second
	saveInterval       = 100 * time.Millisecond
)

// follow keeps the cluster map current. It uses the local catalog replica while that has contact
// with a leader, and other nodes otherwise. A replica that was removed during a partition would
// never learn of its removal by itself.
func (m *Member) follow(ctx context.Context) {
	for attempt := 0; ctx.Err() == nil; attempt++ {
		timeout := time.Duration(math.MaxInt64)
		if local := m.replicas.catalog.mapCache(); local != nil {
			timeout = remoteWatchTimeout // The local replica may regain contact.
			m.copyFromReplica(ctx, local)
			if m.replicas.catalog.hasLeaderContact() {
				continue
			}
		}
		if node := m.candidateNode(attempt); node != "" {
			if err := m.watch(ctx, node, timeout); err != nil && ctx.Err() == nil {
				m.cfg.Log.Debug("cluster map watch ended", "node", node, "error", err)
			}
		}
		sleep(ctx, watchRetryDelay)
	}
}

// copyFromReplica waits briefly for the local replica to apply a newer map, and caches it.
func (m *Member) copyFromReplica(ctx context.Context, local *catalog.MapCache) {
	have := m.Map().Version
	select {
	case <-local.NewerThan(have):
	case <-ctx.Done():
		return
	case <-time.After(watchRetryDelay): // The replica may have been destroyed.
		return
	}
	if err := m.cfg.Maps.Apply(local.Map().Since(have)); err != nil {
		m.cfg.Log.Error("failed to update the cluster map from the local catalog replica", "error", err)
	}
}

// candidateNode returns the node to contact on attempt n. Nodes with a catalog replica come first.
func (m *Member) candidateNode(n int) string {
	mp := m.Map()
	var nodes []string
	for _, r := range mp.Catalog.Replicas {
		nodes = append(nodes, r.Node)
	}
	for _, other := range mp.Nodes {
		if other.State != catalog.Removed && !slices.Contains(nodes, other.ID) {
			nodes = append(nodes, other.ID)
		}
	}
	nodes = slices.DeleteFunc(nodes, func(id string) bool { return id == m.cfg.Self.ID })
	if len(nodes) == 0 {
		return ""
	}
	return nodes[n%len(nodes)]
}

func (m *Member) watch(ctx context.Context, node string, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	c, err := m.cfg.Pool.Client(node)
	if err != nil {
		return err
	}
	return c.WatchMap(ctx, m.Map().Version, func(delta []byte) error {
		d, err := catalog.DecodeDelta(delta)
		if err != nil {
			return err
		}
		return m.cfg.Maps.Apply(d)
	})
}

// save keeps each new map for the next start.
func (m *Member) save(ctx context.Context) {
	m.cfg.File.SaveUpdates(ctx, m.cfg.Maps, saveInterval, func(err error) {
		m.cfg.Log.Error("map: not saved", "error", err)
	})
}

// register tells the catalog this node's addresses whenever the map has others. The first map
// may be older than what the catalog has: it came from a file, and the node was killed before it
// had saved a newer one.
func (m *Member) register(ctx context.Context) {
	_ = m.waitForInitialMap(ctx)
	for ctx.Err() == nil {
		if mp := m.Map(); m.registered(mp) {
			select {
			case <-m.cfg.Maps.NewerThan(mp.Version):
			case <-ctx.Done():
			}
			continue
		}
		if err := m.Edit(ctx, catalog.AnyVersion, m.cfg.Self); err != nil && ctx.Err() == nil {
			m.cfg.Log.Info("not registered with the catalog yet", "error", err)
		}
		sleep(ctx, registerRetryDelay)
	}
}

// watchOwn looks whether this node is one of the cluster still.
func (m *Member) watchOwn(ctx context.Context) {
	for ctx.Err() == nil {
		mp := m.Map()
		if err := CheckMembership(mp, m.cfg.Self.ID, m.cfg.Self.Level); err != nil {
			m.cfg.OnExpelled(err)
			return
		}
		select {
		case <-m.cfg.Maps.NewerThan(mp.Version):
		case <-ctx.Done():
		}
	}
}

// CheckMembership returns an error if the node was removed from the cluster, or if its feature
// level is incompatible with the cluster's.
func CheckMembership(mp *catalog.Map, node string, level uint32) error {
	if n := mp.Node(node); n != nil && n.State == catalog.Removed {
		return fmt.Errorf("%w from cluster %s: node ID %s cannot be reused; start with an empty data directory and --join "+
			"to add a new node", catalog.ErrRemoved, mp.ClusterID, node)
	}
	if mp.Version > 0 && mp.Level < catalog.MinLevel {
		return fmt.Errorf("cluster %s runs an incompatible earlier version (feature level %d, minimum %d): "+
			"export its data with that version and import it into a new cluster", mp.ClusterID, mp.Level, catalog.MinLevel)
	}
	if level < mp.Level {
		return fmt.Errorf("this binary has feature level %d, but cluster %s requires level %d: upgrade the node",
			level, mp.ClusterID, mp.Level)
	}
	return nil
}

func (m *Member) registered(mp *catalog.Map) bool {
	n, s := mp.Node(m.cfg.Self.ID), m.cfg.Self
	return n != nil && n.PeerAddr == s.PeerAddr && n.GRPCAddr == s.GRPCAddr && n.Gateway == s.Gateway &&
		n.Storage == s.Storage && n.Zone == s.Zone && n.Level == s.Level
}

func (m *Member) waitForInitialMap(ctx context.Context) error {
	select {
	case <-m.cfg.Maps.NewerThan(0):
		return nil
	case <-ctx.Done():
		return fmt.Errorf("catalog: the cluster has no map yet: %w", ctx.Err())
	}
}

// edit proposes an edit to the catalog leader, waiting for the initial map if necessary. It then
// waits up to proposeTimeout for the resulting map, so that callers can read their own writes.
func (m *Member) Edit(ctx context.Context, expected uint64, e catalog.Edit) error {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	if err := m.waitForInitialMap(ctx); err != nil {
		return err
	}
	if need, have := catalog.RequiredLevel(e), m.Map().Level; need > have {
		return fmt.Errorf("%w: the operation requires feature level %d, but the cluster is at level %d: upgrade all nodes first",
			catalog.ErrRejected, need, have)
	}
	cmd, err := catalog.EncodeCommand(expected, e)
	if err != nil {
		return err
	}
	res, err := m.propose(ctx, cmd)
	if err != nil {
		return fmt.Errorf("catalog: %w", err)
	}
	for mp := m.Map(); res.Err == nil && mp.Version < res.Version && ctx.Err() == nil; mp = m.Map() {
		select {
		case <-m.cfg.Maps.NewerThan(mp.Version):
		case <-ctx.Done():
		}
	}
	return res.Err
}

// propose tries nodes until it finds the catalog leader or the leader timeout expires.
func (m *Member) propose(ctx context.Context, cmd []byte) (catalog.Result, error) {
	res, err := m.replicas.catalog.propose(ctx, cmd)
	start := time.Now()
	for attempt := 0; isSafeToRetry(err) && ctx.Err() == nil && time.Since(start) < graph.LeaderTimeout; attempt++ {
		node := m.candidateNode(attempt)
		var moved *graph.MovedError
		if errors.As(err, &moved) && moved.Leader != "" {
			node = moved.Leader
		}
		if node == "" || node == m.cfg.Self.ID || attempt%4 == 3 {
			res, err = m.replicas.catalog.propose(ctx, cmd)
		} else {
			res, err = m.proposeAt(ctx, node, cmd)
		}
		if isSafeToRetry(err) {
			sleep(ctx, 20*time.Millisecond)
		}
	}
	return res, err
}

// isSafeToRetry reports whether err guarantees that the command was not proposed.
func isSafeToRetry(err error) bool {
	return !errors.Is(err, kv.ErrOutcomeUnknown) && (errors.Is(err, kv.ErrNotLeader) || errors.Is(err, graph.ErrUnreachable))
}

func (m *Member) proposeAt(ctx context.Context, node string, cmd []byte) (catalog.Result, error) {
	c, err := m.cfg.Pool.Client(node)
	if err != nil {
		return catalog.Result{}, err
	}
	res, err := c.Propose(ctx, &peerv1.ProposeRequest{Command: cmd})
	if err != nil {
		return catalog.Result{}, err
	}
	return resultFromProto(res), nil
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}
