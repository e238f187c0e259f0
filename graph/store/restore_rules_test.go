package store_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/snapshot"
	"github.com/lianadb/liana/graph/store"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/graph/watch"
)

// Shards of which one knows a schema that another does not, or is from behind a restore, are
// no state to go back to.
func TestACutIsOfOneSchemaAndTimeline(t *testing.T) {
	all := []graph.ShardDescriptor{{Last: graphtest.HalfSlot - 1}, {First: graphtest.HalfSlot, Last: graph.NumSlots - 1, Shard: 1}}
	cut := func(other snapshot.Info) error {
		other.Owners = all
		return snapshot.CheckCut(map[uint32]snapshot.Info{0: {Owners: all, Schema: 2, Timeline: 7}, 1: other})
	}
	graphtest.Must(t, cut(snapshot.Info{Schema: 2, Timeline: 7}))
	if cut(snapshot.Info{Schema: 3, Timeline: 7}) == nil || cut(snapshot.Info{Schema: 2, Timeline: 8}) == nil {
		t.Error("they are taken to fit together")
	}
}

// Reading a backup may be broken off at any time, also while much is delivered.
func TestSettlingIsBrokenOff(t *testing.T) {
	w := storetest.NewNode(t, true, nil)
	var ms []graph.Mutation
	for n := uint64(1); n <= 2000; n++ {
		ms = append(ms, graph.Mutation{Op: graph.OpAdd, Type: w.EdgeType("like"), Src: n, Dst: 3 * n, Time: 5})
	}
	graphtest.Must(t, w.Store.Snapshots.PauseWrites(context.Background(), 1, replica.MaxPause))
	w.Store.MutateWithoutAdmission(t.Context(), ms) // The barrier keeps the inverse edges in the outboxes.
	saved := takeBackup(w, 1)
	for try := range 20 {
		a := loadArchive(t, saved)
		ctx, cancel := context.WithTimeout(context.Background(), time.Duration(try)*time.Millisecond/2)
		if err := a.DrainOutboxes(ctx); err != nil && !errors.Is(err, context.DeadlineExceeded) {
			t.Error(err)
		}
		cancel()
	}
}

// A gateway that was started anew knows the timeline that the cluster was founded with, and is
// given a token from behind a restore.
func TestAWatchGoesOnAtAGatewayThatDoesNotKnowOfARestore(t *testing.T) {
	w := storetest.NewNode(t, true, func(c *store.Config) { c.MaxStaleness = 10 * time.Millisecond })
	founding := w.Store.Meta().Timeline()
	stageRestore(w, 5, verifiedArchive(t, takeBackup(w, 1)), 1<<20)
	graphtest.Must(t, w.Store.Restorer.CommitRestore(context.Background(), 5))
	waitForRestore(w, 5)
	r := router.New(router.Config{Local: w.Store, Self: w.Raft.ID(), Replicas: func(uint32) []string { return []string{w.Raft.ID()} }})
	enough := errors.New("enough")
	token := ""
	first := func(x watch.Batch) error { token = x.Token; return enough }
	if err := r.Watch(context.Background(), watch.Query{}, first); !errors.Is(err, enough) {
		t.Fatal(err)
	}
	gateway := storetest.NewNode(t, true, func(c *store.Config) { c.Timeline, c.Replicas = founding, []uint32{} })
	r = router.New(router.Config{
		Local: gateway.Store, Self: gateway.Raft.ID(),
		Replicas: func(uint32) []string { return []string{w.Raft.ID()} },
		Service:  func(string) (router.Service, error) { return w.Store, nil },
	})
	if err := r.Watch(context.Background(), watch.Query{Token: token}, first); !errors.Is(err, enough) {
		t.Error(err)
	}
}
