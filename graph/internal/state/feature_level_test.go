package state_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/check"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv"
)

const nextLevel = graph.CurrentFeatureLevel + 1

// upgrade makes all current and future machines support nextLevel.
func (tc *testCluster) upgrade() {
	tc.maxLevel = nextLevel
	for _, m := range tc.machines {
		m.Config().MaxFeatureLevel = nextLevel
	}
}

// wantLevel checks the level of every shard, before and after a restart.
func (tc *testCluster) wantLevel(after string, want uint32) {
	tc.t.Helper()
	for _, id := range tc.ids() {
		running := tc.machines[id].Views().Peek().FeatureLevel
		tc.restart(id)
		restarted := tc.machines[id].Views().Peek().FeatureLevel
		if running != want || restarted != want {
			tc.t.Errorf("after %s, shard %d has level %d, and %d once restarted; want %d",
				after, id, running, restarted, want)
		}
	}
}

// restoreAtLevel restores an empty backup into shard 0.
func (tc *testCluster) restoreAtLevel(level uint32) {
	tc.t.Helper()
	cmd := codec.UploadCommand{
		UploadID: restoreID(5), Schema: restoredDefault(), Part: lastPart(nil), FeatureLevel: level,
	}
	tc.runRestore(cmd, restoreSteps...)
}

func TestFeatureLevelNeverFalls(t *testing.T) {
	s := newRestoreCluster(t, 1)
	s.upgrade()
	s.wantLevel("an upgrade of the binary", graph.FirstFeatureLevel)
	s.apply(s.machines[0], true, codec.EncodeRaiseLevel(nextLevel))
	s.wantLevel("the command", nextLevel)
	s.apply(s.machines[0], true, codec.EncodeRaiseLevel(graph.FirstFeatureLevel))
	s.wantLevel("a late command", nextLevel)
	s.restoreAtLevel(graph.FirstFeatureLevel)
	s.wantLevel("the restore of an older backup", nextLevel)
	s.apply(s.machines[0], true, codec.EncodeRecover(0))
	s.wantLevel("a recovery", nextLevel)
	s.split(0, 1, graphtest.HalfSlot)
	s.wantLevel("a split", nextLevel)

	follower := newTestCluster(t, 1)
	follower.upgrade()
	replaceStore(t, follower.store, s.store)
	graphtest.Must(t, follower.machines[0].Restore())
	graphtest.Must(t, follower.machines[0].RenewView())
	follower.wantLevel("a snapshot", nextLevel)
}

func TestFeatureLevelArrivesWithRows(t *testing.T) {
	s := newTestCluster(t, 2)
	s.upgrade()
	s.apply(s.machines[0], true, codec.EncodeRaiseLevel(nextLevel))
	user, note := graphtest.CrossShardPair()
	s.mutate(s.like(graph.OpAdd, user, note), true)
	s.drain()
	s.wantLevel("a delivery", nextLevel)

	s = newRestoreCluster(t, 1)
	s.upgrade()
	s.restoreAtLevel(nextLevel)
	s.wantLevel("the restore of a newer backup", nextLevel)
}

func TestUnsupportedFeatureLevelIsRefused(t *testing.T) {
	newer := newTestCluster(t, 1)
	newer.upgrade()
	newer.apply(newer.machines[0], true, codec.EncodeRaiseLevel(nextLevel))
	_, openErr := state.Open(state.Config{Store: newer.store}, pagecache.New(1<<20))
	_, applyErr := graphtest.ApplyCommands(newTestCluster(t, 1).machines[0], 1, codec.EncodeRaiseLevel(nextLevel))
	for name, err := range map[string]error{"open": openErr, "apply": applyErr} {
		if err == nil || errors.Is(err, kv.ErrCorruption) || !strings.Contains(err.Error(), "upgrade Liana") {
			t.Errorf("%s: got error %v, want a request to upgrade", name, err)
		}
	}
}

func TestUnknownStoredAttributeIsReported(t *testing.T) {
	s := newTestCluster(t, 1)
	m := s.machines[0]
	s.mutate(s.like(graph.OpAdd, 1, 2), true)
	edge := edgelist.Edge{Neighbor: 2, Time: 1, Props: []byte{0, 0x40}}
	graphtest.Must(t, m.ReplaceList(graphtest.EdgeDef(1).ForwardList(1), []edgelist.Edge{edge}))
	graphtest.Commit(t, m)

	const want = "unknown attribute flags 0x40"
	report, err := check.Offline(t.Context(), s.store, nil)
	if err != nil || !strings.Contains(strings.Join(report.Findings, "\n"), want) {
		t.Errorf("check: got %q and error %v, want %q", report.Findings, err, want)
	}
	_, err = graphtest.ApplyCommands(m, 9, graphtest.MutateCommand(s.like(graph.OpUpsert, 1, 2)))
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("upsert: got error %v, want %q", err, want)
	}
}
