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

// repairAll alternates checks and repairs until no faults remain. It returns the number of repairs.
func repairAll(t *testing.T, g *Store) (done int) {
	t.Helper()
	ctx := context.Background()
	for range 6 {
		waitForDeliveries(t, g)
		r, err := NewChecker(g).Check(ctx, nil)
		graphtest.Must(t, err)
		if r.Faults == 0 {
			return done
		}
		n, err := NewChecker(g).Repair(ctx, &r)
		graphtest.Must(t, err)
		if n == 0 && r.Skipped == 0 {
			t.Fatalf("no repair was applied for %q", r.Findings)
		}
		done += n
	}
	waitForDeliveries(t, g)
	r, err := NewChecker(g).Check(ctx, nil)
	graphtest.Must(t, err)
	t.Fatalf("faults remain after all repair passes: %q", r.Findings)
	return done
}

// waitForDeliveries waits for pending deliveries. Updates of derived counters can still be in
// flight after a write is acknowledged.
func waitForDeliveries(t *testing.T, g *Store) {
	t.Helper()
	c := newComparison(g)
	graphtest.Must(t, check.WaitForDeliveries(t.Context(), c.Source, c.Shards))
}

// Each kind of fault is repaired without losing concurrent writes to the affected lists.
func TestRepairDuringWrites(t *testing.T) {
	for name, corrupt := range map[string]func(d *faultFixture){
		"missing inverse edge":       func(d *faultFixture) { d.deleteList(d.like.InverseList(2)) },
		"many missing inverse edges": func(d *faultFixture) { d.deleteList(d.like.InverseList(1)) },
		"missing forward edges":      func(d *faultFixture) { d.deleteList(d.like.ForwardList(7)) },
		"different time":             func(d *faultFixture) { d.copyListFromTwin(d.like.InverseList(2)) },
		"different properties":       func(d *faultFixture) { d.copyListFromTwin(d.like.InverseList(3)) },
		"orphaned inverse edge":      func(d *faultFixture) { d.deleteList(d.like.ForwardList(8)) },
		"missing self-loop": func(d *faultFixture) {
			d.deleteList(graph.ListKey{Vertex: graph.Vertex{Type: d.like.From, ID: 5}, Type: d.follow, Dir: graph.Out})
		},
		"corrupt page": func(d *faultFixture) {
			rows := d.rows(d.store, d.like.InverseList(1))
			d.write(func(b kv.Batch) { graphtest.Must(d.t, b.Set(rows[1][0], []byte("no page"))) })
		},
		"missing page": func(d *faultFixture) {
			rows := d.rows(d.store, d.like.InverseList(1))
			d.write(func(b kv.Batch) { graphtest.Must(d.t, b.Delete(rows[len(rows)-1][0])) })
		},
		"pages without a head": func(d *faultFixture) {
			d.write(func(b kv.Batch) { graphtest.Must(d.t, b.Delete(codec.AppendHeadKey(nil, d.like.InverseList(1)))) })
		},
		"corrupt head page": func(d *faultFixture) {
			d.write(func(b kv.Batch) {
				graphtest.Must(d.t, b.Set(codec.AppendHeadKey(nil, d.like.InverseList(1)), []byte("no head")))
			})
		},
		"wrong derived counter": func(d *faultFixture) {
			row, err := d.twin.Get(nil, d.counterKey())
			graphtest.Must(d.t, err)
			d.write(func(b kv.Batch) { graphtest.Must(d.t, b.Set(d.counterKey(), row)) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newFaultFixture(t)
			corrupt(d)
			d.w.open()
			stop := startLikeWriters(t, d)
			done := repairAll(t, d.w.g)
			acked := stop()
			// A delivery in flight can temporarily mask a wrong sum.
			done += repairAll(t, d.w.g)
			if done == 0 {
				t.Error("got no repairs, want at least one")
			}
			r, err := NewChecker(d.w.g).Check(context.Background(), nil)
			graphtest.Must(t, err)
			if r.Faults > 0 {
				t.Errorf("faults remain after the repair: %q", r.Findings)
			}
			for e, exists := range acked {
				if got := d.has(d.like, e[0], e[1]); got != exists {
					t.Errorf("like %d -> %d: exists = %v, want %v", e[0], e[1], got, exists)
				}
			}
		})
	}
}

// Hiding or deleting a vertex with an unreadable list is rejected until the list is repaired. The
// shard's only replica keeps serving.
func TestVertexJobRequiresRepairOfCorruptList(t *testing.T) {
	d := newFaultFixture(t)
	note, ctx := d.like.InverseList(1).Vertex, context.Background()
	d.write(func(b kv.Batch) {
		graphtest.Must(t, b.Set(codec.AppendHeadKey(nil, d.like.InverseList(1)), []byte("no head")))
	})
	d.w.open()
	for _, op := range []graph.VertexOp{graph.VertexHide, graph.VertexDelete} {
		if _, err := d.w.g.VertexJob(ctx, op, note); err == nil || !strings.Contains(err.Error(), "liana check --repair comes first") {
			t.Errorf("operation %d: got %v, want an error that suggests a repair", op, err)
		}
	}
	if !d.has(d.like, 1, 1) {
		t.Error("the edge is missing after the rejected operations")
	}
	repairAll(t, d.w.g)
	_, err := d.w.g.VertexJob(ctx, graph.VertexDelete, note)
	graphtest.Must(t, err)
	d.w.become(t, note, graph.VertexActive)
	if d.has(d.like, 1, 1) {
		t.Error("the edge still exists after its vertex was deleted")
	}
}

func (d *faultFixture) has(def *graph.EdgeTypeDef, src, dst uint64) bool {
	exists := make([]bool, 1)
	_, err := d.w.g.HasEdges(context.Background(), graph.ReadOptions{Level: graph.Linearizable}, def.ID, []uint64{src}, []uint64{dst}, exists)
	graphtest.Must(d.t, err)
	return exists[0]
}

// startLikeWriters adds and deletes likes on the corrupted notes. Each writer has its own users.
// stop returns the last acknowledged state of each edge.
func startLikeWriters(t *testing.T, d *faultFixture) (stop func() map[[2]uint64]bool) {
	g := d.w.g
	var end atomic.Bool
	var wg sync.WaitGroup
	// Stop the writers before the store closes, even if the test fails.
	t.Cleanup(func() {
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
					t.Errorf("concurrent write: %v", err)
					return
				}
				acked[i][e] = op == graph.OpAdd
				// A mismatch can only be confirmed while its slots are idle.
				time.Sleep(time.Duration(rng.Intn(5)) * time.Millisecond)
			}
		})
	}
	return func() map[[2]uint64]bool {
		end.Store(true)
		wg.Wait()
		all := map[[2]uint64]bool{}
		for _, m := range acked {
			for e, exists := range m {
				all[e] = exists
			}
		}
		return all
	}
}

func TestChecksumUsesCheckpoint(t *testing.T) {
	w := newWorld(t, true, func(c *Config) { c.Shards = 1 })
	like := w.edgeType("like")
	w.add(like, 1, 1, 1)
	ctx := t.Context()
	before := currentChecksum(t, w.g.members[0].Load())
	graphtest.Must(t, NewChecker(w.g).Checkpoint(ctx, 0, 5))
	w.add(like, 2, 1, 1)
	d, err := NewChecker(w.g).Checksum(ctx, 0, 5)
	graphtest.Must(t, err)
	if d.Hash != before.Hash {
		t.Error("the checksum includes a write made after the checkpoint")
	}
	shortCtx, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
	defer cancel()
	if _, err := NewChecker(w.g).Checksum(shortCtx, 0, 6); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("unknown checkpoint: got %v, want DeadlineExceeded", err)
	}
	graphtest.Must(t, NewChecker(w.g).Checkpoint(ctx, 0, 7)) // Close must release an unread checkpoint.
}

func currentChecksum(t *testing.T, mb *member) check.Checksum {
	v, err := mb.views.Acquire()
	graphtest.Must(t, err)
	defer v.Release()
	d, err := check.ComputeChecksum(t.Context(), v)
	graphtest.Must(t, err)
	return d
}
