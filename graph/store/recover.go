package store

import (
	"fmt"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv"
)

// RecoverCommand is what a shard applies first whose majority was lost.
func RecoverCommand() []byte { return []byte{codec.CmdRecover} }

// RecoverOwners belongs in the same entry, of a shard that was split: the split may be in what was
// lost, and the child lives on. claims are those to all slots, in order.
func RecoverOwners(claims []graph.ShardDescriptor) []byte { return codec.EncodeSetOwners(claims) }

// ReplicaParts names the state of a shard in the store of a node that is stopped.
func ReplicaParts(store kv.Store, id uint32, shards int) (kv.SpanSet, error) {
	m, err := state.Open(state.Config{ID: id, Store: store}, pagecache.New(1<<20))
	if err != nil {
		return kv.SpanSet{}, fmt.Errorf("shard %d: %w", id, err)
	}
	defer m.Close()
	return m.Parts(), nil
}
