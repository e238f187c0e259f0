package storage

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/datadir"
	"github.com/lianadb/liana/kv/pebblekv"
	"github.com/lianadb/liana/kv/shard"
	"github.com/lianadb/liana/server/catalog"
	"github.com/lianadb/liana/server/shellword"
)

// RestoreRemedy is the advice for data that cannot be recovered.
const RestoreRemedy = "start a new cluster with empty data directories and run `liana restore` with the latest backup"

// WithRemedy adds recovery instructions for the operator to an error that reports a corrupt store. The
// instructions depend on the last known cluster map. Corruption within a single shard is handled elsewhere.
func WithRemedy(err error, dir *datadir.Dir, last *catalog.Map) error {
	if !errors.Is(err, kv.ErrCorruption) {
		return err
	}

	const unusable = "the data of this node cannot be used any more: "
	id := dir.Identity().NodeID
	remedy := unusable + RestoreRemedy
	if peers := rebuildSources(last, id); len(peers) > 0 {
		remedy = fmt.Sprintf(unusable+
			"to rebuild it from the other nodes, move %s away, start the node again with `--join %s` "+
			"and without --shards, then run `liana cluster remove-node %s`", dir.Path(), strings.Join(peers, ","), id)
	} else if LogRecoverable(err) && !SharesShards(last, id) {
		path := shellword.Quote(dir.Path())
		remedy = fmt.Sprintf(
			"no other replica is known: run `lianad recover log --data-dir %s` to see what can be recovered", path)
	}

	return fmt.Errorf("%w; %s (see docs/recovery.md)", err, remedy)
}

// rebuildSources returns the addresses of a few peers through which the given node can rejoin the
// cluster. It returns nil if that node holds the only replica of any shard.
func rebuildSources(m *catalog.Map, node string) (addrs []string) {
	const limit = 3
	for _, s := range m.Groups() {
		if s.ReplicaIndex(node) >= 0 && len(s.Replicas) == 1 {
			return nil
		}
	}
	for _, n := range m.Nodes {
		if n.ID != node && n.State == catalog.Active && len(addrs) < limit {
			addrs = append(addrs, n.PeerAddr)
		}
	}
	return addrs
}

// SharesShards reports whether any shard on the given node also has a replica on another node.
func SharesShards(m *catalog.Map, node string) bool {
	return slices.ContainsFunc(m.Groups(), func(s *catalog.Shard) bool {
		hasPeers := s.ReplicaIndex(node) >= 0 && len(s.Replicas) > 1
		return hasPeers || s.Moving.Adds(node)
	})
}

// LogRecoverable reports whether `lianad recover log` can repair err.
func LogRecoverable(err error) bool {
	var wal *pebblekv.CorruptWALError
	return errors.As(err, &wal) || errors.Is(err, shard.ErrStableCorrupt) || errors.Is(err, errLogRecoveryUnfinished)
}

var errLogRecoveryUnfinished = errors.New("`lianad recover log` did not finish")

// CheckRecoveryFinished returns a corruption error if a log recovery was interrupted.
func CheckRecoveryFinished(dir *datadir.Dir) error {
	switch _, err := os.Stat(dir.RecoveryMarkerPath()); {
	case err == nil:
		return kv.Corruptionf("%w", errLogRecoveryUnfinished)
	case !errors.Is(err, os.ErrNotExist):
		return err
	}
	return nil
}

// ExplainFullDisk adds a remedy to an error that was caused by a full disk. It returns other errors unchanged.
func ExplainFullDisk(err error, dataDir string) error {
	if !errors.Is(err, syscall.ENOSPC) && !errors.Is(err, syscall.EDQUOT) {
		return err
	}
	return fmt.Errorf("the disk of the data directory %s is full: enlarge it or delete other files, "+
		"but none in that directory, and start the node again: %w", dataDir, err)
}
