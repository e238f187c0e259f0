package shard

import (
	"bytes"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
)

// cutAt is where the state store says that the state stands.
func cutAt(t testing.TB, store kv.Reader) uint64 {
	t.Helper()
	p, err := readPosition(store.Get, 1)
	if err != nil {
		t.Fatal(err)
	}
	return p.index
}

// What a machine shows is answered without a cut. A cut comes where it has to, and has all of it.
func TestWhatIsShownIsCutLater(t *testing.T) {
	store := kv.NewMem(nil)
	s, m := testFSM(t, store)
	m.shows = func() bool { return true }
	s.policy.shown = 3
	want := func(value int64, cut uint64) {
		t.Helper()
		if got, at := m.get("a"), cutAt(t, store); got != value || at != cut || m.at != s.applied.index {
			t.Fatalf("readers see %d as of entry %d, and entry %d is cut: want %d and %d", got, m.at, at, value, cut)
		}
	}
	s.ApplyBatch([]*raft.Log{configLog(1, 1, "x"), commandLog(2, 1, "a")}) // members are cut
	want(1, 2)
	for i := uint64(3); i <= 5; i++ {
		s.ApplyBatch([]*raft.Log{commandLog(i, 1, "a")})
		want(int64(i)-1, 2)
	}
	s.ApplyBatch([]*raft.Log{commandLog(6, 1, "a")}) // as many as may be shown were
	want(5, 6)

	s.ApplyBatch([]*raft.Log{commandLog(7, 1, "a")})
	want(6, 6)
	if err := s.settle(func() { want(6, 7) }); err != nil {
		t.Fatal(err)
	}

	s.ApplyBatch([]*raft.Log{commandLog(8, 1, "a")})
	killed := store.AfterKill()
	s, m = testFSM(t, killed)
	if s.applied.index != 7 {
		t.Fatalf("after a kill the state stands at entry %d", s.applied.index)
	}
	s.ApplyBatch([]*raft.Log{commandLog(7, 1, "a"), commandLog(8, 1, "a")})
	store = killed
	want(7, 8)
}

// Raft takes a snapshot of the entry that was applied last for done, and the log may go: so all
// has to be in the store.
func TestASnapshotOfWhatIsOnlyShownIsCut(t *testing.T) {
	store := kv.NewMem(nil)
	s, m := testFSM(t, store)
	m.shows = func() bool { return true }
	s.ApplyBatch([]*raft.Log{commandLog(1, 1, "a")})
	if at := cutAt(t, store); at != 0 {
		t.Fatalf("entry %d is cut", at)
	}
	if err := s.Restore(io.NopCloser(bytes.NewReader(ticket{position: s.applied}.encode()))); err != nil {
		t.Fatal(err)
	}
	if at := cutAt(t, store); at != 1 {
		t.Errorf("entry %d is cut", at)
	}
}

// A shard that is closed leaves nothing for the next start to apply.
func TestAClosedShardIsCut(t *testing.T) {
	r := memRig(t, nil).start(1)
	r.machines[1].shows = func() bool { return true }
	for range 5 {
		r.add(1, "a")
	}
	if at, reached := cutAt(t, r.state), r.shards[1].Status().Applied; at >= reached {
		t.Fatalf("entry %d is cut, %d applied", at, reached)
	}
	reached := r.shards[1].Status().Applied
	r.close()
	if at := cutAt(t, r.state); at != reached {
		t.Errorf("entry %d is cut, %d were applied", at, reached)
	}
	r.start(1)
	if n := r.add(1, "a"); n != 6 {
		t.Errorf("a = %d", n)
	}
}

// Who reads the store all the time does not hang with it.
func TestSettlingEndsWhereTheStoreHangs(t *testing.T) {
	r := memRig(t, func(c *NodeConfig) { c.Limits.StoreTimeout = 2 * time.Second })
	f := &faulty{prefix: []byte{1}}
	f.Store, r.state = r.state, f
	r.start(1)
	r.machines[1].shows = func() bool { return true }
	r.add(1, "a")
	release := make(chan struct{})
	defer close(release)
	f.set(func(f *faulty) { f.setWait = release })
	if err := r.shards[1].Flush(func() { t.Error("it was settled") }); !errors.Is(err, kv.ErrStopped) {
		t.Errorf("%v, want %v", err, kv.ErrStopped)
	}
}
