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
func (s *testCluster) startLagging(m *state.Machine) *laggingShard {
	s.t.Helper()
	graphtest.Commit(s.t, m)
	return &laggingShard{id: m.Config().ID, snapshot: s.store.(*kvtest.Mem).AfterKill()}
}

// stopAndRollBack closes all machines and resets the lagging shard's rows to its snapshot.
func (s *testCluster) stopAndRollBack(l *laggingShard) {
	s.t.Helper()
	b := s.store.NewBatch()
	for id, m := range s.machines {
		graphtest.Commit(s.t, m)
		m.Close()
		if id != l.id {
			continue
		}
		for _, span := range codec.ShardParts(id, m.Applied().Descriptor).Spans() {
			graphtest.Must(s.t, b.DeleteRange(span))
			it, err := l.snapshot.NewIter(span)
			graphtest.Must(s.t, err)
			for ok := it.First(); ok; ok = it.Next() {
				value, err := it.Value()
				graphtest.Must(s.t, errors.Join(err, b.Set(it.Key(), value)))
			}
			graphtest.Must(s.t, errors.Join(it.Error(), it.Close()))
		}
	}
	graphtest.Must(s.t, errors.Join(b.Commit(kv.NoSync), b.Close()))
}
