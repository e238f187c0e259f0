package check

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/outbox"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv"
)

func checkOf(t *testing.T, g fakeHost) Report {
	t.Helper()
	r, err := g.checker().Check(context.Background(), nil)
	graphtest.Must(t, err)
	return r
}

// On a node that follows, the replicas of two shards stand at entries of different
// times. Neither what is on its way, nor what a replica that lags does not know of yet, is
// a fault; what is wrong while all has arrived is one.
func TestCheckOfReplicasAtDifferentEntries(t *testing.T) {
	rows := kv.NewMem(graph.Merger())
	sender, behind, receiver := graphtest.NewMachine(t, 0, 2), graphtest.NewMachine(t, 0, 2), graphtest.OpenInitialized(t, rows, 1, 2)
	for _, m := range []*state.Machine{sender, behind, receiver} {
		defer m.Close()
	}
	src, dst := graphtest.CrossShardPair()
	add := graphtest.MutateCommand(graph.Mutation{Op: graph.OpAdd, Type: 1, Src: src, Dst: dst, Time: 5})
	graphtest.MustApply(t, sender, 1, add)
	if r := checkOf(t, hostOf(sender, receiver)); r.Faults != 0 || r.Skipped != 1 {
		t.Errorf("an inverse on its way: %d faults, %d passed over: %q", r.Faults, r.Skipped, r.Findings)
	}
	d := codec.Delivery{From: 0, SchemaVersion: 1, Rows: graphtest.OutboxTo(t, sender, 1)}
	graphtest.MustApply(t, receiver, 2, d.Encode())
	if r := checkOf(t, hostOf(sender, receiver)); r.Faults != 0 || r.Skipped != 0 {
		t.Errorf("all arrived: %d faults, %d passed over: %q", r.Faults, r.Skipped, r.Findings)
	}
	if r := checkOf(t, hostOf(behind, receiver)); r.Faults != 0 || r.Skipped != 1 {
		t.Errorf("a sender that lags: %d faults, %d passed over: %q", r.Faults, r.Skipped, r.Findings)
	}
	// The receiver that forgets an inverse, and says that it has all.
	b := rows.NewBatch()
	graphtest.Must(t, b.Delete(codec.AppendHeadKey(nil, graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: dst}, Type: 1, Dir: graph.In})))
	graphtest.Must(t, b.Commit(kv.NoSync))
	graphtest.Must(t, b.Close())
	graphtest.Must(t, receiver.RenewView())
	if r := checkOf(t, hostOf(sender, receiver)); r.Faults == 0 {
		t.Error("a lost inverse was not found")
	}
}

// What differs in one word only: the lists have the same version, and no other row tells.
func TestDigestTellsEdgesApart(t *testing.T) {
	props, err := graph.EncodeProps(map[string]string{"k": "v"})
	graphtest.Must(t, err)
	seen := map[uint64]bool{}
	for _, mu := range []graph.Mutation{
		{Dst: 2, Time: 5}, {Dst: 2, Time: 6}, {Dst: 3, Time: 5}, {Dst: 2, Time: 5, Props: props},
	} {
		mu.Op, mu.Type, mu.Src = graph.OpAdd, 1, 1
		m := graphtest.NewMachine(t, 0, 1)
		graphtest.MustApply(t, m, 1, graphtest.MutateCommand(mu))
		v, err := m.Views().Acquire()
		graphtest.Must(t, err)
		d := &digester{v: v, hash: xxhash.New()}
		graphtest.Must(t, d.list(context.Background(), graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 1}, Type: 1, Dir: graph.Out}))
		seen[d.hash.Sum64()] = true
		v.Release()
		m.Close()
	}
	if len(seen) != 4 {
		t.Errorf("%d digests of four lists", len(seen))
	}
}

// fakeHost serves state machines that are not part of a Raft group.
type fakeHost []*Replica

func hostOf(machines ...*state.Machine) (h fakeHost) {
	for _, m := range machines {
		h = append(h, &Replica{Views: m.Views(), Outbox: outbox.New(m.Views(), nil), Acquire: m.Views().Acquire})
	}
	return h
}

func (h fakeHost) Replicas() []*Replica                        { return h }
func (h fakeHost) Replica(id uint32) (*Replica, error)         { return h[id], nil }
func (fakeHost) Execute(context.Context, uint32, []byte) error { return errors.ErrUnsupported }

func (h fakeHost) checker() *Checker {
	meta := graph.NewMetadata(0, graph.InitialOwners(2), nil, time.Now)
	meta.ObserveSchema(graph.DefaultSchema())
	return New(h, meta)
}

func TestCheckWithoutReplicasIsIncomplete(t *testing.T) {
	if r := checkOf(t, hostOf()); r.Skipped == 0 {
		t.Errorf("got %+v, want skipped items", r)
	}
}
