package e2e

import (
	"context"
	"fmt"
	"math"
	"math/rand"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// These types describe an operation on one counter or edge, and its result.
type (
	opInput struct {
		key  string
		kind opKind
	}
	opOutput struct {
		value   int64
		flag    bool
		unknown bool // the request failed, and may take effect later or never
	}
	opKind uint8
)

const (
	opAdd opKind = iota
	opDelete
	opHas
	opIncr
	opGet
)

func (k opKind) reads() bool { return k == opHas || k == opGet }

func registerModel() porcupine.Model {
	return porcupine.Model{
		Partition: func(history []porcupine.Operation) [][]porcupine.Operation {
			by := map[string][]porcupine.Operation{}
			for _, op := range history {
				k := op.Input.(opInput).key
				by[k] = append(by[k], op)
			}
			var out [][]porcupine.Operation
			for _, ops := range by {
				out = append(out, ops)
			}
			return out
		},
		Init: func() any { return int64(0) },
		Step: func(state, input, output any) (bool, any) {
			n, in, out := state.(int64), input.(opInput), output.(opOutput)
			switch in.kind {
			case opIncr:
				return out.unknown || out.value == n+1, n + 1
			case opGet:
				return out.value == n, n
			case opAdd:
				return out.unknown || out.flag == (n == 0), int64(1)
			case opDelete:
				return out.unknown || out.flag == (n == 1), int64(0)
			}
			return out.flag == (n == 1), n
		},
	}
}

// history records operations for Porcupine. All clients run in this process and share a clock.
type history struct {
	mu       sync.Mutex
	ops      []porcupine.Operation
	rejected int // failed requests that certainly had no effect
}

// run sends random operations until stop is closed. It switches keys every second, because checking
// takes time exponential in the number of unknown outcomes per key.
func (h *history) run(tc *testCluster, client int, rng *rand.Rand, stop <-chan struct{}) {
	start := time.Now()
	for {
		select {
		case <-stop:
			return
		default:
		}
		epoch := int(time.Since(start) / time.Second)
		in := opInput{kind: opKind(rng.Intn(5)), key: fmt.Sprintf("edge %d", 12*epoch+rng.Intn(12))}
		if in.kind == opIncr || in.kind == opGet {
			in.key = fmt.Sprintf("counter %d", 4*epoch+rng.Intn(4))
		}
		// Each client mostly uses one node. While that node is paused, its requests queue up and
		// the other clients continue.
		node := client % len(tc.nodes)
		if rng.Intn(8) == 0 {
			node = rng.Intn(len(tc.nodes))
		}
		h.record(client, in, tc.node(node))
		time.Sleep(time.Duration(rng.Intn(4)) * time.Millisecond)
	}
}

func (h *history) len() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.ops)
}

func (h *history) record(client int, in opInput, d *daemon) {
	var p peer.Peer
	start := time.Now()
	out, err := in.call(d, grpc.Peer(&p))
	end := time.Now().UnixNano()
	h.mu.Lock()
	defer h.mu.Unlock()
	switch late, changed := isInversePending(err); {
	case late:
		out.flag = changed
	case err != nil && (in.kind.reads() || nothingChanged(err) || p.Addr == nil):
		h.rejected++
		return
	case err != nil:
		out, end = opOutput{unknown: true}, math.MaxInt64
	}
	h.ops = append(h.ops, porcupine.Operation{
		ClientId: client, Input: in, Call: start.UnixNano(), Output: out, Return: end,
	})
}

func (in opInput) call(d *daemon, opt grpc.CallOption) (opOutput, error) {
	timeout := 2 * time.Second
	if in.kind.reads() {
		timeout = time.Second
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	var id uint64
	_, _ = fmt.Sscanf(in.key, "edge %d", &id)
	e, linearizable := like(1000+id, 7*id+1), &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE}
	switch in.kind {
	case opIncr:
		r, err := d.counters.IncrBy(ctx,
			&pb.IncrByRequest{Increment: &pb.Increment{Counter: &pb.CounterRef{Key: in.key}, Delta: 1}}, opt)
		return opOutput{value: r.GetValue()}, err
	case opGet:
		r, err := d.counters.Get(ctx, &pb.GetCounterRequest{
			Counter: &pb.CounterRef{Key: in.key}, Consistency: linearizable,
		}, opt)
		if err != nil || len(r.GetCounters()) == 0 {
			return opOutput{}, err
		}
		return opOutput{value: r.Counters[0].GetValue()}, nil
	case opAdd:
		r, err := d.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: e}, opt)
		return opOutput{flag: r.GetChanged()}, err
	case opDelete:
		r, err := d.graph.DeleteEdge(ctx, &pb.DeleteEdgeRequest{Src: e.Src, Type: e.Type, Dst: e.Dst}, opt)
		return opOutput{flag: r.GetChanged()}, err
	}
	r, err := d.graph.HasEdge(ctx, &pb.HasEdgeRequest{
		Src: e.Src, Type: e.Type, Dst: e.Dst, Consistency: linearizable,
	}, opt)
	return opOutput{flag: r.GetExists()}, err
}

// nothingChanged reports whether an error guarantees that a write has no effect (docs/reference/errors.md). Such
// writes are left out of the history, so a broken guarantee fails the check.
func nothingChanged(err error) bool {
	reason, _ := reasonOf(err)
	return slices.Contains([]string{
		"UNREACHABLE", "OVERLOADED", "NO_LEADER", "SHARD_FAILED", "NOT_READY", "STOPPING", "DEADLINE_EXCEEDED",
		"SHARD_DOWN",
	}, reason)
}

// isInversePending reports whether an edge write was applied but its inverse edge is not yet
// delivered.
func isInversePending(err error) (late, changed bool) {
	reason, meta := reasonOf(err)
	return reason == "INVERSE_PENDING", meta["changed"] == "true"
}

// verify fails the test unless the history is linearizable and has at least minOps operations.
func (h *history) verify(t *testing.T, minOps int) {
	t.Helper()
	unknown := 0
	for _, op := range h.ops {
		if op.Output.(opOutput).unknown {
			unknown++
		}
	}
	t.Logf("%d operations, %d with unknown outcome; %d others were rejected", len(h.ops), unknown, h.rejected)
	if len(h.ops) < minOps {
		t.Errorf("only %d operations", len(h.ops))
	}
	if got := porcupine.CheckOperationsTimeout(registerModel(), h.ops, 2*time.Minute); got != porcupine.Ok {
		t.Errorf("the history is not linearizable: %v", got)
	}
}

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
