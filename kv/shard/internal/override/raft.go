package override

import (
	"fmt"
	"log/slog"
	"math"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv/shard/internal/diskmon"
	"github.com/lianadb/liana/kv/shard/internal/raftlog"
	"github.com/lianadb/liana/kv/shard/internal/snapshot"
	"github.com/lianadb/liana/kv/shard/internal/transport"
)

// State is the replicated state of the local replica.
type State interface {
	raft.BatchingFSM
	AppliedIndex() uint64
	// Committed returns the entries that the replica knows to be committed. They include the applied ones.
	Committed() snapshot.History
	// Prefetch is called with new entries before they are synced to the log. It must not block.
	Prefetch([]*raft.Log)
	// Written returns the index of the last log entry whose effects are written to the state store.
	Written() snapshot.Applied
	// ForbidsReplay reports whether a new replica must start from a snapshot, as it must after a split. MaySplit
	// reports whether the Raft log may contain a split command that the state store does not reflect yet.
	ForbidsReplay() bool
	MaySplit(*raftlog.Log) bool
	OpenSnapshot() (*snapshot.Outgoing, error)
	ReceiveSnapshot(conn net.Conn, term func() uint64) error
	// ObserveLeader records an applied index that the leader reported. Once this replica reaches that
	// index, it has every write that was acknowledged before the given time.
	ObserveLeader(applied uint64, before time.Time)
	// Fail stops the replica with an error. Fault returns nil until the replica has to stop, and then the reason.
	Fail(error)
	Fault() error
}

// Config configures a Raft instance.
type Config struct {
	Shard   uint32
	Replica string
	Timeout time.Duration // heartbeat, election and lease timeout
	Logger  *slog.Logger

	State    State
	Log      *raftlog.Log
	Stable   raft.StableStore // shared by the node's replicas
	Timers   *diskmon.Timers
	Host     *transport.Host
	Throttle func(replica string) snapshot.Throttle

	// Notify receives leadership changes.
	Notify chan<- bool
	// OpenTerm returns the current term if this replica is the leader and has applied an entry in
	// that term. Otherwise it returns 0.
	OpenTerm func() uint64
	// OnStored is called after each append to the Raft log, with the number of command entries that
	// were appended.
	OnStored func(commands int)
	// MaxInFlight returns how many entries the leader wants in flight, from 1 to pace.MaxInFlight.
	MaxInFlight func() int
	// Interval returns the time that the leader leaves between entries. It grows while CPU is short.
	Interval func() time.Duration
	// If OnBootstrap is non-nil, Start creates a new Raft group with this replica as its only voter.
	// OnBootstrap is called after the group's configuration is stored and before Raft starts.
	OnBootstrap func() error
}

// Raft wraps a raft.Raft with this package's workarounds for hashicorp/raft. It implements
// transport.Replica.
type Raft struct {
	*raft.Raft
	cfg         *Config
	guard       *guard
	transport   *raftTransport
	prober      *transport.Prober
	closeOnce   sync.Once
	withdrawals atomic.Int32 // see Withdraw
}

func libraryConfig(replica string, timeout time.Duration) *raft.Config {
	conf := raft.DefaultConfig()
	conf.LocalID = raft.ServerID(replica)
	conf.HeartbeatTimeout = timeout
	conf.ElectionTimeout = timeout
	conf.LeaderLeaseTimeout = timeout
	// When there are no new entries, the leader sends its commit index to followers after a delay of
	// between CommitTimeout and 2*CommitTimeout.
	conf.CommitTimeout = min(25*time.Millisecond, timeout/2)
	conf.ShutdownOnRemove = false
	// Disable hashicorp/raft's automatic snapshots and log truncation. Snapshots are read directly
	// from the state store, and package shard truncates the log itself.
	conf.SnapshotThreshold = math.MaxUint64
	conf.TrailingLogs = math.MaxUint64
	conf.SnapshotInterval = 24 * time.Hour
	conf.NoSnapshotRestoreOnStart = true
	return conf
}

// Start starts a Raft instance. The caller must stop it with Close.
func Start(cfg Config) (_ *Raft, err error) {
	g := &guard{state: cfg.State, released: make(chan struct{})}
	conf := libraryConfig(cfg.Replica, cfg.Timeout)
	conf.NotifyCh, conf.Logger = cfg.Notify, newLogger(cfg.Logger, g.isReleased)
	t := newTransport(&cfg, conf.Logger)
	log := guardedLog{
		Log:   cfg.Log,
		guard: g,
		timer: &cfg.Timers.Log,
		gate:  t.gate,
		onStored: func(commands int) {
			cfg.OnStored(commands)
			t.quiescer.wake()
		},
	}
	t.log = log
	stable := guardedStable{store: cfg.Stable, replica: cfg.Replica, guard: g, timer: &cfg.Timers.Stable}
	snapshots := &snapshotStore{state: cfg.State, canSend: func() bool { return t.gate.allowsSnapshot(t.raft.Load()) }}

	defer func() {
		if p := recover(); p != nil { // The library panics if it cannot read its log or save its term.
			if err, _ = p.(error); err == nil {
				err = fmt.Errorf("%v", p)
			}
		}
		if err != nil {
			_ = t.Close()
		}
	}()
	if cfg.OnBootstrap != nil {
		members := raft.Configuration{Servers: []raft.Server{{ID: conf.LocalID, Address: t.LocalAddr()}}}
		if err := raft.BootstrapCluster(conf, log, stable, snapshots, t, members); err != nil {
			return nil, fmt.Errorf("bootstrap: %w", err)
		}
		if err := cfg.OnBootstrap(); err != nil {
			return nil, err
		}
	}
	if err := RaiseTerm(cfg.Stable, cfg.Replica, cfg.State.Written().Term); err != nil {
		return nil, fmt.Errorf("store the term: %w", err)
	}
	lib, err := raft.NewRaft(conf, commitNotifier{cfg.State, &t.commits}, log, stable, snapshots, t)
	if err != nil {
		return nil, err
	}
	g.started.Store(true)
	t.raft.Store(lib)
	return &Raft{Raft: lib, cfg: &cfg, guard: g, transport: t, prober: transport.NewProber(t.conns)}, nil
}

// AppendsReceived returns the number of AppendEntries requests that the instance has received, except heartbeats.
func (r *Raft) AppendsReceived() uint64 { return r.transport.appendsReceived.Load() }

// Close shuts the instance down and waits for its goroutines.
func (r *Raft) Close() {
	r.guard.release()
	r.closeOnce.Do(func() { // Only the first call to Shutdown returns a future that waits.
		done := r.Shutdown()
		r.Disconnect() // Otherwise, Shutdown waits for pending RPCs.
		_ = done.Error()
		r.prober.Close()
	})
}

// Disconnect permanently stops all communication with other replicas. Without it, a leader whose
// replica has failed would keep sending heartbeats and prevent an election.
func (r *Raft) Disconnect() { _ = r.transport.conns.Close() }

// CloseUnusedConns closes the connections to former members, which hashicorp/raft would pool
// forever.
func (r *Raft) CloseUnusedConns() {
	removed := func(replica string) bool { return !isMember(r.Raft, raft.ServerID(replica)) }
	r.prober.Disconnect(removed)
	if r.transport.conns.HasOutgoing(removed) {
		r.transport.CloseStreams() // This closes all idle connections. They reopen on demand.
	}
}

// Conns implements transport.Replica.
func (r *Raft) Conns() *transport.Conns { return r.transport.conns }

// Status implements transport.Replica.
func (r *Raft) Status() transport.Status {
	_, last := r.cfg.Log.Bounds()
	applied := r.cfg.State.AppliedIndex() // This is the last index if a snapshot or split left the log empty.
	last = max(last, applied)
	if r.withdrawals.Load() > 0 || r.Yields() {
		last = 0
	}
	return transport.Status{
		Term:         r.CurrentTerm(),
		OpenTerm:     r.cfg.OpenTerm(),
		AppliedIndex: applied,
		LastIndex:    last,
		DiskDelay:    r.cfg.Timers.DiskDelay(),
	}
}

// Withdraw makes the replica report an empty log to probes until undo is called. Other replicas then do not count on
// it for a quorum.
func (r *Raft) Withdraw() (undo func()) {
	r.withdrawals.Add(1)
	return func() { r.withdrawals.Add(-1) }
}

// Yields reports whether the replica leaves its group to the other voters, because it is blocked in a stalled write.
// Until the write returns, it sends no heartbeats and is withdrawn. State may still report it as the leader.
func (r *Raft) Yields() bool { return r.transport.yields() }

// Probe requests the status of other replicas. See transport.Prober.Probe.
func (r *Raft) Probe(replicas ...string) <-chan transport.Status { return r.prober.Probe(replicas) }

// OtherVoters returns the voters other than this replica, and how many of them it needs for a quorum.
func (r *Raft) OtherVoters() (others []string, need int) {
	others = voters(r.Raft)
	need = len(others)/2 + 1
	if i := slices.Index(others, r.cfg.Replica); i >= 0 {
		return slices.Delete(others, i, i+1), need - 1
	}
	return others, need
}

func voters(r *raft.Raft) (replicas []string) {
	for _, s := range r.GetConfiguration().Configuration().Servers {
		if s.Suffrage == raft.Voter {
			replicas = append(replicas, string(s.ID))
		}
	}
	return replicas
}

func isMember(r *raft.Raft, id raft.ServerID) bool {
	return slices.ContainsFunc(r.GetConfiguration().Configuration().Servers,
		func(s raft.Server) bool { return s.ID == id })
}
