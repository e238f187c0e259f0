package shard

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"regexp"
	"time"

	"github.com/lianadb/liana/kv"
)

// NodeConfig holds the resources and settings that the shards of a node share.
type NodeConfig struct {
	// State holds the state of all shards. This package reserves the key prefix 0xFE in it. Log
	// holds only the Raft logs. The caller opens both stores, calls Node.StateFlushed after each
	// flush of State, and closes them after Node.Close.
	State, Log kv.Store
	// StablePath is the file for Raft terms and votes. It is created if it does not exist.
	StablePath string
	// NodeID consists of at most 64 letters, digits, '.', '_' and '-'. If it is empty, the stored
	// ID is used, or a random one for a new node.
	NodeID string
	// ClusterID has at most 64 bytes. Connections from other clusters are rejected. It may be empty
	// for a standalone node.
	ClusterID string
	// Dial connects to the peer port of a node, which must pass connections that start with
	// HandshakeMagic to Node.Accept. An error that matches syscall.ECONNREFUSED means that the node
	// is down. If Dial is nil, every group has a single voter.
	Dial func(ctx context.Context, nodeID string) (net.Conn, error)
	// Logger receives shard and Raft events. By default they are discarded.
	Logger *slog.Logger
	// Clock provides entry timestamps. The default is SystemClock.
	Clock Clock
	// Heartbeat is Raft's heartbeat, election and lease timeout if Dial is nil. A replica then
	// becomes leader one to two timeouts after it starts. The default is 50 ms and the minimum 10
	// ms.
	Heartbeat time.Duration
	// PeerHeartbeat is used instead of Heartbeat if Dial is set, and must be at least Heartbeat.
	// The default of 1 s tolerates GC and scheduler pauses. A leader whose process exits is
	// replaced without waiting for this timeout.
	PeerHeartbeat time.Duration
	// OnFault is called once for each replica that fails. It runs on a goroutine of that shard and
	// must not close the shard or the node.
	OnFault func(shard uint32, err error)
	Limits  Limits
}

// Limits holds the resource limits of a node. A zero field selects the default, given in
// parentheses.
type Limits struct {
	// EntryCommands (4,096, also the maximum) and EntryBytes (1 MiB) limit one log entry. A larger
	// command gets an entry of its own.
	EntryCommands, EntryBytes int
	// MaxInflight (default 2) limits the proposed but unapplied entries of a shard. A limit of 2
	// lets one entry be synced while the previous one is applied.
	MaxInflight int
	// QueueCommands (32,768) and QueueBytes (64 MiB) limit the pending proposals of a shard.
	QueueCommands, QueueBytes int
	// LogBytes (256 MiB) is the total log size at which the node flushes the state so that it can
	// truncate the logs.
	LogBytes int64
	// KeepEntries (1,024) and KeepBytes (16 MiB) limit the applied entries that each log keeps for
	// lagging followers. The last entry is always kept.
	KeepEntries uint64
	KeepBytes   int64
	// PinBytes (4 GiB) is the size at which a log is truncated even if the recipient of a snapshot
	// has not caught up. That replica then needs another snapshot.
	PinBytes int64
	// TransferBytes limits the combined rate of outgoing snapshots, in bytes per second. By
	// default, the rate is unlimited.
	TransferBytes int64
	// StoreTimeout (10 s) is how long a write of log entries, a term or a vote may take before the
	// replica fails. The thresholds for detecting a slow disk are derived from it.
	StoreTimeout time.Duration
}

func setDefault[T comparable](p *T, value T) {
	var zero T
	if *p == zero {
		*p = value
	}
}

func (c *NodeConfig) setDefaults() {
	setDefault(&c.Logger, slog.New(slog.DiscardHandler))
	if c.Clock == nil {
		c.Clock = SystemClock()
	}
	if c.OnFault == nil {
		c.OnFault = func(uint32, error) {}
	}
	setDefault(&c.Heartbeat, 50*time.Millisecond)
	setDefault(&c.PeerHeartbeat, time.Second)
	l := &c.Limits
	setDefault(&l.EntryCommands, MaxEntryCommands)
	setDefault(&l.EntryBytes, 1<<20)
	setDefault(&l.MaxInflight, 2)
	setDefault(&l.QueueCommands, 32<<10)
	setDefault(&l.QueueBytes, 64<<20)
	setDefault(&l.LogBytes, 256<<20)
	setDefault(&l.KeepEntries, 1024)
	setDefault(&l.KeepBytes, 16<<20)
	setDefault(&l.PinBytes, 4<<30)
	setDefault(&l.StoreTimeout, 10*time.Second)
}

func (c *NodeConfig) validate() error {
	l := c.Limits
	switch {
	case c.State == nil || c.Log == nil || c.StablePath == "":
		return errors.New("shard: State, Log and StablePath are required")
	case len(c.NodeID) > maxNodeID || !regexp.MustCompile(`^[A-Za-z0-9._-]*$`).MatchString(c.NodeID):
		return fmt.Errorf("shard: node ID %q is invalid: use at most %d letters, digits, '.', '_' and '-'", c.NodeID, maxNodeID)
	case len(c.ClusterID) > maxClusterID:
		return fmt.Errorf("shard: cluster ID has %d bytes; the maximum is %d", len(c.ClusterID), maxClusterID)
	case c.Heartbeat < 10*time.Millisecond, c.PeerHeartbeat < c.Heartbeat:
		return fmt.Errorf("shard: Heartbeat (%v) must be between 10ms and PeerHeartbeat (%v)", c.Heartbeat, c.PeerHeartbeat)
	case l.EntryCommands < 1 || l.EntryCommands > MaxEntryCommands:
		return fmt.Errorf("shard: Limits.EntryCommands is %d; it must be between 1 and %d", l.EntryCommands, MaxEntryCommands)
	case min(l.EntryBytes, l.MaxInflight, l.QueueCommands, l.QueueBytes) < 1,
		l.LogBytes < 1, l.KeepBytes < 0, l.PinBytes < 0, l.TransferBytes < 0, l.StoreTimeout < time.Millisecond:
		return errors.New("shard: limits must not be negative, and StoreTimeout must be at least 1ms")
	}
	return nil
}

// raftTimeout returns Raft's heartbeat, election and lease timeout. It cannot depend on the current
// members, because Raft cannot change its lease timeout while it runs.
func (c *NodeConfig) raftTimeout() time.Duration {
	if c.Dial == nil {
		return c.Heartbeat
	}
	return c.PeerHeartbeat
}
