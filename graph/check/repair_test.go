package check_test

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
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest/polltest"
)

var poll = polltest.Poller{Interval: 5 * time.Millisecond, Timeout: time.Minute}

// repairAll alternates checks and repairs until no faults remain. It returns the number of repairs.
func repairAll(t *testing.T, s *store.Store) (done int) {
	t.Helper()
	ctx := context.Background()
	for range 6 {
		waitForDeliveries(t, s)
		r, err := s.Checker.Check(ctx, nil)
		graphtest.Must(t, err)
		if r.Faults == 0 {
			return done
		}
		n, err := s.Checker.Repair(ctx, &r)
		graphtest.Must(t, err)
		if n == 0 && r.Skipped == 0 {
			t.Fatalf("no repair was applied for %q", r.Findings)
		}
		done += n
	}
	waitForDeliveries(t, s)
	r, err := s.Checker.Check(ctx, nil)
	graphtest.Must(t, err)
	t.Fatalf("faults remain after all repair passes: %q", r.Findings)
	return done
}

// waitForDeliveries waits for pending deliveries. Updates of derived counters can still be in
// flight after a write is acknowledged.
func waitForDeliveries(t *testing.T, s *store.Store) {
	t.Helper()
	c := newComparison(s)
	graphtest.Must(t, check.WaitForDeliveries(t.Context(), c.Source, c.Shards))
}

// Each kind of fault is repaired without losing concurrent writes to the affected lists.
func TestRepairDuringWrites(t *testing.T) {
	for name, corrupt := range map[string]func(f *faultFixture){
		"missing inverse edge":       func(f *faultFixture) { f.deleteList(f.like.InverseList(2)) },
		"many missing inverse edges": func(f *faultFixture) { f.deleteList(f.like.InverseList(1)) },
		"missing forward edges":      func(f *faultFixture) { f.deleteList(f.like.ForwardList(7)) },
		"different time":             func(f *faultFixture) { f.copyListFromTwin(f.like.InverseList(2)) },
		"different properties":       func(f *faultFixture) { f.copyListFromTwin(f.like.InverseList(3)) },
		"orphaned inverse edge":      func(f *faultFixture) { f.deleteList(f.like.ForwardList(8)) },
		"missing self-loop": func(f *faultFixture) {
			f.deleteList(graph.ListKey{Vertex: graph.Vertex{Type: f.like.From, ID: 5}, Type: f.follow, Dir: graph.Out})
		},
		"corrupt page": func(f *faultFixture) {
			rows := f.rows(f.store, f.like.InverseList(1))
			f.write(func(b kv.Batch) { graphtest.Must(f.t, b.Set(rows[1][0], []byte("no page"))) })
		},
		"missing page": func(f *faultFixture) {
			rows := f.rows(f.store, f.like.InverseList(1))
			f.write(func(b kv.Batch) { graphtest.Must(f.t, b.Delete(rows[len(rows)-1][0])) })
		},
		"pages without a head": func(f *faultFixture) {
			f.write(func(b kv.Batch) { graphtest.Must(f.t, b.Delete(codec.AppendHeadKey(nil, f.like.InverseList(1)))) })
		},
		"corrupt head page": func(f *faultFixture) {
			f.write(func(b kv.Batch) {
				graphtest.Must(f.t, b.Set(codec.AppendHeadKey(nil, f.like.InverseList(1)), []byte("no head")))
			})
		},
		"wrong derived counter": func(f *faultFixture) {
			row, err := f.twin.Get(nil, f.counterKey())
			graphtest.Must(f.t, err)
			f.write(func(b kv.Batch) { graphtest.Must(f.t, b.Set(f.counterKey(), row)) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFaultFixture(t)
			corrupt(f)
			f.node.Open()
			stop := startLikeWriters(t, f)
			done := repairAll(t, f.node.Store)
			acked := stop()
			// Repair again, because a delivery in flight may have masked a wrong derived counter.
			done += repairAll(t, f.node.Store)
			if done == 0 {
				t.Error("got no repairs, want at least one")
			}
			r, err := f.node.Store.Checker.Check(context.Background(), nil)
			graphtest.Must(t, err)
			if r.Faults > 0 {
				t.Errorf("faults remain after the repair: %q", r.Findings)
			}
			for e, exists := range acked {
				if got := f.has(f.like, e[0], e[1]); got != exists {
					t.Errorf("like %d -> %d: exists = %v, want %v", e[0], e[1], got, exists)
				}
			}
		})
	}
}

// A replica skips the changes that it cannot apply to a corrupt list, so later changes contradict that list.
// Correcting such a mismatch merges the list's tail, which can reach the corrupt page again.
func TestMismatchInCorruptListKeepsTheOnlyReplica(t *testing.T) {
	const skipped, inTail = 500, 501
	f := newFaultFixture(t)
	likes := f.like.InverseList(1)
	rows := f.rows(f.store, likes)

	f.node.Open()
	f.node.Add(f.like.ID, skipped, 1, skipped)
	f.node.Check() // This also flushes all writes.
	f.node.Close()

	// The list loses that like and its newest page.
	f.deleteList(likes)
	f.write(func(b kv.Batch) {
		for _, row := range rows[:len(rows)-1] {
			graphtest.Must(t, b.Set(row[0], row[1]))
		}
	})

	f.node.Open()
	f.node.Add(f.like.ID, inTail, 1, inTail)
	f.node.Delete(f.like.ID, skipped, 1)

	repairAll(t, f.node.Store)
	if f.has(f.like, skipped, 1) || !f.has(f.like, inTail, 1) {
		t.Error("a write to the corrupt list was lost")
	}
}

// The totals of split shards are exact only in their sum, and a repair after a recovery leaves that sum wrong.
func TestTotalsOfSplitShardsAreRepaired(t *testing.T) {
	f := newFaultFixture(t)
	f.node.Open()
	const child = 4
	f.node.SplitRandomShard(rand.New(rand.NewSource(1)), child)
	g, err := f.node.Store.Replicas.Group(child)
	graphtest.Must(t, err)
	_, err = g.Propose(t.Context(), []byte{codec.CmdRecover})
	graphtest.Must(t, err)
	wrong := codec.Adjustment{ID: "fault", Type: f.like.ID, TotalDeltas: [4]int64{-3, 5}}
	_, err = g.Propose(t.Context(), wrong.Encode())
	graphtest.Must(t, err)
	waitForDeliveries(t, f.node.Store)
	r, err := f.node.Store.Checker.Check(t.Context(), nil)
	if err != nil || r.Faults != 1 || r.StaleTotals != 1 {
		t.Fatalf("Check = %+v, %v; want one stale total", r, err)
	}
	repairAll(t, f.node.Store)
}

// Hiding or deleting a vertex with an unreadable list is rejected until the list is repaired. The
// shard's only replica keeps serving.
func TestVertexJobRequiresRepairOfCorruptList(t *testing.T) {
	f := newFaultFixture(t)
	note, ctx := f.like.InverseList(1).Vertex, context.Background()
	f.write(func(b kv.Batch) {
		graphtest.Must(t, b.Set(codec.AppendHeadKey(nil, f.like.InverseList(1)), []byte("no head")))
	})
	f.node.Open()
	for _, op := range []graph.VertexOp{graph.VertexHide, graph.VertexDelete} {
		_, err := storetest.VertexJob(ctx, f.node.Store, graph.JobRequest{Op: op, Vertex: note})
		if err == nil || !strings.Contains(err.Error(), "liana check --repair first") {
			t.Errorf("operation %d: got %v, want an error that suggests a repair", op, err)
		}
	}
	if !f.has(f.like, 1, 1) {
		t.Error("the edge is missing after the rejected operations")
	}
	repairAll(t, f.node.Store)
	runVertexJob(t, f.node.Store, graph.VertexDelete, note, graph.VertexActive)
	if f.has(f.like, 1, 1) {
		t.Error("the edge still exists after its vertex was deleted")
	}
}

func (f *faultFixture) has(def *graph.EdgeTypeDef, src, dst uint64) bool {
	exists := make([]bool, 1)
	_, err := storetest.HasEdges(context.Background(), f.node.Store, graph.ReadOptions{Level: graph.Linearizable},
		def.ID, []uint64{src}, []uint64{dst}, exists)
	graphtest.Must(f.t, err)
	return exists[0]
}

// startLikeWriters adds and deletes likes on the corrupted notes. Each writer has its own users.
// stop returns the last acknowledged state of each edge.
func startLikeWriters(t *testing.T, f *faultFixture) (stop func() map[[2]uint64]bool) {
	s := f.node.Store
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
				if _, _, err := s.Mutate(context.Background(),
					[]graph.Mutation{{Op: op, Type: f.like.ID, Src: e[0], Dst: e[1]}}, graph.WaitBoth); err != nil {
					t.Errorf("concurrent write: %v", err)
					return
				}
				acked[i][e] = op == graph.OpAdd
				// Pause, because the check can confirm a mismatch only while the edge's slots get no writes.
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
	node := storetest.NewNode(t, true, func(c *store.Config) { c.Shards = 1 })
	like := node.EdgeType("like")
	node.Add(like, 1, 1, 1)
	ctx := t.Context()
	before := currentChecksum(t, node.Store)
	graphtest.Must(t, node.Store.Checker.Checkpoint(ctx, 0, 5))
	node.Add(like, 2, 1, 1)
	sum, err := node.Store.Checker.Checksum(ctx, 0, 5)
	graphtest.Must(t, err)
	if sum.Hash != before.Hash {
		t.Error("the checksum includes a write made after the checkpoint")
	}
	shortCtx, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
	defer cancel()
	if _, err := node.Store.Checker.Checksum(shortCtx, 0, 6); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("unknown checkpoint: got %v, want DeadlineExceeded", err)
	}
	graphtest.Must(t, node.Store.Checker.Checkpoint(ctx, 0, 7)) // Close must release an unread checkpoint.
}

func currentChecksum(t *testing.T, s *store.Store) check.Checksum {
	c := s.Checker
	graphtest.Must(t, c.Checkpoint(t.Context(), 0, 1))
	sum, err := c.Checksum(t.Context(), 0, 1)
	graphtest.Must(t, err)
	return sum
}

// runVertexJob starts a job and waits until the vertex reaches the given state.
func runVertexJob(t *testing.T, s *store.Store, op graph.VertexOp, v graph.Vertex, want graph.VertexState) {
	t.Helper()
	_, err := storetest.VertexJob(t.Context(), s, graph.JobRequest{Op: op, Vertex: v})
	graphtest.Must(t, err)
	poll.Until(t, "the vertex job finishes", func() bool {
		job, err := storetest.VertexJob(t.Context(), s, graph.JobRequest{Op: graph.VertexGet, Vertex: v})
		graphtest.Must(t, err)
		return job.State == want
	})
}
