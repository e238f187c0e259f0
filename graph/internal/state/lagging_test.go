package state_test

import (
	"errors"

	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
)

// laggingShard simulates a shard whose stored state lacks its last entries.
type laggingShard struct {
	id       uint32
	snapshot *kvtest.Mem
}

// startLagging takes a snapshot of the store, to which stopAndRollBack can return the shard of m.
func (tc *testCluster) startLagging(m *state.Machine) *laggingShard {
	tc.t.Helper()
	graphtest.Commit(tc.t, m)
	return &laggingShard{id: m.Config().ID, snapshot: tc.store.(*kvtest.Mem).AfterKill()}
}

// stopAndRollBack closes all machines and resets the lagging shard's rows to its snapshot.
func (tc *testCluster) stopAndRollBack(l *laggingShard) {
	tc.t.Helper()
	b := tc.store.NewBatch()
	for id, m := range tc.machines {
		graphtest.Commit(tc.t, m)
		m.Close()
		if id != l.id {
			continue
		}
		for _, span := range codec.ShardParts(id, m.Applied().Descriptor).Spans() {
			graphtest.Must(tc.t, b.DeleteRange(span))
			it, err := l.snapshot.NewIter(span)
			graphtest.Must(tc.t, err)
			for ok := it.First(); ok; ok = it.Next() {
				value, err := it.Value()
				graphtest.Must(tc.t, errors.Join(err, b.Set(it.Key(), value)))
			}
			graphtest.Must(tc.t, errors.Join(it.Error(), it.Close()))
		}
	}
	graphtest.Must(tc.t, errors.Join(b.Commit(kv.NoSync), b.Close()))
}
