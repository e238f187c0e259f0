package state_test

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
)

// differentReplicas returns replicas of one shard that split and drain their lists at different times.
func differentReplicas(t *testing.T) (replicas []*likeReceiver) {
	for seed, splitEntries := range []int{8, 32, 512} {
		replicas = append(replicas, newLikeReceiver(t, uint64(seed), splitEntries))
	}
	return replicas
}

func requireEqualChecksums(t *testing.T, replicas []*likeReceiver, when string) {
	t.Helper()
	checksums := map[check.Checksum]bool{}
	for _, r := range replicas {
		graphtest.Commit(t, r.Machine)
		checksums[computeChecksum(t, r.Machine)] = true
	}
	if len(checksums) != 1 {
		t.Fatalf("%s: the replicas differ: %v", when, checksums)
	}
}

// receive applies one record from the other shard, without writing it.
func (r *likeReceiver) receive(rec codec.Record) {
	r.t.Helper()
	r.sent++
	rec.Position = r.sent

	var row codec.RowWriter
	row.Add(&rec)
	d := codec.Delivery{SchemaVersion: 1, Rows: [][]byte{row.Buf}}
	_, err := graphtest.ApplyCommands(r.Machine, 1, d.Encode())
	graphtest.Must(r.t, err)
}

// The sender has lost a forward edge without a recovery, and sends its add again.
func TestRepeatedInverseEdgeIsMerged(t *testing.T) {
	const before, after = 600, 2000
	replicas := differentReplicas(t)
	for _, r := range replicas {
		r.like(0, before)
		r.like(7, 1)
	}
	requireEqualChecksums(t, replicas, "after the repeated like")

	for _, r := range replicas {
		for user := before; user < before+after; user += 50 {
			r.like(user, 50)
		}

		r.expectCount(before + after)
		if got := r.Views().Mismatches.Load(); got != 1 {
			t.Errorf("got %d mismatches, want 1", got)
		}
	}
	requireEqualChecksums(t, replicas, "after the drains")
}

// A new replica replays the log after the check that has verified the shard, and no further check is due.
func TestMismatchAfterARecoveryNeedsNoCheck(t *testing.T) {
	for recovered, want := range map[bool]uint64{false: 1, true: 0} {
		r := newLikeReceiver(t, 0, 512)
		if recovered {
			graphtest.MustApply(t, r.Machine, 1, codec.EncodeRecover(0))
		}

		r.receive(codec.Record{Kind: codec.RecDelete, List: r.list, Neighbor: 7, Time: 1})
		if all, got := r.Views().Mismatches.Load(), r.Views().UncheckedMismatches(); all != 1 || got != want {
			t.Errorf("recovered=%t: %d of %d mismatches need a check, want %d of 1", recovered, got, all, want)
		}
	}
}

func TestAdjustmentAppliesOncePerRecovery(t *testing.T) {
	m := graphtest.NewMachine(t, 0, 2)
	defer m.Close()

	adjust := codec.Adjustment{ID: "test", Type: 1, TotalDeltas: [4]int64{graph.Out: 1}}.Encode()
	for want := uint64(1); want <= 3; want++ {
		graphtest.MustApply(t, m, 1, adjust)
		graphtest.MustApply(t, m, 1, adjust)
		graphtest.Commit(t, m)
		if got := m.Applied().Totals.Of(1).Edges[graph.Out]; got != want {
			t.Fatalf("got a total of %d edges, want %d", got, want)
		}

		// A shard ignores adjustments until the repair from the change logs has ended.
		graphtest.MustApply(t, m, 1, codec.EncodeRecover(0), adjust)
		end := codec.StageChange{Incident: m.Applied().Recoveries.Incident, From: codec.RepairFromLogs}
		graphtest.MustApply(t, m, 1, end.Encode())
		graphtest.Commit(t, m)
		if got := m.Applied().Totals.Of(1).Edges[graph.Out]; got != want {
			t.Fatalf("got a total of %d edges after an adjustment during the repair, want %d", got, want)
		}
	}
}

// The records ignore what the lists contain. Derived counters and jobs store the lengths and weights of those lists.
func TestReplicasAgreeOnContradictoryRecords(t *testing.T) {
	kinds := []codec.RecordKind{
		codec.RecAdd, codec.RecAdd, codec.RecAdd, codec.RecAdd, codec.RecAdd, codec.RecAdd, codec.RecAdd,
		codec.RecDelete, codec.RecDelete, codec.RecUpdate, codec.RecHide, codec.RecShow, codec.RecDeleteHidden,
	}
	for seed := range uint64(4) {
		rng := rand.New(rand.NewPCG(seed, 0))
		replicas := differentReplicas(t)
		likes := replicas[0].list
		owners := likes
		owners.Type = replicas[0].Applied().Schema.DerivedBySum(likes.Type)[0].Over
		for _, r := range replicas {
			schema := withWeights(t, r.Applied().Schema, "like", graph.Weights{"0": 2, "1": -3})
			graphtest.MustApply(t, r.Machine, 1, codec.EncodeInit(schema, 2))
		}

		for step := range 600 {
			rec := codec.Record{
				Kind:     kinds[rng.IntN(len(kinds))],
				List:     likes,
				Neighbor: rng.Uint64N(80),
				Time:     1 + rng.Int64N(9),
			}
			if rng.IntN(8) == 0 {
				rec.List = owners
			}
			label := edgelist.Attributes{Labels: []string{fmt.Sprint(rng.IntN(2))}}.Encode()
			if rec.Kind != codec.RecAdd {
				rec.OldLabels = label
			} else if rng.IntN(3) == 0 {
				rec.Props = label
			}

			for _, r := range replicas {
				r.receive(rec)
				if step%100 == 99 {
					clear := graph.Clear{Type: likes.Type, Dir: graph.In, Until: int64(2 + step/100)}
					mark := codec.MarkCommand{Vertex: likes.Vertex, Op: graph.VertexClear, Clear: clear}
					graphtest.MustApply(t, r.Machine, 1, codec.EncodeMarks(mark))
				}
				if rng.IntN(3) == 0 {
					graphtest.Commit(t, r.Machine)
				}
			}
			if step%20 == 19 {
				requireEqualChecksums(t, replicas, fmt.Sprintf("seed %d, step %d", seed, step))
			}
		}
	}
}

func TestInconsistentHiddenEdgesDoNotStopTheShard(t *testing.T) {
	src, dst := graphtest.CrossShardPair()
	visible := graphtest.EdgeDef(1).ForwardList(src)
	for name, c := range map[string]struct {
		by          codec.HiddenBy
		alsoVisible bool
		request     codec.RecordKind
		wantVisible uint64
	}{
		"hidden by neither vertex": {0, false, codec.RecRequestShow, 1},
		"both visible and hidden":  {codec.HiddenByDestination, true, codec.RecRequestHide, 0},
	} {
		t.Run(name, func(t *testing.T) {
			m := graphtest.NewMachine(t, 0, 2)
			defer m.Close()
			edge := edgelist.Edge{Neighbor: dst, Time: 5}
			hidden := codec.HiddenEdge{Edge: edge, By: c.by}.Encode()
			graphtest.Must(t, m.ReplaceList(visible.WithDir(graph.HiddenOut), []edgelist.Edge{hidden}))
			if c.alsoVisible {
				graphtest.Must(t, m.ReplaceList(visible, []edgelist.Edge{edge}))
			}
			graphtest.Commit(t, m)
			totals := codec.Adjustment{ID: "test", Type: 1, TotalDeltas: [4]int64{graph.Out: 1, graph.HiddenOut: 1}}
			graphtest.MustApply(t, m, 1, totals.Encode())

			var row codec.RowWriter
			row.Add(&codec.Record{Kind: c.request, List: visible, Neighbor: dst, Position: 1})
			d := codec.Delivery{From: 1, SchemaVersion: 1, Rows: [][]byte{row.Buf}}
			graphtest.MustApply(t, m, 2, d.Encode())

			got, err := m.CountList(visible)
			if mismatches := m.Views().Mismatches.Load(); err != nil || got != c.wantVisible || mismatches != 1 {
				t.Errorf("got %d visible edges, %d mismatches and error %v; want %d and 1",
					got, mismatches, err, c.wantVisible)
			}
		})
	}
}

// A recovery of the destination's shard may have lost the hiding of that vertex, so only it can unhide the edge.
func TestUnhideAsksTheDestinationThatStillHidesAnEdge(t *testing.T) {
	src, dst := graphtest.CrossShardPair()
	list := graphtest.EdgeDef(1).ForwardList(src).WithDir(graph.HiddenOut)
	m := graphtest.NewMachine(t, 0, 2)
	defer m.Close()

	by := codec.HiddenBySource | codec.HiddenByDestination
	hidden := codec.HiddenEdge{Edge: edgelist.Edge{Neighbor: dst, Time: 5}, By: by}.Encode()
	graphtest.Must(t, m.ReplaceList(list, []edgelist.Edge{hidden}))
	graphtest.Commit(t, m)
	totals := codec.Adjustment{ID: "test", Type: 1, TotalDeltas: [4]int64{graph.HiddenOut: 1}}
	graphtest.MustApply(t, m, 1, totals.Encode())

	for _, op := range []graph.VertexOp{graph.VertexHide, graph.VertexUnhide} {
		graphtest.MustApply(t, m, 1, codec.EncodeMarks(codec.MarkCommand{Vertex: list.Vertex, Op: op}))
	}

	before := m.Stream(1).Last
	mark := m.Marks()[list.Vertex]
	step := codec.JobStep{Vertex: list.Vertex, Job: mark.Job, From: mark.Cursor, Edges: 2}
	graphtest.MustApply(t, m, 2, codec.EncodeJobSteps(step))
	if m.Stream(1).Last == before {
		t.Error("the job has sent nothing to the destination's shard")
	}
}

// A blind add that overwrites an edge still increments the cached count.
func TestWrongCachedCountIsDropped(t *testing.T) {
	r := newLikeReceiver(t, 0, 512)
	r.like(0, 3)
	r.restart()
	r.expectCount(3)
	r.like(1, 1)

	r.Views().Peek().DropWrongCount(r.list, r.stored().Count)
	r.expectCount(3)
}
