package store

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/watch"
	"github.com/lianadb/liana/kv/backup"
)

// step makes a step of a restore in a shard, and returns why it was refused.
func (s *shards) restoreStep(id uint32, c codec.RestoreCommand) (refused string) {
	s.t.Helper()
	return s.apply(s.machines[id], true, c.Encode())[0].(codec.DeliverResult).Rejected
}

// A shard that has not heard of the backup's schema yet would count derived counters anew on
// top of restored ones, once it does.
func TestARestoreWaitsForTheSchemaOfTheBackup(t *testing.T) {
	s := newShards(t, 1)
	begin := codec.RestoreCommand{Op: codec.RestoreOpBegin, ID: 5, Schema: withFavorites(t).Encode()}
	if why := s.restoreStep(0, begin); !strings.Contains(why, "does not have the backup's schema yet") {
		t.Fatalf("refused: %q", why)
	}
	s.apply(s.machines[0], true, codec.EncodeInit(77, withFavorites(t), 1))
	if why := s.restoreStep(0, begin); why != "" {
		t.Fatal(why)
	}
}

// What comes late for a stream of before, while the rows move, does not keep the new one from
// flowing.
func TestStreamsBeginAnewBehindARestore(t *testing.T) {
	s := newShards(t, 2)
	m := s.machines[0]
	s.apply(m, true, RecoverCommand())
	var b backup.Builder
	list := graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: at(1, 0, half-1, 1)}, Type: 1, Dir: graph.Out}
	for page := range uint32(2) { // more than one step moves
		b.Add(codec.AppendPageKey(nil, list, edgelist.PageID{Num: page + 1}), make([]byte, switchBytes))
	}
	for _, c := range []codec.RestoreCommand{
		{Op: codec.RestoreOpBegin, ID: 5, Schema: graph.DefaultSchema().Encode()}, {Op: codec.RestoreOpStage, ID: 5, Last: true, Rows: b.Content},
		{Op: codec.RestoreOpClose, ID: 5}, {Op: codec.RestoreOpSwitch, ID: 5},
	} {
		if why := s.restoreStep(0, c); why != "" {
			t.Fatal(why)
		}
	}
	if m.restore.phase != graph.RestoreSwitching {
		t.Fatalf("%v: the test is wrong", m.restore.phase)
	}
	s.apply(m, true, codec.Skip{From: 1, To: 9}.Encode())
	for m.restore.phase == graph.RestoreSwitching {
		s.restoreStep(0, codec.RestoreCommand{Op: codec.RestoreOpSwitch, ID: 5})
	}
	s.restoreStep(0, codec.RestoreCommand{Op: codec.RestoreOpOpen, ID: 5})
	d := codec.Delivery{From: 1, Epoch: m.restore.epoch, UpTo: 3}
	if res := s.apply(m, true, d.Encode())[0].(codec.DeliverResult); res.Rejected != "" {
		t.Errorf("a delivery is refused: %s", res.Rejected)
	}
}

// Who brought the rows of a restore may have been killed: some time later a split ends it.
func TestARestoreThatWasLeftDoesNotHoldUpSplits(t *testing.T) {
	s := newShards(t, 1)
	m := s.machines[0]
	begun := time.Unix(1e9, 0)
	do := func(after time.Duration, cmd []byte) any {
		t.Helper()
		res, err := applyCommands(m, begun.Add(after).UnixMicro(), cmd)
		must(t, err)
		cutNow(t, m, 1)
		return res[0]
	}
	do(0, (&codec.RestoreCommand{Op: codec.RestoreOpBegin, ID: 5, Schema: graph.DefaultSchema().Encode()}).Encode())
	do(9*time.Minute, (&codec.RestoreCommand{Op: codec.RestoreOpStatus, ID: 5}).Encode())
	if back, err := decodeRestore(m.restore.encode()); err != nil || back.touched != begun.Add(9*time.Minute).UnixMicro() {
		t.Fatalf("stored: %+v, %v", back, err)
	}
	if res := do(18*time.Minute, codec.Split{Child: 1, At: half}.Encode()).(codec.SplitResult); res.Rejected == "" {
		t.Fatal("split while somebody works at a restore")
	}
	if res := do(20*time.Minute, codec.Split{Child: 1, At: half}.Encode()).(codec.SplitResult); res.Rejected != "" {
		t.Fatal(res.Rejected)
	}
	if res := do(20*time.Minute, (&codec.RestoreCommand{Op: codec.RestoreOpStage, ID: 5, Last: true}).Encode()).(codec.DeliverResult); res.Rejected == "" {
		t.Error("the restore goes on in a part of the shard")
	}
}

// Shards of which one knows a schema that another does not, or is from behind a restore, are
// no state to go back to.
func TestACutIsOfOneSchemaAndTimeline(t *testing.T) {
	all := []graph.ShardDescriptor{{Last: half - 1}, {First: half, Last: graph.NumSlots - 1, Shard: 1}}
	cut := func(other Frozen) error {
		other.Owners = all
		return CheckCut(map[uint32]Frozen{0: {Owners: all, Schema: 2, Timeline: 7}, 1: other})
	}
	must(t, cut(Frozen{Schema: 2, Timeline: 7}))
	if cut(Frozen{Schema: 3, Timeline: 7}) == nil || cut(Frozen{Schema: 2, Timeline: 8}) == nil {
		t.Error("they are taken to fit together")
	}
}

// Reading a backup may be broken off at any time, also while much is delivered.
func TestSettlingIsBrokenOff(t *testing.T) {
	w := newWorld(t, true, nil)
	var ms []graph.Mutation
	for n := uint64(1); n <= 2000; n++ {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: w.edgeType("like"), Src: n, Dst: 3 * n, Time: 5})
	}
	must(t, w.g.Rest(context.Background(), 1, maxRest))
	late := newWrite(w.g, w.g.Schema(), ms, graph.WaitForward) // past the admission, which rests, too
	late.propose(t.Context())
	late.collect(context.Background())
	saved := w.save(1)
	for try := range 20 {
		a := unsettled(t, saved)
		ctx, cancel := context.WithTimeout(context.Background(), time.Duration(try)*time.Millisecond/2)
		if err := a.Settle(ctx); err != nil && !errors.Is(err, context.DeadlineExceeded) {
			t.Error(err)
		}
		cancel()
	}
}

// A gateway that was started anew knows the timeline that the cluster was founded with, and is
// given a token from behind a restore.
func TestAWatchGoesOnAtAGatewayThatDoesNotKnowOfARestore(t *testing.T) {
	w := newWorld(t, true, func(c *Config) { c.StaleReads = 10 * time.Millisecond })
	founding := w.g.Timeline()
	w.stage(5, archive(t, w.save(1)), 1<<20)
	must(t, w.g.CommitRestore(context.Background(), 5))
	w.restored(5)
	r := router.New(router.Config{Local: w.g, Self: w.node.ID(), Replicas: func(uint32) []string { return []string{w.node.ID()} }})
	enough := errors.New("enough")
	token := ""
	first := func(x watch.Batch) error { token = x.Token; return enough }
	if err := r.Watch(context.Background(), watch.Query{}, first); !errors.Is(err, enough) {
		t.Fatal(err)
	}
	gateway := newWorld(t, true, func(c *Config) { c.Timeline, c.Replicas = founding, []uint32{} })
	r = router.New(router.Config{
		Local: gateway.g, Self: gateway.node.ID(),
		Replicas: func(uint32) []string { return []string{w.node.ID()} },
		Service:  func(string) (router.Service, error) { return w.g, nil },
	})
	if err := r.Watch(context.Background(), watch.Query{Token: token}, first); !errors.Is(err, enough) {
		t.Error(err)
	}
}
