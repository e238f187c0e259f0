package replica

import (
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv"
)

// RecoverCommand returns the first command that a shard applies after the loss of its quorum.
func RecoverCommand() []byte { return []byte{codec.CmdRecover} }

// RecoverOwners returns a command that sets the owners of all slots. The caller must put it in the
// same Raft log entry as RecoverCommand. The log entries lost with the quorum may include a split,
// and the recovered shard must not claim the slots of a child shard that has survived.
func RecoverOwners(owners []graph.ShardDescriptor) []byte { return codec.EncodeSetOwners(owners) }

// StoredSpans returns the key spans of a shard in the store of a stopped node.
func StoredSpans(store kv.Store, id uint32) (kv.SpanSet, error) {
	m, err := state.Open(state.Config{ID: id, Store: store}, pagecache.New(1<<20))
	if err != nil {
		return kv.SpanSet{}, fmt.Errorf("shard %d: %w", id, err)
	}
	defer m.Close()
	return m.Parts(), nil
}
