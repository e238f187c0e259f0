package shard

import (
	"bytes"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/shard/internal/snapshot"
)

// writtenIndex returns the applied index in the state store.
func writtenIndex(t testing.TB, store kv.Reader) uint64 {
	t.Helper()
	p, err := readAppliedRow(store.Get, 1)
	if err != nil {
		t.Fatal(err)
	}
	return p.Index
}

func TestDeferredEntriesAreWrittenLater(t *testing.T) {
	store := kvtest.NewMem(nil)
	s, m := testFSM(t, store)
	m.deferWrite = func() bool { return true }
	s.policy.maxDeferred = 3
	want := func(value int64, written uint64) {
		t.Helper()
		got, at := m.get("a"), writtenIndex(t, store)
		if got != value || at != written || m.publishedIndex != s.applied.Index {
			t.Fatalf("got value %d at index %d, written index %d; want value %d, written index %d",
				got, m.publishedIndex, at, value, written)
		}
	}
	// A configuration entry is written immediately.
	s.ApplyBatch([]*raft.Log{configLog(1, 1, "x"), commandLog(2, 1, "a")})
	want(1, 2)
	for i := uint64(3); i <= 5; i++ {
		s.ApplyBatch([]*raft.Log{commandLog(i, 1, "a")})
		want(int64(i)-1, 2)
	}
	s.ApplyBatch([]*raft.Log{commandLog(6, 1, "a")}) // This entry exceeds maxDeferred, which forces a write.
	want(5, 6)

	s.ApplyBatch([]*raft.Log{commandLog(7, 1, "a")})
	want(6, 6)
	if err := s.flush(func() { want(6, 7) }); err != nil {
		t.Fatal(err)
	}

	s.ApplyBatch([]*raft.Log{commandLog(8, 1, "a")})
	killed := store.AfterKill()
	s, m = testFSM(t, killed)
	if s.applied.Index != 7 {
		t.Fatalf("applied index after a kill = %d, want 7", s.applied.Index)
	}
	s.ApplyBatch([]*raft.Log{commandLog(7, 1, "a"), commandLog(8, 1, "a")})
	store = killed
	want(7, 8)
}

// After a restore at the applied index, Raft assumes that the state is stored up to that index.
func TestRestoreFlushesDeferredEntries(t *testing.T) {
	store := kvtest.NewMem(nil)
	s, m := testFSM(t, store)
	m.deferWrite = func() bool { return true }
	s.ApplyBatch([]*raft.Log{commandLog(1, 1, "a")})
	if at := writtenIndex(t, store); at != 0 {
		t.Fatalf("unexpected written index %d", at)
	}
	if err := s.Restore(io.NopCloser(bytes.NewReader(snapshot.Handle{Applied: s.applied}.Encode()))); err != nil {
		t.Fatal(err)
	}
	if at := writtenIndex(t, store); at != 1 {
		t.Errorf("unexpected written index %d", at)
	}
}

func TestCloseFlushesDeferredEntries(t *testing.T) {
	r := newMemNode(t, nil).start(1)
	r.machines[1].deferWrite = func() bool { return true }
	for range 5 {
		r.add(1, "a")
	}
	if at, reached := writtenIndex(t, r.state), r.shards[1].Status().Applied; at >= reached {
		t.Fatalf("setup: written index %d is not below applied index %d", at, reached)
	}
	reached := r.shards[1].Status().Applied
	r.close()
	if at := writtenIndex(t, r.state); at != reached {
		t.Errorf("written index = %d, want %d", at, reached)
	}
	r.start(1)
	if n := r.add(1, "a"); n != 6 {
		t.Errorf("a = %d", n)
	}
}

func TestFlushTimesOutOnStalledStore(t *testing.T) {
	t.Parallel()
	r := newMemNode(t, func(c *NodeConfig) { c.Limits.StoreTimeout = 2 * time.Second })
	f := &faultyStore{prefix: []byte{1}}
	f.Store, r.state = r.state, f
	r.start(1)
	r.machines[1].deferWrite = func() bool { return true }
	r.add(1, "a")
	release := make(chan struct{})
	defer close(release)
	f.set(func(f *faultyStore) { f.setWait = release })
	err := r.shards[1].Flush(func() { t.Error("the callback ran after the timeout") })
	if !errors.Is(err, kv.ErrStopped) {
		t.Errorf("%v, want %v", err, kv.ErrStopped)
	}
}
