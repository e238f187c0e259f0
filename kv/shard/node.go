package shard

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard/internal/diskmon"
	"github.com/lianadb/liana/kv/shard/internal/override"
	"github.com/lianadb/liana/kv/shard/internal/raftlog"
	"github.com/lianadb/liana/kv/shard/internal/snapshot"
	"github.com/lianadb/liana/kv/shard/internal/stablestore"
	"github.com/lianadb/liana/kv/shard/internal/transport"
	"github.com/lianadb/liana/kv/wait"
)

// Node owns the replicas of one process and the resources that they share.
type Node struct {
	cfg          NodeConfig
	identity     identity
	stable       *stablestore.Store
	host         *transport.Host
	throttle     snapshot.Throttle
	staging      *snapshot.Staging
	disk         *diskmon.Monitor
	diskProblem  atomic.Value // the string with which watchDisk describes a stall
	delayProblem atomic.Value // the string with which watchDelay describes a slow disk
	committer    *raftlog.Committer
	pauses       *pauseDetector

	standbyThrottle snapshot.Throttle // see NodeConfig.IsStandby

	flushes        atomic.Uint64 // number of state flushes observed
	logBytes       atomic.Int64  // size of all logs
	wake           chan struct{} // wakes truncateLoop
	flushNeeded    atomic.Bool   // whether the logs have exceeded flushThreshold
	flushThreshold atomic.Int64  // log size that forces a flush
	stop           chan struct{}
	wg             sync.WaitGroup

	// replicaMu is held while a replica is created, started or destroyed. It is separate from mu
	// because these operations wait for the disk, and heartbeat handling needs mu.
	replicaMu wait.Mutex
	stored    replicaList

	mu     sync.Mutex
	closed bool
	shards map[uint32]*Shard
}

// OpenNode opens a node, or initializes one if its state, log and stable stores are all new. It
// returns ErrForeignStore if the stores do not belong to the same node, and kv.ErrLocked if another
// process is using the stable store.
func OpenNode(cfg NodeConfig) (*Node, error) {
	cfg.setDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}

	stable := stablestore.InMemory()
	if !cfg.InMemory {
		var err error
		if stable, err = stablestore.Open(cfg.StablePath); err != nil {
			return nil, fmt.Errorf("stable store: %w", err)
		}
	}

	own, err := loadIdentity(cfg.State, cfg.Log, stable, cfg.NodeID)
	if err != nil {
		return nil, errors.Join(err, stable.Close())
	}

	n := &Node{
		cfg:       cfg,
		identity:  own,
		stable:    stable,
		committer: raftlog.NewCommitter(cfg.Log),
		disk:      diskmon.New(cfg.Limits.StoreTimeout),
		throttle:  snapshot.NewThrottle(cfg.Transfers),
		wake:      make(chan struct{}, 1),
		stop:      make(chan struct{}),
		shards:    make(map[uint32]*Shard),

		standbyThrottle: snapshot.NewThrottle(cfg.Transfers),
	}

	n.host = transport.NewHost(transport.Config{
		NodeID:           own.nodeID,
		ClusterID:        cfg.ClusterID,
		HeartbeatTimeout: cfg.raftTimeout(),
		Logger:           cfg.Logger,
		Dial:             cfg.Dial,
		Lookup:           n.lookupReplica,
		OnNodeDown:       n.notifyAll((*override.Raft).NodeDown),
		OnNodeSilent:     n.notifyAll((*override.Raft).NodeSilent),
	})
	n.staging = snapshot.NewStaging(cfg.Limits.Snapshots, cfg.SpareDisk)
	n.pauses = newPauseDetector(cfg.PeerHeartbeat / 2)
	n.flushThreshold.Store(min(cfg.Limits.LogBytes, maxReplayBytes))

	n.wg.Go(n.truncateLoop)
	n.wg.Go(n.watchDisk)
	n.wg.Go(n.watchDelay)
	n.wg.Go(func() { n.pauses.run(n.stop, n.isRaftBlocked) })
	return n, nil
}

// ID returns the node ID.
func (n *Node) ID() string { return n.identity.nodeID }

// Close stops all shards and waits for their goroutines. The caller may then close the stores.
func (n *Node) Close() error {
	n.replicaMu.Lock()
	n.mu.Lock()
	closed := n.closed
	n.closed = true
	n.mu.Unlock()
	n.replicaMu.Unlock()
	if closed {
		return nil
	}

	shards := n.runningShards()
	errs := make([]error, len(shards))
	var wg sync.WaitGroup
	for i, s := range shards {
		wg.Go(func() { errs[i] = s.Close() })
	}
	wg.Wait()
	n.host.Close() // Close this after the shards, because a new leader may connect to request a vote.
	close(n.stop)
	n.wg.Wait()
	return errors.Join(append(errs, n.stable.Close())...)
}

// checkNotRunning returns an error if the shard is running or the node is closed.
func (n *Node) checkNotRunning(shard uint32) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case n.closed:
		return kv.ErrStopped
	case n.shards[shard] != nil:
		return ErrRunning
	}
	return nil
}

// runningShards returns the shards that have been started and not closed.
func (n *Node) runningShards() []*Shard {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Collect(maps.Values(n.shards))
}

// HandshakeMagic is the byte sequence at the start of every connection between replicas. It lets
// other protocols share the peer port.
const HandshakeMagic = transport.Magic

// Accept takes ownership of an incoming connection that starts with HandshakeMagic. It returns
// after the handshake.
func (n *Node) Accept(conn net.Conn) { n.host.Accept(conn) }

func (n *Node) lookupReplica(shard uint32, replica string) (transport.Replica, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch s := n.shards[shard]; {
	case s == nil:
		return nil, fmt.Errorf("no replica of shard %v is running on the dialed node", kv.ShardName(shard))
	case s.replica != replica:
		return nil, errors.New("the dialed node runs another replica of the shard, not the requested replica ID")
	case s.fault.getFatal() != nil:
		return nil, errors.New("the replica has failed")
	case s.raft().Yields(): // Requests would pile up for as long as the stall lasts.
		return nil, errors.New("the disk of the replica is stalled")
	default:
		return s.raft(), nil
	}
}

// notifyAll returns a function that takes a peer's node ID and calls event with that ID for each
// running replica.
func (n *Node) notifyAll(event func(r *override.Raft, node string)) func(node string) {
	return func(node string) {
		for _, s := range n.runningShards() {
			event(s.raft(), node)
		}
	}
}

// isStandby applies NodeConfig.IsStandby to the node of a replica.
func (n *Node) isStandby(replica string) bool {
	return n.cfg.IsStandby != nil && n.cfg.IsStandby(kv.NodeOf(replica))
}

// throttleFor returns the limit on the snapshots that are sent to a replica.
func (n *Node) throttleFor(replica string) snapshot.Throttle {
	if n.isStandby(replica) {
		return n.standbyThrottle
	}
	return n.throttle
}
