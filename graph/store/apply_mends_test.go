package store

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
)

// mendAll checks and mends until nothing is wrong, and returns how many findings it has
// dealt with.
func mendAll(t *testing.T, g *Store) (done int) {
	t.Helper()
	ctx := context.Background()
	for range 6 {
		awaitStreams(t, g)
		r, err := g.Check(ctx, nil)
		must(t, err)
		if r.Faults == 0 {
			return done
		}
		n, err := g.Mend(ctx, &r)
		must(t, err)
		if n == 0 && r.Skipped == 0 {
			t.Fatalf("nothing can be done about %q", r.Findings)
		}
		done += n
	}
	awaitStreams(t, g)
	r, err := g.Check(ctx, nil)
	must(t, err)
	t.Fatalf("still wrong: %q", r.Findings)
	return done
}

// awaitStreams waits for what was on its way between shards, as counts derived from the last
// edges are when these have been acknowledged.
func awaitStreams(t *testing.T, g *Store) {
	t.Helper()
	var ids []uint32
	for id := range g.cfg.Shards {
		ids = append(ids, uint32(id))
	}
	ctx := context.Background()
	must(t, AwaitStreams(ctx, ids, func(id uint32) (*SeenEnds, error) { return g.LookAtEnds(ctx, id, 1, nil) }))
}

// Each kind of fault that a check finds is mended while writes go on, to the lists that are
// wrong too, and none of these is lost.
func TestFaultsAreMendedBesideWrites(t *testing.T) {
	for name, damage := range map[string]func(d *damaged){
		"a lost inverse":      func(d *damaged) { d.lose(d.like.InverseList(2)) },
		"many lost inverses":  func(d *damaged) { d.lose(d.like.InverseList(1)) },
		"a lost fact":         func(d *damaged) { d.lose(d.like.ForwardList(7)) },
		"another time":        func(d *damaged) { d.exchange(d.like.InverseList(2)) },
		"other properties":    func(d *damaged) { d.exchange(d.like.InverseList(3)) },
		"an inverse too many": func(d *damaged) { d.exchange(d.like.InverseList(5)) },
		"the end of a symmetric": func(d *damaged) {
			d.lose(graph.ListKey{Vertex: graph.Vertex{Type: d.like.From, ID: 5}, Type: d.follow, Dir: graph.Out})
		},
		"a page that is none": func(d *damaged) {
			rows := d.rows(d.store, d.like.InverseList(1))
			d.write(func(b kv.Batch) { must(d.t, b.Set(rows[1][0], []byte("no page"))) })
		},
		"a page that is gone": func(d *damaged) {
			rows := d.rows(d.store, d.like.InverseList(1))
			d.write(func(b kv.Batch) { must(d.t, b.Delete(rows[len(rows)-1][0])) })
		},
		"pages without a head": func(d *damaged) {
			d.write(func(b kv.Batch) { must(d.t, b.Delete(codec.AppendHeadKey(nil, d.like.InverseList(1)))) })
		},
		"a head that is none": func(d *damaged) {
			d.write(func(b kv.Batch) { must(d.t, b.Set(codec.AppendHeadKey(nil, d.like.InverseList(1)), []byte("no head"))) })
		},
		"a derived counter": func(d *damaged) {
			row, err := d.twin.Get(nil, d.counterKey())
			must(d.t, err)
			d.write(func(b kv.Batch) { must(d.t, b.Set(d.counterKey(), row)) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := damagedStore(t)
			if name == "an inverse too many" {
				d.lose(d.like.ForwardList(8))
			} else {
				damage(d)
			}
			d.w.open()
			stop := writeBeside(t, d)
			done := mendAll(t, d.w.g)
			acked := stop()
			// A sum that lacks something may look right for as long as just that is on its way.
			done += mendAll(t, d.w.g)
			if done == 0 {
				t.Error("nothing was wrong")
			}
			r, err := d.w.g.Check(context.Background(), nil)
			must(t, err)
			if r.Faults > 0 {
				t.Errorf("after it: %q", r.Findings)
			}
			for e, there := range acked {
				if got := d.has(d.like, e[0], e[1]); got != there {
					t.Errorf("%d likes %d: %v, acknowledged was %v", e[0], e[1], got, there)
				}
			}
		})
	}
}

// A vertex whose list cannot be read is to be deleted, on a node that has no other replica. That is refused until
// the list is repaired, and the shard goes on.
func TestAVertexThatCannotBeReadIsRepairedFirst(t *testing.T) {
	d := damagedStore(t)
	note, ctx := d.like.InverseList(1).Vertex, context.Background()
	d.write(func(b kv.Batch) { must(t, b.Set(codec.AppendHeadKey(nil, d.like.InverseList(1)), []byte("no head"))) })
	d.w.open()
	for _, op := range []graph.VertexOp{graph.VertexHide, graph.VertexDelete} {
		if _, err := d.w.g.VertexJob(ctx, op, note); err == nil || !strings.Contains(err.Error(), "liana check --repair comes first") {
			t.Errorf("operation %d: %v", op, err)
		}
	}
	if !d.has(d.like, 1, 1) {
		t.Error("the shard does not serve, or an edge is lost")
	}
	mendAll(t, d.w.g)
	_, err := d.w.g.VertexJob(ctx, graph.VertexDelete, note)
	must(t, err)
	d.w.become(t, note, graph.VertexActive)
	if d.has(d.like, 1, 1) {
		t.Error("the edge is there still")
	}
}

func (d *damaged) has(def *graph.EdgeTypeDef, src, dst uint64) bool {
	exists := make([]bool, 1)
	_, err := d.w.g.HasEdges(context.Background(), graph.ReadOptions{Level: graph.Linearizable}, def.ID, []uint64{src}, []uint64{dst}, exists)
	must(d.t, err)
	return exists[0]
}

// writeBeside likes and unlikes by users of its own, on the notes whose lists are wrong,
// until it is stopped, and returns what was acknowledged last of each edge.
func writeBeside(t *testing.T, d *damaged) (stop func() map[[2]uint64]bool) {
	g := d.w.g
	var end atomic.Bool
	var wg sync.WaitGroup
	t.Cleanup(func() { // a test that has failed closes the world next
		end.Store(true)
		wg.Wait()
	})
	acked := make([]map[[2]uint64]bool, 3)
	for i := range acked {
		acked[i] = map[[2]uint64]bool{}
		wg.Go(func() {
			rng := rand.New(rand.NewSource(int64(i)))
			for n := 0; !end.Load() || n < 50; n++ {
				e := [2]uint64{uint64(1000*(i+1) + rng.Intn(20)), uint64(1 + rng.Intn(6))}
				op := graph.Op(1 + rng.Intn(2))
				if _, _, err := g.Mutate(context.Background(), []graph.Mutation{{Op: op, Type: d.like.ID, Src: e[0], Dst: e[1]}}, graph.WaitBoth); err != nil {
					t.Errorf("beside: %v", err)
					return
				}
				acked[i][e] = op == graph.OpAdd
				time.Sleep(time.Duration(rng.Intn(5)) * time.Millisecond) // an edge whose lists never rest is not proven wrong
			}
		})
	}
	return func() map[[2]uint64]bool {
		end.Store(true)
		wg.Wait()
		all := map[[2]uint64]bool{}
		for _, m := range acked {
			for e, there := range m {
				all[e] = there
			}
		}
		return all
	}
}

// A mirror that is not as its fact is made to fit by whatever comes next for it; the shard
// goes on.
func TestMisfitsAreMadeToFit(t *testing.T) {
	src, dst := neighbours()
	props, err := graph.EncodeProps(map[string]string{"k": "v"})
	must(t, err)
	add, del := graph.Mutation{Op: graph.OpAdd, Type: 1, Src: src, Dst: dst, Time: 5}, graph.Mutation{Op: graph.OpDelete, Type: 1, Src: src, Dst: dst}
	update := graph.Mutation{Op: graph.OpUpdate, Type: 1, Src: src, Dst: dst, Time: 9, Props: props} // with properties none is added unread
	in := graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: dst}, Type: 1, Dir: graph.In}
	for name, c := range map[string]struct {
		before []graph.Mutation // as both ends have it
		lost   bool             // then the inverse is lost, else the fact
		next   graph.Mutation
		want   string
	}{
		"an update of a lost inverse":  {[]graph.Mutation{add}, true, update, "[9]"},
		"a delete of a lost inverse":   {[]graph.Mutation{add}, true, del, "[]"},
		"an add whose inverse is left": {[]graph.Mutation{add}, false, withOp(update, graph.OpAdd), "[9]"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShards(t, 2)
			for _, mu := range c.before {
				s.apply(s.machines[0], true, mutateCommand(mu))
			}
			s.send(0, 1)
			lost := in
			if !c.lost {
				lost = graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: src}, Type: 1, Dir: graph.Out}
			}
			b := s.store.NewBatch()
			must(t, b.Delete(codec.AppendHeadKey(nil, lost)))
			must(t, b.Commit(kv.NoSync))
			must(t, b.Close())
			var told []string
			for id := range uint32(2) {
				s.restart(id)
				s.machines[id].cfg.Misfit = func(err error) { told = append(told, err.Error()) }
			}
			s.apply(s.machines[0], true, mutateCommand(c.next))
			s.send(0, 1)
			v, err := s.machines[1].views.Acquire()
			must(t, err)
			defer v.Release()
			list, err := v.List(in)
			must(t, err)
			times := []int64{}
			must(t, view.ForEachEdge(context.Background(), list, func(e *edgelist.Edge) error { times = append(times, e.Time); return nil }))
			if got := fmt.Sprint(times); got != c.want {
				t.Errorf("the inverse list has %s, want %s", got, c.want)
			}
			if len(told) != 1 || !strings.Contains(told[0], "did not fit") {
				t.Errorf("told: %q", told)
			}
		})
	}
}

func withOp(mu graph.Mutation, op graph.Op) graph.Mutation {
	mu.Op = op
	return mu
}

// An amendment counts once under its name, however often it comes.
func TestAmendmentsCountOnce(t *testing.T) {
	m := newTestMachine(t, 0, 1)
	defer m.Close()
	author := graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: 9}, Metric: 1}
	a := codec.Adjustment{ID: "mend:1", Counter: author, Delta: 3}
	other := codec.Adjustment{ID: "mend:2", Counter: author, Delta: -1}
	m.mustApply(t, 1, a.Encode(), a.Encode(), other.Encode())
	m.mustApply(t, 2, a.Encode())
	got, err := m.counters.Get(codec.CounterRowRef(&author), 2)
	must(t, err)
	if got.Value != 2 {
		t.Errorf("the counter is %d, want 2", got.Value)
	}
	totals := codec.Adjustment{ID: "mend:1", Type: 1, TotalDeltas: [4]int64{5, 0, 1, 0}}
	m.mustApply(t, 3, totals.Encode(), totals.Encode())
	if got := m.totals.Of(1).Edges; got != [4]uint64{5, 0, 1, 0} {
		t.Errorf("totals are %v", got)
	}
}

// While a shard is written to, it is sealed at one entry, and its digest is of that entry.
func TestASealedShardIsReadAsItWas(t *testing.T) {
	w := newWorld(t, true, func(c *Config) { c.Shards = 1 })
	like := w.edgeType("like")
	w.add(like, 1, 1, 1)
	ctx := t.Context()
	before := digestOf(t, w.g.members[0].Load().machine)
	must(t, w.g.Seal(ctx, 0, 5))
	w.add(like, 2, 1, 1)
	d, err := w.g.Digest(ctx, 0, 5)
	must(t, err)
	if d.Hash != before.Hash {
		t.Error("the digest is not of the entry that sealed the shard")
	}
	soon, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
	defer cancel()
	if _, err := w.g.Digest(soon, 0, 6); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a shard that was not sealed under the name: %v", err)
	}
	must(t, w.g.Seal(ctx, 0, 7)) // and is closed unread
}

// addedTwice are deliveries of an edge that the facts' shard has forgotten between them.
func addedTwice(l graph.ListKey, src uint64) (ds []codec.Delivery) {
	for i, rec := range []codec.Record{{Pos: 5, Time: 7}, {Pos: 6, Time: 9}} {
		rec.Kind, rec.List, rec.Peer = codec.RecAdd, l, src
		w := codec.RowWriter{}
		w.Add(&rec)
		ds = append(ds, codec.Delivery{From: 0, SchemaVersion: 1, After: uint64(i) * 5, Rows: [][]byte{w.Buf}})
	}
	return ds
}

// Both reach the mirror within one cut.
func TestTwoAddsOfAPeerWithinOneCut(t *testing.T) {
	src, dst := neighbours()
	m := newTestMachine(t, 1, 2)
	defer m.Close()
	for i, d := range addedTwice(graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: dst}, Type: 1, Dir: graph.In}, src) {
		_, err := applyCommands(m, int64(i+2), d.Encode())
		must(t, err)
	}
	cutNow(t, m, 3)
}

// Two replicas end in the same state though only one of them has a list in its cache, and so
// sees that an add does not fit.
func TestAMisfitLeavesReplicasEqual(t *testing.T) {
	src, dst := neighbours()
	list := graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: dst}, Type: 1, Dir: graph.In}
	var digests []Digest
	for _, warm := range []bool{true, false} {
		m := newTestMachine(t, 1, 2)
		defer m.Close()
		for i, d := range addedTwice(list, src) {
			if !warm {
				m.cache = pagecache.New(1 << 20)
			}
			m.mustApply(t, int64(i+2), d.Encode())
			if warm {
				_, err := m.open(list)
				must(t, err)
				cutNow(t, m, uint64(i+2))
			}
		}
		if got := m.views.Mismatches.Load() > 0; got != warm {
			t.Errorf("warm %v: a misfit was met: %v", warm, got)
		}
		digests = append(digests, digestOf(t, m))
	}
	if digests[0].Hash != digests[1].Hash {
		t.Error("the replicas differ")
	}
}

// A damaged list of hidden mirrors does not stop the only replica either.
func TestDamagedHiddenMirrorsAreSpared(t *testing.T) {
	_, dst := neighbours()
	in := graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: dst}, Type: 1, Dir: graph.In}
	m := newTestMachine(t, 1, 2)
	defer m.Close()
	m.cfg.Damaged = func(error) bool { return false } // no other replica
	after := uint64(0)
	deliver := func(recs ...codec.Record) {
		w := codec.RowWriter{}
		for i := range recs {
			w.Add(&recs[i])
		}
		d := codec.Delivery{From: 0, SchemaVersion: 1, After: after, Rows: [][]byte{w.Buf}}
		after = w.Pos
		m.mustApply(t, int64(after+2), d.Encode())
	}
	var recs []codec.Record
	for i := range uint64(600) { // enough for a tree
		r := codec.Record{Kind: codec.RecAdd, List: in, Peer: i + 1, Time: int64(i + 1), Pos: 2*i + 1}
		h := r
		h.Kind, h.Pos, h.Bits = codec.RecHide, r.Pos+1, codec.HiddenBySource
		recs = append(recs, r, h)
	}
	deliver(recs...)
	b := m.cfg.Store.NewBatch()
	it, err := m.cfg.Store.NewIter(codec.ListSpan(in.WithDir(graph.HiddenIn)))
	must(t, err)
	for ok := it.First(); ok; ok = it.Next() {
		if p := it.Key()[codec.HeadSize:]; len(p) > 0 && edgelist.Order(p[0]) == edgelist.ByTime {
			must(t, b.Delete(it.Key()))
		}
	}
	must(t, errors.Join(it.Close(), b.Commit(kv.NoSync), b.Close()))
	m.cache = pagecache.New(1 << 20)
	deliver(codec.Record{Kind: codec.RecDeleteHidden, List: in, Peer: 1, Time: 1, Pos: after + 1})
}
