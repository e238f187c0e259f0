package shard

import (
	"fmt"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/pebblekv"
)

// newDiskNode starts a node that uses Pebble on disk, as in production.
func newDiskNode(b testing.TB, dir string, cfg func(*NodeConfig)) *testNode {
	b.Helper()
	var r *testNode
	var node atomic.Pointer[Node]
	state, err := pebblekv.Open(filepath.Join(dir, "state"), pebblekv.Options{OnFlush: func() {
		if n := node.Load(); n != nil {
			n.StateFlushed()
		}
	}})
	if err != nil {
		b.Fatal(err)
	}
	log, err := pebblekv.Open(filepath.Join(dir, "log"), pebblekv.Options{Profile: pebblekv.Log})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() {
		r.close()
		if err := state.Close(); err != nil {
			b.Error(err)
		}
		if err := log.Close(); err != nil {
			b.Error(err)
		}
	})
	r = newTestNode(b, state, log, func(c *NodeConfig) {
		c.Heartbeat = 50 * time.Millisecond
		if cfg != nil {
			cfg(c)
		}
	})
	r.stable = filepath.Join(dir, "raft.db")
	r.start(1)
	node.Store(r.node)
	return r
}

// BenchmarkPropose measures synchronous 64-byte proposals with Pebble on disk. The "raw" baseline
// commits synced keys directly to the log store, without Raft.
func BenchmarkPropose(b *testing.B) {
	for _, callers := range []int{1, 64, 1024} {
		b.Run(fmt.Sprintf("raw/callers=%d", callers), func(b *testing.B) { benchRaw(b, callers) })
		for _, groups := range []int{1, 4} {
			b.Run(fmt.Sprintf("groups=%d/callers=%d", groups, callers), func(b *testing.B) {
				benchPropose(b, newDiskNode(b, b.TempDir(), nil), groups, callers)
			})
		}
	}
}

// runCallers distributes b.N operations over concurrent callers.
func runCallers(b *testing.B, callers int, op func(caller int) error) {
	var left atomic.Int64
	left.Store(int64(b.N))
	b.ReportAllocs()
	b.ResetTimer()
	var wg sync.WaitGroup
	for i := range callers {
		wg.Go(func() {
			for left.Add(-1) >= 0 {
				if err := op(i); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
	b.StopTimer()
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "commands/s")
}

func benchRaw(b *testing.B, callers int) {
	r := newDiskNode(b, b.TempDir(), nil)
	runCallers(b, callers, func(i int) error {
		return setSync(r.log, fmt.Appendf(nil, "raw%d", i), make([]byte, 64))
	})
}

// BenchmarkGather is like BenchmarkPropose, but uses memory stores with a fixed sync time of 0.45
// ms. It compares batching strategies independently of the disk.
func BenchmarkGather(b *testing.B) {
	for _, callers := range []int{64, 1024} {
		for _, groups := range []int{1, 4} {
			for _, inflight := range []int{1, 2, 3} {
				b.Run(fmt.Sprintf("callers=%d/groups=%d/flying=%d", callers, groups, inflight), func(b *testing.B) {
					r := newTestNode(b, kvtest.NewMem(nil), slowSync{kvtest.NewMem(nil)},
						func(c *NodeConfig) { c.Limits.MaxInflight = inflight })
					benchPropose(b, r.start(1), groups, callers)
				})
			}
		}
	}
}

type slowSync struct{ kv.Store }

func (s slowSync) NewBatch() kv.Batch { return slowBatch{s.Store.NewBatch()} }

type slowBatch struct{ kv.Batch }

func (b slowBatch) Commit(d kv.Durability) error {
	if d == kv.Sync { // time.Sleep would round up to a millisecond.
		if _, err := unix.Select(0, nil, nil, nil, &unix.Timeval{Usec: 450}); err != nil && err != unix.EINTR {
			return err
		}
	}
	return b.Batch.Commit(kv.NoSync)
}

func benchPropose(b *testing.B, r *testNode, groups, callers int) {
	for id := uint32(2); id <= uint32(groups); id++ {
		r.startShard(id)
		if err := r.shards[id].WaitForLeadership(ctx(b)); err != nil {
			b.Fatal(err)
		}
	}
	c := ctx(b)
	runCallers(b, callers, func(i int) error {
		_, err := r.shards[uint32(i%groups)+1].Propose(c, fmt.Appendf(nil, "%064d", i))
		return err
	})
	var entries, commands uint64
	for _, s := range r.shards {
		st := s.Status()
		entries, commands = entries+st.Entries, commands+st.Commands
	}
	b.ReportMetric(float64(commands)/float64(entries), "commands/entry")
}
