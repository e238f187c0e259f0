package override

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"reflect"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/shard/internal/diskmon"
	"github.com/lianadb/liana/kv/shard/internal/stablestore"
	"github.com/lianadb/liana/kv/shard/internal/transport"
)

func TestGuardPassesNotFoundErrorsUnwrapped(t *testing.T) {
	store, err := stablestore.Open(filepath.Join(t.TempDir(), "raft.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	run(t, func(f *fixture) {
		f.start()
		log, stable := guardedLog{Log: f.log, guard: f.r.guard}, guardedStable{store: store, guard: f.r.guard}
		for _, index := range []uint64{0, 2} {
			if err := log.GetLog(index, new(raft.Log)); err != raft.ErrLogNotFound {
				f.t.Errorf("GetLog(%d) = %v, want ErrLogNotFound", index, err)
			}
		}
		if _, err := stable.Get([]byte("absent")); fmt.Sprint(err) != "not found" {
			f.t.Errorf(`Get = %v, want "not found"`, err)
		}
		if _, err := stable.GetUint64([]byte("absent")); fmt.Sprint(err) != "not found" {
			f.t.Errorf(`GetUint64 = %v, want "not found"`, err)
		}
		f.must(f.a.state.Fault())
	})
}

func TestFailedReadFailsReplicaAndNeverReturns(t *testing.T) {
	run(t, func(f *fixture) {
		f.openLog() // Empty the entry cache.
		f.start()
		f.store.failing.Store(true)
		log := guardedLog{Log: f.log, guard: f.r.guard, gate: f.r.transport.gate}
		_, exited := blocks(func() { f.t.Errorf("GetLog returned %v", log.GetLog(1, new(raft.Log))) })
		if err := f.a.state.Fault(); !errors.Is(err, errDisk) {
			f.t.Errorf("fault = %v, want %v", err, errDisk)
		}
		f.r.ReleaseFailedCalls()
		<-exited
	})
}

func TestReplicaYieldsDuringAStalledVote(t *testing.T) {
	run(t, func(f *fixture) {
		f.disk = diskmon.New(time.Minute)
		f.start()
		release := make(chan struct{})
		f.stable.beforeSet = func(uint64) error { <-release; return nil }
		f.b.vote(2, 1)
		for range 100 {
			time.Sleep(f.disk.CheckInterval())
			f.disk.Now()
		}
		if last := f.r.Status().LastIndex; !f.r.Yields() || last != 0 {
			f.t.Errorf("during the stall, Yields = %t and the last index is %d; want true and 0", f.r.Yields(), last)
		}

		close(release)
		if granted := f.b.vote(3, 1); !granted || f.r.Yields() {
			f.t.Errorf("after the stall, granted = %t and Yields = %t; want true and false", granted, f.r.Yields())
		}
	})
}

func TestSnapshotListReflectsWrittenState(t *testing.T) {
	run(t, func(f *fixture) {
		store := &snapshotStore{state: f.a.state}
		if got, err := store.List(); err != nil || len(got) != 0 {
			f.t.Errorf("List before the first entry = %v, %v; want nothing", got, err)
		}
		f.setSnapshot(4, 2)
		want := []*raft.SnapshotMeta{
			{Version: 1, ID: stateSnapshotID, Index: 4, Term: 2, Configuration: testMembers(), ConfigurationIndex: 1},
		}
		if got, err := store.List(); err != nil || !reflect.DeepEqual(got, want) {
			f.t.Errorf("List = %v, %v; want %+v", got, err, want[0])
		}
	})
}

func TestSnapshotStoreReturnsReceivedHandle(t *testing.T) {
	var store snapshotStore
	sink, _ := store.Create(1, 4, 2, testMembers(), 1, nil)
	if _, err := io.WriteString(sink, "handle"); err != nil || sink.Close() != nil {
		t.Fatal(err)
	}
	meta, r, err := store.Open(sink.ID())
	if err != nil {
		t.Fatal(err)
	}
	if got, _ := io.ReadAll(r); string(got) != "handle" || meta.Index != 4 || meta.Size != 6 {
		t.Errorf("Open = %+v, %q; want the handle at index 4", meta, got)
	}
}

type countingView struct {
	kv.Snapshot
	scans atomic.Int64
}

func (v *countingView) NewIter(span kv.Span) (kv.Iterator, error) {
	v.scans.Add(1)
	return v.Snapshot.NewIter(span)
}

func TestSnapshotIsNotReadForUnreachableReplica(t *testing.T) {
	run(t, func(f *fixture) {
		f.setSnapshot(4, 2)
		f.start()
		out, err := f.a.state.OpenSnapshot()
		f.must(err)
		view := &countingView{Snapshot: out.View}
		out.View = view
		f.b.down.Store(true)
		time.AfterFunc(time.Second, func() {
			if n := view.scans.Load(); n != 0 {
				f.t.Errorf("got %d scans while the replica was down, want 0", n)
			}
			f.b.down.Store(false)
		})
		f.must(f.transport.InstallSnapshot(idB, idB, &raft.InstallSnapshotRequest{Term: 2},
			new(raft.InstallSnapshotResponse), outgoingReader{out}))
		if n := view.scans.Load(); n != 1 {
			f.t.Errorf("got %d scans, want 1", n)
		}
		f.must(out.Close())
	})
}

func TestTimeoutNowDoesNotWaitForDial(t *testing.T) {
	run(t, func(f *fixture) {
		f.start()
		f.b.blackhole.Store(true)
		start := time.Now()
		err := f.transport.TimeoutNow(idB, idB, new(raft.TimeoutNowRequest), new(raft.TimeoutNowResponse))
		if elapsed := time.Since(start); err == nil || elapsed != testTimeout {
			f.t.Errorf("TimeoutNow = %v after %v, want an error after %v", err, elapsed, testTimeout)
		}
	})
}

func TestHeartbeatDoesNotWaitForMainGoroutine(t *testing.T) {
	run(t, func(f *fixture) {
		f.start()
		go f.b.install(5, 2, time.Second) // This blocks the main goroutine in term 2.
		synctest.Wait()
		results := make(chan transport.HeartbeatResult, 2)
		f.r.HandleHeartbeat(transport.Heartbeat{Term: 3, Leader: idC}, time.Time{}, results)
		f.r.HandleHeartbeat(transport.Heartbeat{Term: 2, Leader: idB}, time.Time{}, results)
		for _, term := range []uint64{2, 3} {
			if got := <-results; got.Term != term || !got.Success {
				f.t.Errorf("result = %+v, want success in term %d", got, term)
			}
		}
		f.r.HandleHeartbeat(transport.Heartbeat{Term: 1, Leader: idB}, time.Time{}, results)
		if got := <-results; got.Term != 3 || got.Success || got.Err != nil {
			f.t.Errorf("result for an old term = %+v, want a rejection in term 3", got)
		}
	})
}
