package e2e

import (
	"context"
	"io"
	"math/rand"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/lianadb/liana/kv/kvtest/testscale"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// crashModel is the state that must survive crashes.
type crashModel struct {
	mu        sync.Mutex
	state     map[[2]uint64]bool // whether each edge exists after its last acknowledged write
	ambiguous map[[2]uint64]bool // edges whose last write got no response
	acked     int64              // acknowledged increments without a request ID
	attempted int64
	withID    int64 // distinct increments with a request ID
}

// write changes the writer's edges and increments a shared counter until a request fails.
func (m *crashModel) write(d *daemon, writer uint64, rng *rand.Rand) {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	for {
		k := [2]uint64{writer*1000 + uint64(rng.Intn(300)) + 1, uint64(rng.Intn(50)) + 1}
		add := rng.Intn(4) > 0
		m.mu.Lock()
		m.ambiguous[k] = true
		m.attempted++
		m.mu.Unlock()
		var err error
		e := like(k[0], k[1])
		if add {
			_, err = d.graph.AddEdge(ctx, &pb.AddEdgeRequest{Edge: e})
		} else {
			_, err = d.graph.DeleteEdge(ctx, &pb.DeleteEdgeRequest{Src: e.Src, Type: e.Type, Dst: e.Dst})
		}
		if err != nil {
			return
		}
		m.mu.Lock()
		m.state[k] = add
		delete(m.ambiguous, k)
		m.mu.Unlock()
		if _, err := d.counters.IncrBy(ctx,
			&pb.IncrByRequest{Increment: &pb.Increment{Counter: &pb.CounterRef{Key: "n"}, Delta: 1}}); err != nil {
			return
		}
		m.mu.Lock()
		m.acked++
		m.mu.Unlock()
	}
}

// verify compares a restarted server with the model.
func (m *crashModel) verify(d *daemon) {
	d.t.Helper()
	var srcs, dsts []uint64
	var want []bool
	for k, present := range m.state {
		if !m.ambiguous[k] {
			srcs, dsts, want = append(srcs, k[0]), append(dsts, k[1]), append(want, present)
		}
	}
	for len(srcs) > 0 {
		n := min(len(srcs), 5_000)
		resp, err := d.graph.HasEdges(testCtx(d.t),
			&pb.HasEdgesRequest{Type: "like", SrcIds: pb.FormatIDs(srcs[:n]), DstIds: pb.FormatIDs(dsts[:n])})
		if err != nil {
			d.t.Fatal(err)
		}
		for i, got := range resp.Exists {
			if got != want[i] {
				d.t.Fatalf("edge %d -> %d: exists = %v, want %v", srcs[i], dsts[i], got, want[i])
			}
		}
		srcs, dsts, want = srcs[n:], dsts[n:], want[n:]
	}
	if n := d.counter("n"); n < m.acked || n > m.attempted {
		d.t.Fatalf("got counter %d, want %d to %d", n, m.acked, m.attempted)
	}
	if n := d.counter("once"); n != m.withID {
		d.t.Fatalf("counter with request ids %d, want %d", n, m.withID)
	}
}

func (d *daemon) counter(key string) int64 {
	d.t.Helper()
	resp, err := d.counters.Get(testCtx(d.t), &pb.GetCounterRequest{Counter: &pb.CounterRef{Key: key}})
	if err != nil {
		d.t.Fatal(err)
	}
	return resp.Counters[0].Value
}

// check runs a local consistency check and fails the test on any finding.
func (d *daemon) check() {
	d.t.Helper()
	stream, err := d.admin.Check(testCtx(d.t), &pb.CheckRequest{})
	if err != nil {
		d.t.Fatal(err)
	}
	for {
		r, err := stream.Recv()
		if err == io.EOF {
			return
		}
		if err != nil {
			d.t.Fatal(err)
		}
		if r.Faults > 0 {
			d.t.Fatalf("%d faults: %q", r.Faults, r.Findings)
		}
	}
}

// The process is killed at random times during writes. After each restart, acknowledged writes must
// be present, request IDs must still deduplicate, and the consistency check must pass.
func TestAcknowledgedWritesSurviveCrashes(t *testing.T) {
	testenv.Integration(t)
	kills := testscale.RaiseForLong(10, 200)
	dir := filepath.Join(t.TempDir(), "data")
	rng := rand.New(rand.NewSource(time.Now().UnixNano()))
	m := &crashModel{state: map[[2]uint64]bool{}, ambiguous: map[[2]uint64]bool{}}
	for kill := range kills {
		d := startDaemon(t, dir)
		m.verify(d)
		m.resendRequestIDs(d, kill)
		if kill%5 == 4 {
			d.check()
		}
		var wg sync.WaitGroup
		for writer := range uint64(8) {
			r := rand.New(rand.NewSource(rng.Int63()))
			wg.Go(func() { m.write(d, writer+1, r) })
		}
		time.Sleep(time.Duration(20+rng.Intn(300)) * time.Millisecond)
		d.signal(syscall.SIGKILL)
		d.wait()
		wg.Wait()
	}
	d := startDaemon(t, dir)
	m.verify(d)
	d.check()
	t.Logf("%d kills, %d acknowledged increments, %d edges known", kills, m.acked, len(m.state))
}

// resendRequestIDs repeats the increments of recent rounds and sends one new increment.
func (m *crashModel) resendRequestIDs(d *daemon, round int) {
	d.t.Helper()
	for r := max(0, round-20); r <= round; r++ {
		id := "round-" + time.Duration(r).String()
		resp, err := d.counters.IncrBy(testCtx(d.t), &pb.IncrByRequest{
			Increment: &pb.Increment{Counter: &pb.CounterRef{Key: "once"}, Delta: 1}, RequestId: id,
		})
		if err != nil {
			d.t.Fatal(err)
		}
		if resp.Value != int64(r)+1 {
			d.t.Fatalf("request ID %s: got %d, want %d", id, resp.Value, r+1)
		}
	}
	m.withID = int64(round) + 1
}
