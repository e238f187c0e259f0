package state_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand"
	"slices"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// laggingShard simulates a shard whose last entries are in its Raft log but not in its stored
// state.
type laggingShard struct {
	id       uint32
	snapshot *kvtest.Mem
	tail     []kv.LogEntry
}

// ForEachUnapplied implements StoppedLogs.
func (l *laggingShard) ForEachUnapplied(id uint32, fn func([]byte) error) (err error) {
	for _, e := range l.tail {
		for _, cmd := range e.Commands {
			if id == l.id {
				err = errors.Join(err, fn(cmd))
			}
		}
	}
	return err
}

// TruncateApplied implements StoppedLogs.
func (*laggingShard) TruncateApplied(uint32) error { return nil }

// startLagging takes a snapshot of the store and records the entries that m applies from now on.
func (s *testCluster) startLagging(m *state.Machine) *laggingShard {
	s.t.Helper()
	graphtest.Commit(s.t, m)
	l := &laggingShard{id: m.Config().ID, snapshot: s.store.(*kvtest.Mem).AfterKill()}
	s.onApply = func(id uint32, e kv.LogEntry, _ []any) {
		if id == l.id {
			l.tail = append(l.tail, e)
		}
	}
	return l
}

// stopAndRollBack closes all machines and resets the lagging shard's rows to its snapshot.
func (s *testCluster) stopAndRollBack(l *laggingShard) {
	s.t.Helper()
	s.onApply = nil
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

// startAndReplay reopens all machines and replays the recorded entries on the lagging shard.
func (s *testCluster) startAndReplay(l *laggingShard) {
	s.t.Helper()
	for _, id := range s.ids() {
		s.open(id)
	}
	m := s.machines[l.id]
	for _, e := range l.tail {
		_, err := m.Apply(e)
		graphtest.Must(s.t, err)
		graphtest.Commit(s.t, m)
	}
	for k := range s.acked {
		s.acked[k] = s.machines[k[0]].Stream(k[1]).Trimmed
	}
}

// This test corrupts random forward lists while some records exist only in an outbox or a Raft log.
// Recovery must rebuild the lists from those records and the inverse edges, and the shards must
// keep working afterward.
func TestLostListsAreRebuiltFromInverseEdges(t *testing.T) {
	t.Parallel()
	seeds := testscale.LowerForShort[int64](50, 2)
	if testscale.Long() {
		seeds = 1000
	}
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { runRandomListLoss(t, seed) })
	}
}

func runRandomListLoss(t *testing.T, seed int64) {
	rng := rand.New(rand.NewSource(seed))
	s := newJobCluster(t, 1+rng.Intn(3))
	s.smallPages = seed%2 == 0
	for _, m := range s.machines {
		s.configurePages(m)
	}
	for range 300 {
		s.randomStep(rng)
	}
	lagging := s.startLagging(s.randomMachine(rng))
	for n := len(s.machines); rng.Intn(40) > 0 && n == len(s.machines); {
		s.randomStep(rng)
		if n < len(s.machines) { // A split is written immediately and cannot be rolled back.
			lagging = s.startLagging(s.machines[lagging.id])
		}
	}
	own := s.machines[lagging.id].Applied().Descriptor
	s.stopAndRollBack(lagging)
	keys, original := graphtest.ForwardLists(t, s.store)
	corrupted := map[graph.ListKey]bool{}
	for range 4 {
		l := keys[rng.Intn(len(keys))]
		if l.Type == graphtest.FriendType || own.Owns(graph.SlotOf(l.Vertex)) || corrupted[l] {
			continue
		}
		corrupted[l] = true
		it, err := s.store.NewIter(codec.ListSpan(l))
		graphtest.Must(t, err)
		var pages [][]byte
		for ok := it.First(); ok; ok = it.Next() {
			pages = append(pages, bytes.Clone(it.Key()))
		}
		b := s.store.NewBatch()
		graphtest.Must(t, errors.Join(it.Close(), b.Set(pages[rng.Intn(len(pages))], []byte("no page")),
			b.Commit(kv.NoSync), b.Close()))
	}
	lost, err := check.FindLostLists(t.Context(), s.store, lagging)
	graphtest.Must(t, err)
	if len(lost) != len(corrupted) {
		t.Fatalf("FindLostLists returned %d lists, want %d", len(lost), len(corrupted))
	}
	for i := range lost {
		l, got := lost[i].Key, lost[i].Edges
		if l.Dir == graph.HiddenOut { // Hidden inverse edges have no properties to recover.
			got = graphtest.WithoutProps(got)
			for _, e := range original[l] {
				k := (graphtest.EdgeKey{Type: l.Type, Src: l.Vertex.ID, Dst: e.Neighbor})
				if s.model[k].Time == e.Time && !keepsProps(lost[i], e) {
					s.model[k] = edgelist.Edge{Time: e.Time, Props: expiring(s.model[k].ExpireAt())}
				}
			}
			original[l] = graphtest.WithoutProps(original[l])
		}
		if !graphtest.SameEdges(got, original[l]) {
			t.Errorf("rebuilt list %v = %+v, want %+v", l, got, original[l])
		}
	}
	graphtest.Must(t, check.RecoverLists(s.store, lagging, lost))
	s.startAndReplay(lagging)
	s.delivered = nil
	for range 100 {
		s.randomStep(rng)
	}
	s.finishAndVerify()
}

// keepsProps reports whether a hidden edge was rebuilt with its original properties. That is possible as long as
// its inverse edge is still visible.
func keepsProps(l check.LostList, original edgelist.Edge) bool {
	want := codec.DecodeHiddenEdge(original).Edge.Props
	return slices.ContainsFunc(l.Edges, func(e edgelist.Edge) bool {
		return e.Neighbor == original.Neighbor && bytes.Equal(codec.DecodeHiddenEdge(e).Edge.Props, want)
	})
}
