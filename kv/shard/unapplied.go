package shard

import (
	"errors"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
)

// CountUnapplied returns the number of commands in the Raft logs of a stopped node that its state
// has not applied. It only reads the stores.
func CountUnapplied(state, log kv.Store) (count int, err error) {
	var n Node
	n.cfg.State = state
	ids, err := n.Replicas()
	if err != nil {
		return 0, err
	}
	for _, id := range ids {
		row, err := n.replica(id, true)
		if errors.Is(err, ErrNoReplica) {
			continue
		} else if err != nil {
			return 0, err
		}
		at, err := readPosition(state.Get, id)
		if err != nil {
			return 0, err
		}
		r := offlineReplica{StoredReplica: StoredReplica{Applied: Applied{Index: at.index}}}
		if r.log, err = openLogStore(&journal{store: log}, id, row.number, new(atomic.Int64), func() {}); err != nil {
			return 0, err
		}
		err = r.forEachEntry(func(entry *raft.Log) error {
			if entry.Type != raft.LogCommand {
				return nil
			}
			e, err := decodeEntry(entry.Data)
			count += len(e.commands)
			return err
		})
		if err != nil {
			return 0, err
		}
	}
	return count, nil
}
