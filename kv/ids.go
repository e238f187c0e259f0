package kv

import (
	"fmt"
	"log/slog"
	"math"
	"strconv"
	"strings"
)

// CatalogShard is the shard ID reserved for the cluster catalog.
const CatalogShard = math.MaxUint32

// ShardName is a shard ID for use in errors and logs. The catalog shard is printed by name, not by number.
type ShardName uint32

// LogValue implements slog.LogValuer.
func (s ShardName) LogValue() slog.Value {
	if s == CatalogShard {
		return slog.StringValue("catalog")
	}
	return slog.Uint64Value(uint64(s))
}

// String implements fmt.Stringer.
func (s ShardName) String() string { return s.LogValue().String() }

// ReplicaID builds a replica ID, which serves as both the Raft server ID and the Raft address. A replica that
// is recreated after losing its data gets a new number, so Raft never mistakes it for its predecessor.
func ReplicaID(node string, number uint64) string { return fmt.Sprintf("%s-%016x", node, number) }

// NodeOf returns the node ID in a replica ID.
func NodeOf(replica string) string {
	if i := strings.LastIndexByte(replica, '-'); i >= 0 {
		return replica[:i]
	}
	return replica
}

// ReplicaNumber returns the numeric suffix of a replica ID.
func ReplicaNumber(replica string) (uint64, error) {
	n, err := strconv.ParseUint(replica[strings.LastIndexByte(replica, '-')+1:], 16, 64)
	if err != nil {
		return 0, Corruptionf("invalid replica ID %q", replica)
	}
	return n, nil
}
