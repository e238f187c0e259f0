package replica

import (
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv"
)

// RecoverCommand returns the first command that the only voter of a shard applies after it may have lost the end
// of its log.
func RecoverCommand() []byte { return codec.EncodeRecover(0) }

// PromoteCommand is like RecoverCommand for a stopped replica that replaces a lost quorum. The entries that its
// stored state lacks may never have been committed. clusterEpoch is the number of the epoch that starts.
func PromoteCommand(store kv.Store, id, clusterEpoch uint32) ([]byte, error) {
	m, err := openStored(store, id)
	if err != nil {
		return nil, err
	}
	defer m.Close()
	return m.RecoverCommand(clusterEpoch), nil
}

// RecoverOwners returns a command that records which shard owns each slot. The caller must put it in the
// same Raft log entry as RecoverCommand. A shard that lost its quorum may also have lost the log entry of a
// split. Without this command, it would claim slots that now belong to the shard that the split created.
func RecoverOwners(owners []graph.ShardDescriptor) []byte { return codec.EncodeSetOwners(owners) }

// KnownShards returns the first slot of each shard that a stopped replica knows of once it has applied its log.
// forEachUnapplied must visit the commands that the stored state lacks.
func KnownShards(
	store kv.Reader, id uint32, forEachUnapplied func(visit func(cmd []byte) error) error,
) (map[uint32]graph.Slot, error) {
	firstSlots := map[uint32]graph.Slot{}
	add := func(owners graph.Owners) {
		for _, owner := range owners {
			firstSlots[owner.Shard] = owner.First
		}
	}

	stored, err := codec.ReadOwners(store, id)
	if err != nil {
		return nil, fmt.Errorf("shard %d: %w", id, err)
	}
	add(stored)

	// The state machine ignores malformed commands too.
	return firstSlots, forEachUnapplied(func(cmd []byte) error {
		switch {
		case len(cmd) == 0:
		case cmd[0] == codec.CmdSetOwners:
			if owners, err := codec.DecodeOwners(cmd[1:]); err == nil {
				add(owners)
			}
		case cmd[0] == codec.CmdSplit:
			if split, err := codec.Decode[codec.Split](cmd[1:]); err == nil {
				firstSlots[split.Child] = split.At
			}
		}
		return nil
	})
}

// StoredSpans returns the key spans of a shard in the store of a stopped node.
func StoredSpans(store kv.Store, id uint32) (kv.SpanSet, error) {
	m, err := openStored(store, id)
	if err != nil {
		return kv.SpanSet{}, err
	}
	defer m.Close()
	return m.Parts(), nil
}

func openStored(store kv.Store, id uint32) (*state.Machine, error) {
	m, err := state.Open(state.Config{ID: id, Store: store}, pagecache.New(1<<20))
	if err != nil {
		return nil, fmt.Errorf("shard %d: %w", id, err)
	}
	return m, nil
}
