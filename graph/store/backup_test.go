package store_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/graph/restore"
	"github.com/lianadb/liana/graph/snapshot"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// savedShard is one shard of an in-memory backup.
type savedShard struct {
	restore.Shard
	blocks [][]byte
}

// pinSnapshots takes a backup snapshot of every shard behind a write barrier. It retries until
// validate accepts the snapshots.
func pinSnapshots(
	node *storetest.Node, name uint64, validate func(map[uint32]snapshot.Info) error,
) (states map[uint32]snapshot.Info) {
	node.T.Helper()
	ctx := context.Background()
	for try := 0; ; try++ {
		states = map[uint32]snapshot.Info{}
		start := time.Now()
		graphtest.Must(node.T, node.Store.Snapshots.PauseWrites(ctx, name, replica.MaxPause))
		for _, c := range node.Store.Meta().Owners() {
			f, err := node.Store.Snapshots.PinSnapshot(ctx, snapshot.ID{Backup: name, Shard: c.Shard})
			if errors.Is(err, snapshot.ErrWritesNotPaused) && time.Since(start) >= replica.MaxPause {
				break // On a busy machine, the pause can expire first. The next attempt starts a new one.
			}
			graphtest.Must(node.T, err)
			states[c.Shard] = f
		}
		expired := time.Since(start) >= replica.MaxPause
		graphtest.Must(node.T, node.Store.Snapshots.PauseWrites(ctx, name, 0))
		err := validate(states)
		if err == nil && !expired {
			return states
		}
		if try == 20 {
			node.T.Fatal(err, expired)
		}
	}
}

// exportAll takes a backup snapshot and exports all of it.
func exportAll(node *storetest.Node, name uint64, q snapshot.ExportQuery) (all snapshot.ExportPage) {
	node.T.Helper()
	ctx := context.Background()
	// Shards may disagree about slot ownership right after a split, which does not affect an
	// export.
	pinSnapshots(node, name, func(map[uint32]snapshot.Info) error { return nil })
	for _, c := range node.Store.Meta().Owners() {
		for part := (snapshot.ExportPage{}); !part.Done; {
			var err error
			part, err = node.Store.Snapshots.ReadExport(ctx, snapshot.ID{Backup: name, Shard: c.Shard}, q, part.Next)
			graphtest.Must(node.T, err)
			all.Edges, all.Counters = append(all.Edges, part.Edges...), append(all.Counters, part.Counters...)
		}
	}
	graphtest.Must(node.T, node.Store.Snapshots.KeepSnapshots(ctx, name, false))
	return all
}

// takeBackup takes a backup of all shards.
func takeBackup(node *storetest.Node, name uint64) []savedShard {
	node.T.Helper()
	ctx := context.Background()
	states := pinSnapshots(node, name, snapshot.CheckCut)
	var out []savedShard
	for _, c := range node.Store.Meta().Owners() {
		s := savedShard{Shard: restore.Shard{ID: c.Shard, First: c.First, Last: c.Last, Time: states[c.Shard].Time}}
		for after := []byte(nil); ; {
			b, err := node.Store.Snapshots.ReadSnapshot(ctx, snapshot.ID{Backup: name, Shard: c.Shard},
				after, backup.Digest{})
			graphtest.Must(node.T, err)
			if b.Rows == 0 {
				break
			}
			s.blocks, after = append(s.blocks, b.Content), b.Last
		}
		out = append(out, s)
	}
	graphtest.Must(node.T, node.Store.Snapshots.KeepSnapshots(ctx, name, false))
	return out
}

// loadArchive loads a backup without draining its outboxes.
func loadArchive(t testing.TB, shards []savedShard) *testArchive {
	t.Helper()
	db := kvtest.NewMem(graph.Merger())
	a := &testArchive{restore.New(db), db}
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

// verifiedArchive loads a backup, drains its outboxes and checks it.
func verifiedArchive(t testing.TB, shards []savedShard) *testArchive {
	t.Helper()
	a := loadArchive(t, shards)
	graphtest.Must(t, a.DeliverOutboxes(context.Background()))
	r, err := a.Check(context.Background(), nil)
	graphtest.Must(t, err)
	if r.Faults+r.Skipped > 0 {
		t.Fatalf("backup: %d faults, %d skipped: %q", r.Faults, r.Skipped, r.Findings)
	}
	return a
}

// dumpContent formats the data that a backup preserves, independent of page layout.
func dumpContent(t testing.TB, store kv.Reader) string {
	t.Helper()
	var out bytes.Buffer
	it, err := store.NewIter(codec.DataSpan(&graph.ShardDescriptor{Last: graph.NumSlots - 1}))
	graphtest.Must(t, err)
	defer it.Close()
	for ok := it.First(); ok; ok = it.Next() {
		l, page, isList := codec.ParseListKey(it.Key())
		switch {
		case isList && len(page) == 0:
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
		case !isList && codec.InBackup(it.Key()):
			value, err := it.Value()
			graphtest.Must(t, err)
			fmt.Fprintf(&out, "%x = %x\n", it.Key(), value)
		}
	}
	graphtest.Must(t, it.Error())
	return out.String()
}

// A backup taken under load contains every earlier acknowledged write, with its inverse edge and
// exact counters, although the shards are captured at different times.
func TestBackupsUnderLoadAreConsistent(t *testing.T) {
	rounds := testscale.RaiseForLong[uint64](5, 100)
	node := storetest.NewNode(t, true, nil)
	like, published := node.EdgeType("like"), node.EdgeType("published")
	var acked [4]atomic.Uint64
	stop := make(chan struct{})
	var load sync.WaitGroup
	defer func() { close(stop); load.Wait() }()
	// Writers pause during verification to keep the backups small.
	var pause sync.RWMutex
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
				pause.RLock()
				_, _, err := node.Store.Mutate(context.Background(), ms, graph.Wait(r.Intn(2)))
				pause.RUnlock()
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
		saved := takeBackup(node, name)
		func() {
			pause.Lock()
			defer pause.Unlock()
			a := verifiedArchive(t, saved)
			for i, n := range before {
				list, err := edgelist.Open(&codec.UncachedSource{
					Key:  graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: uint64(i + 1)}, Type: like, Dir: graph.Out},
					Rows: a.store,
				})
				graphtest.Must(t, err)
				if list.Count() < n {
					t.Fatalf("backup %d: got %d edges of writer %d, want at least the %d acknowledged ones",
						name, list.Count(), i, n)
				}
			}
			if name == rounds-1 {
				t.Logf("took %d backups; the first writer had added %d likes before the last one", rounds, before[0])
			}
		}()
	}
}

func TestBackupMatchesIdleStore(t *testing.T) {
	testscale.SkipRace(t, "the test needs a list that is long enough to be a tree")
	t.Parallel()
	node := storetest.NewNode(t, false, nil)
	like, follow := node.EdgeType("like"), node.EdgeType("follow")
	var ms []graph.Mutation
	for n := uint64(1); n <= 3000; n++ { // Note 7 gets enough likes for its list to become a tree.
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: like, Src: n, Dst: 7, Time: int64(n)},
			graph.Mutation{Op: graph.OpAdd, Type: follow, Src: 1 + n%50, Dst: n, Time: 5})
	}
	ms[1].Props = mustProps(t)
	node.Mutate(ms...)
	_, _, err := storetest.IncrBy(context.Background(), node.Store, []graph.CounterEdit{
		{
			Counter: graph.CounterRef{Key: "a key"}, Kind: counter.Add, Value: 5,
			ExpireAt: time.Now().Add(time.Hour).UnixMicro(),
		},
		{Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: 1}, Kind: counter.Add, Value: 3},
	}, "a request")
	graphtest.Must(t, err)
	a := verifiedArchive(t, takeBackup(node, 1))
	if got, want := dumpContent(t, a.store), dumpContent(t, node.WrittenState()); got != want {
		t.Fatalf("backup content:\n%.2000s\nwant:\n%.2000s", got, want)
	}
	if _, err := node.Store.Snapshots.ReadSnapshot(context.Background(), snapshot.ID{Backup: 1, Shard: 0},
		nil, backup.Digest{}); !errors.Is(err, graph.ErrSnapshotExpired) {
		t.Fatalf("read of a released snapshot: got %v, want ErrSnapshotExpired", err)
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
	*restore.Archive
	store kv.Store
}

func TestCheckCutRequiresSameSchema(t *testing.T) {
	all := []graph.ShardDescriptor{
		{Last: graphtest.HalfSlot - 1}, {First: graphtest.HalfSlot, Last: graph.NumSlots - 1, Shard: 1},
	}
	cut := func(other snapshot.Info) error {
		other.Owners = all
		return snapshot.CheckCut(map[uint32]snapshot.Info{0: {Owners: all, Schema: 2}, 1: other})
	}
	graphtest.Must(t, cut(snapshot.Info{Schema: 2}))
	if cut(snapshot.Info{Schema: 3}) == nil {
		t.Error("CheckCut accepted snapshots with different schemas")
	}
}

// Delivering the outboxes of a backup can be canceled at any point.
func TestDeliverOutboxesCanBeCanceled(t *testing.T) {
	node := storetest.NewNode(t, true, nil)
	var ms []graph.Mutation
	for n := uint64(1); n <= 2000; n++ {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: node.EdgeType("like"), Src: n, Dst: 3 * n, Time: 5})
	}
	graphtest.Must(t, node.Store.Snapshots.PauseWrites(context.Background(), 1, replica.MaxPause))
	node.Store.MutateWithoutAdmission(t.Context(), ms) // The write barrier blocks the delivery of the inverse edges.
	saved := takeBackup(node, 1)
	for try := range 20 {
		a := loadArchive(t, saved)
		ctx, cancel := context.WithTimeout(context.Background(), time.Duration(try)*time.Millisecond/2)
		if err := a.DeliverOutboxes(ctx); err != nil && !errors.Is(err, context.DeadlineExceeded) {
			t.Error(err)
		}
		cancel()
	}
}
