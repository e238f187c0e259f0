package shard

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"regexp"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/background"
	"github.com/lianadb/liana/kv/clock"
	"github.com/lianadb/liana/kv/pace"
)

// NodeConfig holds the resources and settings that the shards of a node share.
type NodeConfig struct {
	// State stores the state machine data of all shards, and Log stores only their Raft logs. This
	// package reserves the key prefix 0xFE in State. The caller must open both stores, call
	// Node.StateFlushed after each flush of State, and close both stores after Node.Close.
	State, Log kv.Store
	// StablePath is the file for Raft terms and votes. It is created if it does not exist.
	StablePath string
	// InMemory replaces StablePath on a node whose stores do not outlive the process. Such a node must
	// not run replicas, because it would forget its votes.
	InMemory bool
	// NodeID consists of at most 64 letters, digits, '.', '_' and '-'. If it is empty, the stored
	// ID is used, or a random one for a new node.
	NodeID string
	// ClusterID has at most 64 bytes. Connections from other clusters are rejected. It may be empty
	// for a standalone node.
	ClusterID string
	// Dial connects to another node's peer port. That node must call Node.Accept for connections that
	// start with HandshakeMagic. An error that matches syscall.ECONNREFUSED means that the node is
	// down. If Dial is nil, every Raft group has a single voter.
	Dial func(ctx context.Context, nodeID string) (net.Conn, error)
	// Logger receives shard and Raft events. By default they are discarded.
	Logger *slog.Logger
	// Clock provides the timestamps of Raft log entries. The default is the system clock.
	Clock Clock
	// ConfirmClock, if non-nil, reports whether Clock can be trusted yet. A new leader calls it with the
	// node IDs of its shard's voters, and accepts no requests until it returns true. It must not block.
	ConfirmClock func(shard uint32, voters []string) bool
	// IsStandby, if non-nil, reports whether a node has only learners that must not delay the other members.
	// Snapshots to such nodes share a second allowance of Transfers. It must not block.
	IsStandby func(nodeID string) bool
	// Heartbeat is Raft's heartbeat, election and lease timeout on a standalone node, where Dial is
	// nil. Such a node's replicas become leaders one to two timeouts after they start. The default is
	// 50 ms and the minimum 10 ms.
	Heartbeat time.Duration
	// PeerHeartbeat is Raft's heartbeat, election and lease timeout on a node that can have peers
	// (Dial is set). It must be at least Heartbeat. The default of 1 s tolerates GC and scheduler
	// pauses. A leader whose process exits is replaced without waiting for this timeout.
	PeerHeartbeat time.Duration
	// OnFault is called once for each replica that fails. It runs on a goroutine of that shard and
	// must not close the shard or the node.
	OnFault func(shard uint32, err error)
	// SpareDisk returns how many more bytes the node may use before its disk is low. It bounds the log entries that
	// are kept for other members, and incoming snapshots. It must be cheap. By default, the disk is unlimited.
	SpareDisk func() int64
	// Transfers decides the combined rate of outgoing snapshots, in bytes per second. By default, it is unlimited.
	Transfers background.Policy
	Limits    Limits
}

// Limits holds the resource limits of a node. A zero field selects the default, given in
// parentheses.
type Limits struct {
	// MaxInflight (default 9) limits the proposed but unapplied entries of a shard. A shard uses more
	// than two only if its network or disk is slow.
	MaxInflight int
	// QueueCommands (default 32,768) and QueueBytes (default 64 MiB) limit the pending proposals of a shard.
	QueueCommands, QueueBytes int
	// LogBytes (default 256 MiB) is the combined size up to which the node's Raft logs keep entries for members
	// that are absent or lag. The log of a large shard keeps more; see Node.Truncate.
	LogBytes int64
	// KeepEntries (default 1,024) and KeepBytes (default 16 MiB) limit the entries that each Raft log keeps
	// although all members seem to have them. The last entry is always kept.
	KeepEntries uint64
	KeepBytes   int64
	// CopyLogBytes (default 4 GiB) is the size up to which even the log of a small shard keeps entries for a
	// member that is catching up from a snapshot. A second snapshot would be no faster than the first.
	CopyLogBytes int64
	// Snapshots (default 2) limits the snapshots of more than 16 MiB that the node receives at once. Those for
	// voters do not wait for those for learners.
	Snapshots int
	// StoreTimeout (default 10 s) limits how long Close and Flush wait for a store call. The thresholds for
	// detecting a slow or stalled disk are derived from it. No delay of a store call stops a replica.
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
		c.Clock = clock.System()
	}
	if c.OnFault == nil {
		c.OnFault = func(uint32, error) {}
	}
	if c.SpareDisk == nil {
		c.SpareDisk = func() int64 { return math.MaxInt64 }
	}

	setDefault(&c.Heartbeat, 50*time.Millisecond)
	setDefault(&c.PeerHeartbeat, time.Second)

	l := &c.Limits
	setDefault(&l.MaxInflight, pace.MaxInFlight+1)
	setDefault(&l.QueueCommands, 32<<10)
	setDefault(&l.QueueBytes, 64<<20)
	setDefault(&l.LogBytes, 256<<20)
	setDefault(&l.KeepEntries, 1024)
	setDefault(&l.KeepBytes, 16<<20)
	setDefault(&l.CopyLogBytes, 4<<30)
	setDefault(&l.Snapshots, 2)
	setDefault(&l.StoreTimeout, 10*time.Second)
}

func (c *NodeConfig) validate() error {
	l := c.Limits
	lacksPath := c.StablePath == "" && !c.InMemory
	switch {
	case c.State == nil || c.Log == nil || lacksPath:
		return errors.New("shard: State, Log and StablePath are required")
	case len(c.NodeID) > maxNodeID || !regexp.MustCompile(`^[A-Za-z0-9._-]*$`).MatchString(c.NodeID):
		return fmt.Errorf("shard: node ID %q is invalid: use at most %d letters, digits, '.', '_' and '-'",
			c.NodeID, maxNodeID)
	case len(c.ClusterID) > maxClusterID:
		return fmt.Errorf("shard: cluster ID has %d bytes; the maximum is %d", len(c.ClusterID), maxClusterID)
	case c.Heartbeat < 10*time.Millisecond, c.PeerHeartbeat < c.Heartbeat:
		return fmt.Errorf("shard: Heartbeat (%v) must be between 10ms and PeerHeartbeat (%v)",
			c.Heartbeat, c.PeerHeartbeat)
	case min(l.MaxInflight, l.QueueCommands, l.QueueBytes, l.Snapshots) < 1,
		l.LogBytes < 1, l.KeepBytes < 0, l.CopyLogBytes < 0, c.Transfers.Floor < 0, c.Transfers.Limit < 0,
		l.StoreTimeout < time.Millisecond:
		return errors.New("shard: limits must not be negative, and StoreTimeout must be at least 1ms")
	}
	return nil
}

// raftTimeout returns Raft's heartbeat, election and lease timeout. A node that can have peers uses
// PeerHeartbeat even while it has none, because the lease timeout cannot be changed later when a
// peer joins.
func (c *NodeConfig) raftTimeout() time.Duration {
	if c.Dial == nil {
		return c.Heartbeat
	}
	return c.PeerHeartbeat
}
