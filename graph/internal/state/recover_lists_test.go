package state_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand"
	"os"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/statemachine"
)

// laggard is a shard whose state has lost its last entries, which its log has.
type laggard struct {
	id   uint32
	then *kv.Mem
	tail []statemachine.Entry
}

// ForEachUnapplied implements StoppedLogs.
func (l *laggard) ForEachUnapplied(id uint32, do func([]byte) error) (err error) {
	for _, e := range l.tail {
		for _, cmd := range e.Commands {
			if id == l.id {
				err = errors.Join(err, do(cmd))
			}
		}
	}
	return err
}

// TruncateApplied implements StoppedLogs.
func (*laggard) TruncateApplied(uint32) error { return nil }

// lag has a shard lose what it is given from now on.
func (s *shards) lag(m *state.Machine) *laggard {
	s.t.Helper()
	graphtest.Commit(s.t, m)
	l := &laggard{id: m.Config().ID, then: s.store.(*kv.Mem).AfterKill()}
	s.applied = func(id uint32, e statemachine.Entry, _ []any) {
		if id == l.id {
			l.tail = append(l.tail, e)
		}
	}
	return l
}

// stop closes all machines, and takes from the laggard what it loses.
func (s *shards) stop(l *laggard) {
	s.t.Helper()
	s.applied = nil
	b := s.store.NewBatch()
	for id, m := range s.machines {
		graphtest.Commit(s.t, m)
		m.Close()
		if id != l.id {
			continue
		}
		for _, span := range codec.ShardParts(id, m.Applied().Descriptor).Spans() {
			graphtest.Must(s.t, b.DeleteRange(span))
			it, err := l.then.NewIter(span)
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

// start opens the machines again, and the laggard applies its log.
func (s *shards) start(l *laggard) {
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

// Lists of facts are lost at random moments, beside records that are in an outbox or in a log
// alone. What other lists and these tell is what was lost, and the shards go on from there.
func TestLostListsComeBackFromTheOtherEnds(t *testing.T) {
	seeds := int64(50)
	if graphtest.RaceEnabled {
		seeds = 20
	}
	if os.Getenv("LIANA_LONG") != "" {
		seeds = 1000
	}
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { loseAtRandom(t, seed) })
	}
}

func loseAtRandom(t *testing.T, seed int64) {
	rng := rand.New(rand.NewSource(seed))
	s := newLots(t, 1+rng.Intn(3))
	s.small = seed%2 == 0
	for _, m := range s.machines {
		s.shrink(m)
	}
	for range 300 {
		s.anything(rng)
	}
	behind := s.lag(s.pick(rng))
	for n := len(s.machines); rng.Intn(40) > 0 && n == len(s.machines); {
		s.anything(rng)
		if n < len(s.machines) { // a split is cut at once
			behind = s.lag(s.machines[behind.id])
		}
	}
	own := s.machines[behind.id].Applied().Descriptor
	s.stop(behind)
	keys, had := graphtest.FactLists(t, s.store)
	damage := map[graph.ListKey]bool{}
	for range 4 {
		l := keys[rng.Intn(len(keys))]
		if l.Type == graphtest.FriendType || own.Owns(graph.SlotOf(l.Vertex)) || damage[l] {
			continue
		}
		damage[l] = true
		it, err := s.store.NewIter(codec.ListSpan(l))
		graphtest.Must(t, err)
		var pages [][]byte
		for ok := it.First(); ok; ok = it.Next() {
			pages = append(pages, bytes.Clone(it.Key()))
		}
		b := s.store.NewBatch()
		graphtest.Must(t, errors.Join(it.Close(), b.Set(pages[rng.Intn(len(pages))], []byte("no page")), b.Commit(kv.NoSync), b.Close()))
	}
	lost, _, err := check.FindLostLists(t.Context(), s.store, behind)
	graphtest.Must(t, err)
	if len(lost) != len(damage) {
		t.Fatalf("%d lists are told of %d", len(lost), len(damage))
	}
	for i := range lost {
		l, got := lost[i].Key, lost[i].Edges
		if l.Dir == graph.HiddenOut { // what the other end does not have is lost
			got = graphtest.Bare(got)
			for _, e := range had[l] {
				if k := (graphtest.EdgeKey{Type: l.Type, Src: l.Vertex.ID, Dst: e.Peer}); s.model[k].Time == e.Time {
					s.model[k] = edgelist.Edge{Time: e.Time}
				}
			}
			had[l] = graphtest.Bare(had[l])
		}
		if !graphtest.SameEdges(got, had[l]) {
			t.Errorf("list %v: %+v, had %+v", l, got, had[l])
		}
	}
	graphtest.Must(t, check.RecoverLists(s.store, behind, lost))
	s.start(behind)
	s.old = nil
	for range 100 {
		s.anything(rng)
	}
	s.prove()
}
