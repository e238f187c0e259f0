package store

import (
	"context"
	"errors"
	"math/rand"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv"
)

// mendAll checks and mends until nothing is wrong, and returns how many findings it has
// dealt with.
func mendAll(t *testing.T, g *Store) (done int) {
	t.Helper()
	ctx := context.Background()
	for range 6 {
		awaitStreams(t, g)
		r, err := NewChecker(g).Check(ctx, nil)
		graphtest.Must(t, err)
		if r.Faults == 0 {
			return done
		}
		n, err := NewChecker(g).Repair(ctx, &r)
		graphtest.Must(t, err)
		if n == 0 && r.Skipped == 0 {
			t.Fatalf("nothing can be done about %q", r.Findings)
		}
		done += n
	}
	awaitStreams(t, g)
	r, err := NewChecker(g).Check(ctx, nil)
	graphtest.Must(t, err)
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
	graphtest.Must(t, check.AwaitStreams(ctx, ids, func(id uint32) (*check.Observation, error) { return NewChecker(g).ObserveEdges(ctx, id, 1, nil) }))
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
			d.write(func(b kv.Batch) { graphtest.Must(d.t, b.Set(rows[1][0], []byte("no page"))) })
		},
		"a page that is gone": func(d *damaged) {
			rows := d.rows(d.store, d.like.InverseList(1))
			d.write(func(b kv.Batch) { graphtest.Must(d.t, b.Delete(rows[len(rows)-1][0])) })
		},
		"pages without a head": func(d *damaged) {
			d.write(func(b kv.Batch) { graphtest.Must(d.t, b.Delete(codec.AppendHeadKey(nil, d.like.InverseList(1)))) })
		},
		"a head that is none": func(d *damaged) {
			d.write(func(b kv.Batch) {
				graphtest.Must(d.t, b.Set(codec.AppendHeadKey(nil, d.like.InverseList(1)), []byte("no head")))
			})
		},
		"a derived counter": func(d *damaged) {
			row, err := d.twin.Get(nil, d.counterKey())
			graphtest.Must(d.t, err)
			d.write(func(b kv.Batch) { graphtest.Must(d.t, b.Set(d.counterKey(), row)) })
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
			r, err := NewChecker(d.w.g).Check(context.Background(), nil)
			graphtest.Must(t, err)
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
	d.write(func(b kv.Batch) {
		graphtest.Must(t, b.Set(codec.AppendHeadKey(nil, d.like.InverseList(1)), []byte("no head")))
	})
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
	graphtest.Must(t, err)
	d.w.become(t, note, graph.VertexActive)
	if d.has(d.like, 1, 1) {
		t.Error("the edge is there still")
	}
}

func (d *damaged) has(def *graph.EdgeTypeDef, src, dst uint64) bool {
	exists := make([]bool, 1)
	_, err := d.w.g.HasEdges(context.Background(), graph.ReadOptions{Level: graph.Linearizable}, def.ID, []uint64{src}, []uint64{dst}, exists)
	graphtest.Must(d.t, err)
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

// While a shard is written to, it is sealed at one entry, and its digest is of that entry.
func TestASealedShardIsReadAsItWas(t *testing.T) {
	w := newWorld(t, true, func(c *Config) { c.Shards = 1 })
	like := w.edgeType("like")
	w.add(like, 1, 1, 1)
	ctx := t.Context()
	before := currentDigest(t, w.g.members[0].Load())
	graphtest.Must(t, NewChecker(w.g).Checkpoint(ctx, 0, 5))
	w.add(like, 2, 1, 1)
	d, err := NewChecker(w.g).Checksum(ctx, 0, 5)
	graphtest.Must(t, err)
	if d.Hash != before.Hash {
		t.Error("the digest is not of the entry that sealed the shard")
	}
	soon, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
	defer cancel()
	if _, err := NewChecker(w.g).Checksum(soon, 0, 6); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a shard that was not sealed under the name: %v", err)
	}
	graphtest.Must(t, NewChecker(w.g).Checkpoint(ctx, 0, 7)) // and is closed unread
}

func currentDigest(t *testing.T, mb *member) check.Checksum {
	v, err := mb.views.Acquire()
	graphtest.Must(t, err)
	defer v.Release()
	d, err := check.ComputeChecksum(t.Context(), v)
	graphtest.Must(t, err)
	return d
}
