package check_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand"
	"slices"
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
		_, err := s.Checker.RepairFromLogs(ctx, newComparison(s))
		graphtest.Must(t, err)
		shards, err := newComparison(s).WaitForDeliveries(ctx)
		graphtest.Must(t, err)

		r, err := s.Checker.Check(ctx, nil)
		graphtest.Must(t, err)
		if r.Faults == 0 {
			graphtest.Must(t, s.Checker.FinishRepair(ctx, newComparison(s), shards))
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
	_, err := newComparison(s).WaitForDeliveries(t.Context())
	graphtest.Must(t, err)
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
	_, err = g.Propose(t.Context(), codec.EncodeRecover(0))
	graphtest.Must(t, err)
	_, err = f.node.Store.Checker.RepairFromLogs(t.Context(), newComparison(f.node.Store))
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

// A job waits until an unreadable list of its vertex is repaired. The shard's only replica keeps serving meanwhile.
func TestVertexJobWaitsForRepairOfCorruptList(t *testing.T) {
	damages := map[string]func(*faultFixture, kv.Batch) error{
		"head": func(f *faultFixture, b kv.Batch) error {
			return b.Set(codec.AppendHeadKey(nil, f.like.InverseList(1)), []byte("no head"))
		},
		"pages": func(f *faultFixture, b kv.Batch) (err error) {
			for _, row := range f.rows(f.store, f.like.InverseList(1))[1:] {
				err = errors.Join(err, b.Delete(row[0]))
			}
			return err
		},
	}

	for name, damage := range damages {
		for _, op := range []graph.VertexOp{graph.VertexDelete, graph.VertexClear, graph.VertexHide} {
			t.Run(fmt.Sprint(name, " ", op), func(t *testing.T) {
				t.Parallel()
				f := newFaultFixture(t)
				f.write(func(b kv.Batch) { graphtest.Must(t, damage(f, b)) })
				f.node.Open()

				req := graph.JobRequest{Op: op, Vertex: f.like.InverseList(1).Vertex}
				if op == graph.VertexClear {
					req.Clear = graph.Clear{Type: f.like.ID, Dir: graph.In}
				}
				_, err := storetest.VertexJob(t.Context(), f.node.Store, req)
				graphtest.Must(t, err)

				shard := f.node.Store.Replicas.Get(f.node.Store.Meta().ShardOf(graph.SlotOf(req.Vertex)))
				poll.Until(t, "the job has met the damage", func() bool { return shard.Views.Fault() != nil })
				if !f.has(f.like, 1, 1) {
					t.Error("the job has passed the unreadable list")
				}

				repairAll(t, f.node.Store)
				poll.Until(t, "the job has ended", func() bool { return len(shard.Views.Peek().Jobs) == 0 })
				for user := uint64(1); user <= 100; user++ {
					if f.has(f.like, user, 1) {
						t.Fatalf("user %d still likes the note", user)
					}
				}
			})
		}
	}
}

// The mismatches fill several batches, and the writers keep some of their slots busy.
func TestComparisonFindsEveryMismatchUnderWrites(t *testing.T) {
	const likes = 2*check.SuspectBatchSize + 1
	f := newFaultFixture(t)
	f.node.Open()
	var batch []graph.Mutation
	for user := range uint64(likes) {
		batch = append(batch, graph.Mutation{Op: graph.OpAdd, Type: f.like.ID, Src: 1000 + user, Dst: 77, Time: 1})
	}
	for batch := range slices.Chunk(batch, 1000) {
		_, _, err := f.node.Store.Mutate(t.Context(), batch, graph.WaitBoth)
		graphtest.Must(t, err)
	}
	f.node.Check() // This also flushes all writes.
	f.node.Close()

	f.deleteList(f.like.InverseList(77))
	f.node.Open()
	defer startLikeWriters(t, f)()

	c := newComparison(f.node.Store)
	graphtest.Must(t, c.CheckEdges(t.Context()))
	if c.Report.Faults != likes || c.Report.Skipped > 0 {
		t.Errorf("got %d faults and %d skipped items, want %d faults", c.Report.Faults, c.Report.Skipped, likes)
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
			maps.Copy(all, m)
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
