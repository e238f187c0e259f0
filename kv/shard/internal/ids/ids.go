// Package ids formats and parses shard and replica IDs.
package ids

import (
	"fmt"
	"log/slog"
	"math"
	"strconv"
	"strings"

	"github.com/lianadb/liana/kv"
)

// catalog is the shard ID reserved for the cluster catalog.
const catalog = math.MaxUint32

// Shard is a shard ID for use in errors and logs. The catalog shard is printed by name, not by number.
type Shard uint32

// LogValue implements slog.LogValuer.
func (s Shard) LogValue() slog.Value {
	if s == catalog {
		return slog.StringValue("catalog")
	}
	return slog.Uint64Value(uint64(s))
}

// String implements fmt.Stringer.
func (s Shard) String() string { return s.LogValue().String() }

// Replica builds a replica ID, which serves as both the Raft server ID and the Raft address. A replica that
// is recreated after losing its data gets a new number, so Raft never mistakes it for its predecessor.
func Replica(node string, number uint64) string { return fmt.Sprintf("%s-%016x", node, number) }

// Node returns the node ID in a replica ID.
func Node(replica string) string {
	if i := strings.LastIndexByte(replica, '-'); i >= 0 {
		return replica[:i]
	}
	return replica
}

// Number returns the numeric suffix of a replica ID.
func Number(replica string) (uint64, error) {
	n, err := strconv.ParseUint(replica[strings.LastIndexByte(replica, '-')+1:], 16, 64)
	if err != nil {
		return 0, kv.Corruptionf("invalid replica ID %q", replica)
	}
	return n, nil
}
