package store

import (
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// ValidateKey implements shard.RowReader by the drawing at the top of this file.
func (m *Machine) ValidateKey(key []byte) error {
	if !codec.IsKnownKey(key) {
		return kv.Corruptionf("row of an unknown kind: key %x", key)
	}
	return nil
}
