package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/archive"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/backup"
)

// savedShard is a shard of a backup that lies in memory.
type savedShard struct {
	archive.Shard
	blocks [][]byte
}

// freeze keeps a state of all shards as a cluster does: while writes and deliveries rest. fit
// says whether the shards fit together.
func (w *world) freeze(name uint64, fit func(map[uint32]Frozen) error) (states map[uint32]Frozen) {
	w.t.Helper()
	ctx := context.Background()
	for try := 0; ; try++ {
		states = map[uint32]Frozen{}
		began := time.Now()
		graphtest.Must(w.t, w.g.Rest(ctx, name, maxRest))
		for _, c := range w.g.Owners() {
			f, err := w.g.Freeze(ctx, FrozenName{name, c.Shard})
			graphtest.Must(w.t, err)
			states[c.Shard] = f
		}
		late := time.Since(began) >= maxRest
		graphtest.Must(w.t, w.g.Rest(ctx, name, 0))
		err := fit(states)
		if err == nil && !late {
			return states
		}
		if try == 20 {
			w.t.Fatal(err, late)
		}
	}
}

// export reads the whole export of a state that was kept.
func (w *world) export(name uint64, q ExportQuery) (all Exported) {
	w.t.Helper()
	ctx := context.Background()
	// Shards that were just split may not have heard of each other yet; edges do not need that.
	w.freeze(name, func(map[uint32]Frozen) error { return nil })
	for _, c := range w.g.Owners() {
		for part := (Exported{}); !part.Done; {
			var err error
			part, err = w.g.ReadExport(ctx, FrozenName{name, c.Shard}, q, part.Next)
			graphtest.Must(w.t, err)
			all.Edges, all.Counters = append(all.Edges, part.Edges...), append(all.Counters, part.Counters...)
		}
	}
	graphtest.Must(w.t, w.g.KeepFrozen(ctx, name, false))
	return all
}

// save takes a backup of all shards.
func (w *world) save(name uint64) []savedShard {
	w.t.Helper()
	ctx := context.Background()
	states := w.freeze(name, CheckCut)
	var out []savedShard
	for _, c := range w.g.Owners() {
		s := savedShard{Shard: archive.Shard{ID: c.Shard, First: c.First, Last: c.Last, Time: states[c.Shard].Time}}
		for after := []byte(nil); ; {
			b, err := w.g.ReadFrozen(ctx, FrozenName{name, c.Shard}, after, backup.Digest{})
			graphtest.Must(w.t, err)
			if b.Rows == 0 {
				break
			}
			s.blocks, after = append(s.blocks, b.Content), b.Last
		}
		out = append(out, s)
	}
	graphtest.Must(w.t, w.g.KeepFrozen(ctx, name, false))
	return out
}

// unsettled loads a backup.
func unsettled(t testing.TB, shards []savedShard) *testArchive {
	t.Helper()
	db := kv.NewMem(graph.Merger())
	a := &testArchive{archive.New(db), db}
	for _, s := range shards {
		graphtest.Must(t, a.Load(s.Shard, func(add func(key, value []byte) error) error {
			for _, b := range s.blocks {
				if err := backup.EachRow(b, add); err != nil {
					return err
				}
			}
			return nil
		}))
	}
	return a
}

// archive loads a backup and proves it.
func verifiedArchive(t testing.TB, shards []savedShard) *testArchive {
	t.Helper()
	a := unsettled(t, shards)
	graphtest.Must(t, a.DrainOutboxes(context.Background()))
	r, err := a.Check(context.Background(), nil)
	graphtest.Must(t, err)
	if r.Faults+r.Skipped > 0 {
		t.Fatalf("backup: %d faults, %d skipped: %q", r.Faults, r.Skipped, r.Findings)
	}
	return a
}

// saying is what the data in a store says: lists by their edges, and all else that backups
// keep.
func saying(t testing.TB, store kv.Reader) string {
	t.Helper()
	var out bytes.Buffer
	it, err := store.NewIter(codec.DataSpan(&graph.ShardDescriptor{Last: graph.NumSlots - 1}))
	graphtest.Must(t, err)
	defer it.Close()
	for ok := it.First(); ok; ok = it.Next() {
		l, page, is := codec.ParseListKey(it.Key())
		switch {
		case is && len(page) == 0:
			value, err := it.Value()
			graphtest.Must(t, err)
			head, err := edgelist.DecodePage(value)
			graphtest.Must(t, err)
			list, err := edgelist.Open(&codec.UncachedSource{Key: l, Rows: store, Head: head})
			graphtest.Must(t, err)
			if list.Count() == 0 {
				continue
			}
			fmt.Fprintf(&out, "%v:", l)
			for i := list.Iter(edgelist.Query{Order: edgelist.ByTime}); i.Next(); {
				fmt.Fprintf(&out, " %+v", i.Edge())
			}
			out.WriteByte('\n')
		case !is && codec.InBackup(it.Key()):
			value, err := it.Value()
			graphtest.Must(t, err)
			fmt.Fprintf(&out, "%x = %x\n", it.Key(), value)
		}
	}
	graphtest.Must(t, it.Error())
	return out.String()
}

// (RULES 17, B6; CASES 25) Backups taken under load hold what was acknowledged before, with
// both ends of each edge and exact counts, although each shard stands at another moment. Five in a
// short run, a hundred in a long one.
func TestBackupsUnderLoadAreWhole(t *testing.T) {
	rounds := uint64(5)
	if os.Getenv("LIANA_LONG") != "" {
		rounds = 100
	}
	w := newWorld(t, true, nil)
	like, published := w.edgeType("like"), w.edgeType("published")
	var acked [4]atomic.Uint64
	stop := make(chan struct{})
	var load sync.WaitGroup
	defer func() { close(stop); load.Wait() }()
	// The load rests while a backup that was taken is looked at: else there would be more in each.
	var rest sync.RWMutex
	for i := range acked {
		load.Go(func() {
			r := rand.New(rand.NewSource(int64(i)))
			src := uint64(i + 1)
			for n := uint64(1); ; n++ {
				select {
				case <-stop:
					return
				default:
				}
				ms := []graph.Mutation{
					{Op: graph.OpAdd, Type: like, Src: src, Dst: n},
					{Op: graph.OpAdd, Type: published, Src: 1 + r.Uint64()%9, Dst: 1 + r.Uint64()%50},
					{Op: graph.OpDelete, Type: published, Src: 1 + r.Uint64()%9, Dst: 1 + r.Uint64()%50},
				}
				rest.RLock()
				_, _, err := w.g.Mutate(context.Background(), ms, graph.Wait(r.Intn(2)))
				rest.RUnlock()
				if err != nil {
					t.Errorf("writing: %v", err)
					return
				}
				acked[i].Store(n)
			}
		})
	}
	for name := range rounds {
		time.Sleep(30 * time.Millisecond)
		var before [4]uint64
		for i := range acked {
			before[i] = acked[i].Load()
		}
		saved := w.save(name)
		func() {
			rest.Lock()
			defer rest.Unlock()
			a := verifiedArchive(t, saved)
			for i, n := range before {
				list, err := edgelist.Open(&codec.UncachedSource{Key: graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: uint64(i + 1)}, Type: like, Dir: graph.Out}, Rows: a.store})
				graphtest.Must(t, err)
				if list.Count() < n {
					t.Fatalf("backup %d: %d edges of writer %d, of which %d were acknowledged before", name, list.Count(), i, n)
				}
			}
			if name == rounds-1 {
				t.Logf("%d backups, the last one after %d likes of one of four writers", rounds, before[0])
			}
		}()
	}
}

// A backup of a store at rest says what the store says.
func TestABackupSaysWhatTheStoreSays(t *testing.T) {
	w := newWorld(t, false, nil)
	like, follow := w.edgeType("like"), w.edgeType("follow")
	var ms []graph.Mutation
	for n := uint64(1); n <= 3000; n++ { // one list becomes a tree
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: like, Src: n, Dst: 7, Time: int64(n)}, graph.Mutation{Op: graph.OpAdd, Type: follow, Src: 1 + n%50, Dst: n, Time: 5})
	}
	ms[1].Props = mustProps(t)
	w.mutate(ms...)
	_, _, err := w.g.IncrBy(context.Background(), []graph.Increment{
		{Counter: graph.CounterRef{Key: "a key"}, Delta: 5, ExpireAt: time.Now().Add(time.Hour).UnixMicro()},
		{Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: 1}, Delta: 3},
	}, "a request")
	graphtest.Must(t, err)
	a := verifiedArchive(t, w.save(1))
	if got, want := saying(t, a.store), saying(t, w.state); got != want {
		t.Fatalf("the backup says\n%.2000s\nand the store\n%.2000s", got, want)
	}
	if _, err := w.g.ReadFrozen(context.Background(), FrozenName{1, 0}, nil, backup.Digest{}); !errors.Is(err, graph.ErrSnapshotExpired) {
		t.Fatalf("a state that was let go: %v", err)
	}
}

func mustProps(t testing.TB) []byte { return mustPropsOf(t, map[string]string{"device": "phone"}) }

func mustPropsOf(t testing.TB, props map[string]string) []byte {
	t.Helper()
	b, err := graph.EncodeProps(props)
	graphtest.Must(t, err)
	return b
}

// testArchive is an archive with its underlying store.
type testArchive struct {
	*archive.Archive
	store kv.Store
}
