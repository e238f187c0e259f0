package server

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/diskspace"
	"github.com/lianadb/liana/server/health"
	"github.com/lianadb/liana/server/internal/api"
	"github.com/lianadb/liana/server/internal/backend"
)

// Backend is the storage that a Server exposes.
type Backend interface {
	DataBackend
	LocalBackend
}

// DataBackend reads and writes data on any shard of the cluster.
type DataBackend interface {
	api.DataBackend
	// EditCounters makes edits, those of one shard together and in their order.
	EditCounters(ctx context.Context, es []graph.CounterEdit) ([]graph.EditResult, error)
}

// LocalBackend is what operators ask.
type LocalBackend interface {
	api.LocalBackend
	// Timeline is the number that all tokens of the cluster carry.
	Timeline() uint64
	// Ready is nil when every shard serves.
	Ready() error
	ReplicaHealth() []graph.ReplicaHealth
	// SlotActivity tells of each slot the reads and changes since the start.
	SlotActivity(emit func(slot graph.Slot, reads, writes uint64))
}

// Store names an engine whose figures become metrics.
type Store struct {
	Name  string // e.g. "state"
	Stats func() kv.Stats
}

// Attachment is what a server serves, once it is open.
type Attachment struct {
	Backend Backend
	Node    Node
	Stores  []Store
	Disk    *diskspace.Monitor // may be nil
	Cluster backend.Cluster    // may be nil
	Cache   backend.Cache      // may be nil
	Backup  backend.Backup     // may be nil
	// Sinks, if non-nil, returns the progress of the change streams that this node writes.
	Sinks func() []health.Sink
	// ActivityPeers are the other nodes by id, to ask what they are busy with; nil: there are none.
	ActivityPeers func() map[string]pb.ActivityClient
	// Admission is the admission control of Backend. It may be nil.
	Admission Admission
	// Metrics are shown beside the server's own.
	Metrics []prometheus.Collector
}

// Node says who serves.
type Node struct {
	Version   string
	ClusterID string
	NodeID    string
}
