package catalog

import (
	"context"
	"errors"
	"path/filepath"
	"testing"
	"time"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/shard"
	catalogv1 "github.com/lianadb/liana/proto/catalog/v1"
)

// group is a running replica of the catalog's Raft group.
type group struct {
	node    *shard.Node
	shard   *shard.Shard
	machine *Machine
}

func startGroup(t *testing.T, state, log kv.Store, stable string) group {
	t.Helper()
	node, err := shard.OpenNode(shard.NodeConfig{
		State: state, Log: log, StablePath: stable, NodeID: "a", Heartbeat: 10 * time.Millisecond,
	})
	if err != nil {
		t.Fatal(err)
	}
	g := group{node: node, machine: mustMachine(t, state)}
	if g.shard, err = node.StartShard(shard.Config{ID: CatalogShard, Machine: g.machine}); err != nil {
		t.Fatal(errors.Join(err, node.Close()))
	}
	return g
}

// propose proposes an edit, retrying until the replica is the leader.
func (g group) propose(t *testing.T, expected uint64, e Edit) Result {
	t.Helper()
	for {
		r, err := g.shard.Propose(context.Background(), mustCommand(t, expected, e))
		if err == nil {
			return r.(Result)
		}
		if !errors.Is(err, kv.ErrNotLeader) {
			t.Fatal(err)
		}
		time.Sleep(time.Millisecond)
	}
}

func TestTheCatalogRunsAsAGroup(t *testing.T) {
	state, log, stable := kvtest.NewMem(nil), kvtest.NewMem(nil), filepath.Join(t.TempDir(), "raft.db")
	g := startGroup(t, state, log, stable)
	if r := g.propose(t, 0, &catalogv1.SetReplication{Replicas: 2}); !errors.Is(r.Err, ErrUninitialized) {
		t.Errorf("%+v", r)
	}
	if r := g.propose(t, 0, &catalogv1.Initialize{Map: initialMapOf(sample()).Proto()}); r.Err != nil || !r.Changed ||
		r.Version != 1 {
		t.Errorf("%+v", r)
	}
	newer := g.machine.MapCache().NewerThan(1)
	if r := g.propose(t, 1, &catalogv1.StartMove{Shard: 0, From: "a", To: "d"}); r.Err != nil || r.Version != 2 {
		t.Errorf("%+v", r)
	}
	<-newer
	if r := g.propose(t, 1, &catalogv1.CancelMove{Shard: 0}); !errors.Is(r.Err, ErrStale) || r.Version != 2 {
		t.Errorf("%+v", r)
	}
	want := g.machine.MapCache().Map()
	if want.Shard(0).Moving == nil || !g.machine.IsLeader() {
		t.Errorf("%+v", want.Shard(0))
	}
	// After a power loss, unflushed state is replayed from the log.
	state2, log2 := state.AfterPowerLoss(), log.AfterPowerLoss()
	for _, err := range []error{g.node.Close(), state.Close(), log.Close()} {
		if err != nil {
			t.Fatal(err)
		}
	}
	g = startGroup(t, state2, log2, stable)
	if r := g.propose(t, AnyVersion, &catalogv1.StartMove{Shard: 0, From: "a", To: "d"}); r.Changed || r.Version != 2 {
		t.Errorf("%+v", r)
	}
	mustEqual(t, g.machine.MapCache().Map(), want)
	for _, err := range []error{g.node.Close(), state2.Close(), log2.Close()} {
		if err != nil {
			t.Fatal(err)
		}
	}
}
