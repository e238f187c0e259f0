package e2e

import (
	"context"
	"fmt"
	"math/rand"
	"sync/atomic"
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// sequenceWriter alternately increments its own counter and adds a new edge. It retries each write
// until it is acknowledged, using request IDs for the increments.
type sequenceWriter struct {
	id   uint64
	done atomic.Uint64 // acknowledged pairs of writes
}

const sequenceNotes = 5 // number of destination notes

func (w *sequenceWriter) counter() *pb.CounterRef {
	return &pb.CounterRef{Key: fmt.Sprintf("writer %d", w.id)}
}

func (w *sequenceWriter) edge(n uint64) *pb.Edge {
	return like(1_000_000*(w.id+1)+n, 900_000+n%sequenceNotes)
}

// run writes until stop is closed. It always completes the current pair of writes.
func (w *sequenceWriter) run(t *testing.T, tc *testCluster, rng *rand.Rand, stop <-chan struct{}) {
	for {
		select {
		case <-stop:
			return
		default:
		}
		n := w.done.Load() + 1
		retryOnAnyNode(t, tc, rng, func(ctx context.Context, d *daemon) error {
			r, err := d.counters.IncrBy(ctx, &pb.IncrByRequest{
				Increment: &pb.Increment{Counter: w.counter(), Delta: 1},
				RequestId: fmt.Sprintf("writer-%d-%d", w.id, n),
			})
			if err == nil && r.GetValue() != int64(n) {
				t.Errorf("writer %d: increment %d returned %d", w.id, n, r.GetValue())
			}
			return err
		})
		retryOnAnyNode(t, tc, rng, func(ctx context.Context, d *daemon) error {
			_, err := d.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: w.edge(n)})
			return err
		})
		w.done.Store(n)
		time.Sleep(time.Duration(rng.Intn(20)) * time.Millisecond)
	}
}

// verify checks through every node that each acknowledged write was applied exactly once.
func (w *sequenceWriter) verify(tc *testCluster) {
	tc.t.Helper()
	for i := range tc.nodes {
		d, linearizable := tc.node(i), &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE}
		r, err := retryRead(d, d.counters.Get, &pb.GetCounterRequest{Counter: w.counter(), Consistency: linearizable})
		if err != nil {
			tc.t.Fatal(err)
		}
		if got := r.GetCounters()[0].GetValue(); got != int64(w.done.Load()) {
			tc.t.Errorf("node %d, writer %d: got counter %d, want %d", i, w.id, got, w.done.Load())
		}
		var srcs, dsts []uint64
		for n := range w.done.Load() {
			e := w.edge(n + 1)
			srcs, dsts = append(srcs, pb.IntID(e.Src.Id)), append(dsts, pb.IntID(e.Dst.Id))
		}
		if len(srcs) == 0 {
			continue
		}
		has, err := retryRead(d, d.graph.HasEdges, &pb.HasEdgesRequest{
			Type: "like", SrcIds: pb.FormatIDs(srcs), DstIds: pb.FormatIDs(dsts), Consistency: linearizable,
		})
		if err != nil {
			tc.t.Fatal(err)
		}
		for j, present := range has.GetExists() {
			if !present {
				tc.t.Errorf("node %d: edge %d of writer %d is missing", i, j+1, w.id)
			}
		}
	}
}

// verifySequenceWriters verifies each writer and counts the inverse edges.
func verifySequenceWriters(tc *testCluster, writers []*sequenceWriter) {
	tc.t.Helper()
	want, total := make([]uint64, sequenceNotes), uint64(0)
	for _, w := range writers {
		w.verify(tc)
		for n := range w.done.Load() {
			want[(n+1)%sequenceNotes]++
		}
		total += w.done.Load()
	}
	for i := range tc.nodes {
		for n := range uint64(sequenceNotes) {
			if got := tc.node(i).countLikes(900_000 + n); got != want[n] {
				tc.t.Errorf("node %d counts %d likes of note %d, want %d", i, got, 900_000+n, want[n])
			}
		}
	}
	tc.t.Logf("verified %d increments and %d edges", total, total)
}
