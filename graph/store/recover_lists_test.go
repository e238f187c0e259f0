package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard"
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
func (s *shards) lag(m *Machine) *laggard {
	s.t.Helper()
	cutNow(s.t, m, s.index)
	l := &laggard{id: m.cfg.ID, then: s.store.(*kv.Mem).AfterKill()}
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
		cutNow(s.t, m, s.index)
		m.Close()
		if id != l.id {
			continue
		}
		for _, span := range codec.ShardParts(id, m.own).Spans() {
			must(s.t, b.DeleteRange(span))
			it, err := l.then.NewIter(span)
			must(s.t, err)
			for ok := it.First(); ok; ok = it.Next() {
				value, err := it.Value()
				must(s.t, errors.Join(err, b.Set(it.Key(), value)))
			}
			must(s.t, errors.Join(it.Error(), it.Close()))
		}
	}
	must(s.t, errors.Join(b.Commit(kv.NoSync), b.Close()))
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
		must(s.t, err)
		cutNow(s.t, m, e.Index)
	}
	for k := range s.acked {
		s.acked[k] = s.machines[k[0]].stream(k[1]).Trimmed
	}
}

// factLists are the lists of facts in a store, with their edges.
func factLists(t *testing.T, store kv.Store) (keys []graph.ListKey, edges map[graph.ListKey][]edgelist.Edge) {
	t.Helper()
	edges = map[graph.ListKey][]edgelist.Edge{}
	it, err := store.NewIter(kv.Span{})
	must(t, err)
	defer it.Close()
	for ok := it.First(); ok; ok = it.Next() {
		l, page, ok := codec.ParseListKey(it.Key())
		if !ok || len(page) > 0 || l.IsInverse() {
			continue
		}
		list, err := edgelist.Open(&codec.UncachedSource{Key: l, Rows: store})
		must(t, err)
		keys = append(keys, l)
		must(t, view.ForEachEdge(context.Background(), list, func(e *edgelist.Edge) error {
			edges[l] = append(edges[l], edgelist.Edge{Peer: e.Peer, Time: e.Time, Props: bytes.Clone(e.Props)})
			return nil
		}))
	}
	return keys, edges
}

// Lists of facts are lost at random moments, beside records that are in an outbox or in a log
// alone. What other lists and these tell is what was lost, and the shards go on from there.
func TestLostListsComeBackFromTheOtherEnds(t *testing.T) {
	seeds := int64(50)
	if raceEnabled {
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
	own := s.machines[behind.id].own
	s.stop(behind)
	keys, had := factLists(t, s.store)
	damage := map[graph.ListKey]bool{}
	for range 4 {
		l := keys[rng.Intn(len(keys))]
		if l.Type == friend || own.Owns(graph.SlotOf(l.Vertex)) || damage[l] {
			continue
		}
		damage[l] = true
		d := damaged{t: t, store: s.store}
		rows := d.rows(s.store, l)
		d.write(func(b kv.Batch) { must(t, b.Set(rows[rng.Intn(len(rows))][0], []byte("no page"))) })
	}
	lost, _, err := FindLostLists(t.Context(), s.store, behind, 4)
	must(t, err)
	if len(lost) != len(damage) {
		t.Fatalf("%d lists are told of %d", len(lost), len(damage))
	}
	for i := range lost {
		l, got := lost[i].key, lost[i].Edges
		if l.Dir == graph.HiddenOut { // what the other end does not have is lost
			got = bare(got)
			for _, e := range had[l] {
				if k := (modelKey{l.Type, l.Vertex.ID, e.Peer}); s.model[k].Time == e.Time {
					s.model[k] = edgelist.Edge{Time: e.Time}
				}
			}
			had[l] = bare(had[l])
		}
		if !sameEdges(got, had[l]) {
			t.Errorf("list %v: %+v, had %+v", l, got, had[l])
		}
	}
	must(t, RecoverLists(s.store, behind, 4, lost))
	s.start(behind)
	s.old = nil
	for range 100 {
		s.anything(rng)
	}
	s.prove()
}

// bare are edges without properties.
func bare(edges []edgelist.Edge) (out []edgelist.Edge) {
	for _, e := range edges {
		out = append(out, edgelist.Edge{Peer: e.Peer, Time: e.Time})
	}
	return out
}

// With real logs: a write to a list that cannot be read stops the only replica of its shard, now
// and at each start. With the lists put together anew it goes on, and that write is made.
func TestAShardGoesOnWithListsPutTogether(t *testing.T) {
	small := edgelist.DefaultOptions()
	small.SplitEntries, small.MaxChildren, small.MaxDeltas = 8, 5, 4
	w := newWorld(t, true, func(c *Config) { c.Lists, c.Schema = small, withFriends() })
	like, _ := w.g.Schema().EdgeType("like")
	props, err := graph.EncodeProps(map[string]string{"k": "v"})
	must(t, err)
	const user, hiddenNote = 50, 7
	for i := uint64(1); i <= 100; i++ {
		w.mutate(graph.Mutation{Op: graph.OpAdd, Type: like.ID, Src: user, Dst: i, Time: int64(i), Props: props})
		if i != user {
			w.add(friend, min(i, user), max(i, user), int64(i))
		}
	}
	w.change(graph.VertexHide, graph.Vertex{Type: 2, ID: hiddenNote})
	w.become(t, graph.Vertex{Type: 2, ID: hiddenNote}, graph.VertexHidden)
	awaitStreams(t, w.g)
	w.check()
	w.close()

	d := damaged{t: t, w: w, store: w.state}
	friends := graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: user}, Type: friend, Dir: graph.Out}
	lists := []graph.ListKey{like.ForwardList(user), like.ForwardList(user).WithDir(graph.HiddenOut), friends}
	_, had := factLists(t, w.state)
	for _, l := range lists {
		rows := d.rows(w.state, l)
		d.write(func(b kv.Batch) { must(t, b.Set(rows[0][0], []byte("no head"))) })
	}
	w.open()
	soon, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	if r, _, err := w.g.Mutate(soon, []graph.Mutation{{Op: graph.OpAdd, Type: like.ID, Src: user, Dst: 101, Time: 101}}, graph.WaitBoth); err != nil || r[0].Err == nil {
		t.Fatalf("a write to a list that cannot be read: %v, %v", r, err)
	}
	w.close()
	if err := w.tryOpen(); err == nil {
		waitFor(t, "the shard to stop again", func() bool { return w.g.Fault(w.g.ShardOf(graph.SlotOf(friends.Vertex))) != nil })
		w.close()
	}
	recoverWorld(t, w, had, lists)
	recoverWorld(t, w, had, nil)

	w.open()
	mendAll(t, w.g)
	w.change(graph.VertexRestore, graph.Vertex{Type: 2, ID: hiddenNote})
	w.become(t, graph.Vertex{Type: 2, ID: hiddenNote}, graph.VertexActive)
	for i := uint64(1); i <= 101; i++ {
		if !w.has(like.ID, user, i) {
			t.Errorf("note %d is not liked any more", i)
		}
	}
	if got := w.count(friends, graph.AllTime()); got != 99 {
		t.Errorf("%d friends are left of 99", got)
	}
	w.check()
}

// recoverWorld recovers the lists that are lost, and wants them to be as they were.
func recoverWorld(t *testing.T, w *world, had map[graph.ListKey][]edgelist.Edge, want []graph.ListKey) {
	t.Helper()
	node, err := shard.OpenNode(shard.NodeConfig{State: w.state, Log: w.log, StablePath: filepath.Join(w.dir, "raft.db")})
	must(t, err)
	defer node.Close()
	lost, _, err := FindLostLists(t.Context(), w.state, node, 4)
	must(t, err)
	if len(lost) != len(want) {
		t.Fatalf("%d lists are lost, want %d", len(lost), len(want))
	}
	for i := range lost {
		l, got := lost[i].key, lost[i].Edges
		before := had[l]
		if l.Dir == graph.HiddenOut {
			got, before = bare(got), bare(before)
		}
		if !slices.Contains(want, l) || !sameEdges(got, before) {
			t.Errorf("list %v: %+v, had %+v", l, got, before)
		}
	}
	must(t, RecoverLists(w.state, node, 4, lost))
}
