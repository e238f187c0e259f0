package store_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/kvtest/testscale"
	"github.com/lianadb/liana/kv/pebblekv/pebbletest"
)

// writeHistory records the last acknowledged state of each edge and the operations in flight.
type writeHistory struct {
	mu                  sync.Mutex
	acked               map[[2]uint64]bool
	inFlight            map[[2]uint64]bool
	started             map[[2]uint64]int // number of operations started on each edge
	ackedIncrements     int64             // acknowledged increments
	attemptedIncrements int64
}

func newWriteHistory() *writeHistory {
	return &writeHistory{acked: map[[2]uint64]bool{}, inFlight: map[[2]uint64]bool{}, started: map[[2]uint64]int{}}
}

func (h *writeHistory) clone() *writeHistory {
	h.mu.Lock()
	defer h.mu.Unlock()
	out := newWriteHistory()
	out.ackedIncrements, out.attemptedIncrements = h.ackedIncrements, h.attemptedIncrements
	maps.Copy(out.started, h.started)
	maps.Copy(out.acked, h.acked)
	for k := range h.inFlight {
		out.inFlight[k] = true
	}
	return out
}

// write adds and deletes the writer's own edges and increments a shared counter until ctx is done.
func (h *writeHistory) write(ctx context.Context, node *storetest.Node, writer uint64, rng *rand.Rand) {
	for ctx.Err() == nil {
		k := [2]uint64{writer*100 + uint64(rng.Intn(40)) + 1, uint64(rng.Intn(30)) + 1}
		add := rng.Intn(3) > 0
		op := graph.OpDelete
		if add {
			op = graph.OpAdd
		}
		h.mu.Lock()
		h.inFlight[k] = true
		h.started[k]++
		h.attemptedIncrements++
		h.mu.Unlock()
		res, _, err := node.Store.Mutate(context.Background(),
			[]graph.Mutation{{Op: op, Type: 1, Src: k[0], Dst: k[1]}}, graph.WaitBoth)
		inc, _, err2 := storetest.IncrBy(context.Background(), node.Store,
			[]graph.CounterEdit{{Counter: graph.CounterRef{Key: "n"}, Kind: counter.Add, Value: 1}}, "")
		h.mu.Lock()
		if err == nil && res[0].Err == nil {
			h.acked[k] = add
			delete(h.inFlight, k)
		}
		if err2 == nil && inc[0].Err == nil {
			h.ackedIncrements++
		}
		h.mu.Unlock()
	}
}

// start runs writers until stop is called.
func (h *writeHistory) start(node *storetest.Node, seed int64) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var writers sync.WaitGroup
	for i := range uint64(6) {
		writers.Go(func() { h.write(ctx, node, i+1, rand.New(rand.NewSource(seed<<8+int64(i)))) })
	}
	return func() {
		cancel()
		writers.Wait()
	}
}

// verify checks that a recovered node has every write that was acknowledged before the crash.
func (h *writeHistory) verify(t *testing.T, node *storetest.Node) {
	t.Helper()
	for k, want := range h.acked {
		if h.inFlight[k] {
			continue // An operation was in flight, so either state is valid.
		}
		if got := node.Has(1, k[0], k[1]); got != want {
			t.Fatalf("edge %v: exists = %v, want the acknowledged %v", k, got, want)
		}
	}
	if n := node.Counter(graph.CounterRef{Key: "n"}); n < h.ackedIncrements || n > h.attemptedIncrements {
		t.Fatalf("counter = %d, want between %d (acknowledged) and %d (attempted)",
			n, h.ackedIncrements, h.attemptedIncrements)
	}
	waitForDeliveries(t, node)
	node.Check()
}

// The test opens disk images taken under load. Each keeps none, half or all of the unsynced data,
// as a power loss or a process crash would.
func TestAcknowledgedWritesSurviveCrashes(t *testing.T) {
	images := testscale.RaiseForLong(6, 200)
	fs := pebbletest.NewCrashFS()
	node := &storetest.Node{
		T: t, Dir: t.TempDir(), FS: fs, Config: store.Config{PageKey: graphtest.PageKey},
	}
	node.Open()
	j := newWriteHistory()
	rng := rand.New(rand.NewSource(9))
	for i := range images {
		stop := j.start(node, int64(i))
		time.Sleep(time.Duration(20+rng.Intn(60)) * time.Millisecond)
		before := j.clone()
		keep := []int{0, 50, 100}[i%3]
		image := fs.PowerLoss(uint64(i), keep)
		// Operations that started while the image was taken may or may not be in it.
		after := j.clone()
		for k, n := range after.started {
			if before.started[k] != n {
				before.inFlight[k] = true
			}
		}
		before.attemptedIncrements = after.attemptedIncrements
		stop()
		t.Run(fmt.Sprintf("image=%d/keep=%d%%", i, keep), func(t *testing.T) {
			c := &storetest.Node{T: t, Dir: t.TempDir(), StoreDir: node.Dir, FS: image, Config: node.Config}
			copyFile(t, filepath.Join(node.Dir, "raft.db"), filepath.Join(c.Dir, "raft.db"))
			c.Open()
			defer c.Close()
			before.verify(t, c)
		})
	}
	node.Close()
}

func copyFile(t *testing.T, from, to string) {
	t.Helper()
	b, err := os.ReadFile(from)
	graphtest.Must(t, err)
	graphtest.Must(t, os.WriteFile(to, b, 0o600))
}
