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
	"github.com/lianadb/liana/kv/kvtest"
)

func mustCheck(t *testing.T, host fakeHost) Report {
	t.Helper()
	r, err := host.checker().Check(context.Background(), nil)
	graphtest.Must(t, err)
	return r
}

// Follower replicas of different shards apply their logs independently. A mismatch is not a fault
// while a delivery is in flight or the sender's replica lags.
func TestCheckToleratesLaggingReplicas(t *testing.T) {
	rows := kvtest.NewMem(graph.Merger())
	sender, lagging, receiver := graphtest.NewMachine(t, 0, 2), graphtest.NewMachine(t,
		0, 2), graphtest.OpenInitialized(t, rows, 1, 2)
	for _, m := range []*state.Machine{sender, lagging, receiver} {
		defer m.Close()
	}
	src, dst := graphtest.CrossShardPair()
	add := graphtest.MutateCommand(graph.Mutation{Op: graph.OpAdd, Type: 1, Src: src, Dst: dst, Time: 5})
	graphtest.MustApply(t, sender, 1, add)
	if r := mustCheck(t, hostOf(sender, receiver)); r.Faults != 0 || r.Skipped != 1 {
		t.Errorf("delivery in flight: got %d faults and %d skipped, want 0 and 1: %q", r.Faults, r.Skipped, r.Findings)
	}
	d := codec.Delivery{From: 0, SchemaVersion: 1, Rows: graphtest.OutboxTo(t, sender, 1)}
	graphtest.MustApply(t, receiver, 2, d.Encode())
	if r := mustCheck(t, hostOf(sender, receiver)); r.Faults != 0 || r.Skipped != 0 {
		t.Errorf("after delivery: got %d faults and %d skipped, want none: %q", r.Faults, r.Skipped, r.Findings)
	}
	if r := mustCheck(t, hostOf(lagging, receiver)); r.Faults != 0 || r.Skipped != 1 {
		t.Errorf("lagging sender: got %d faults and %d skipped, want 0 and 1: %q", r.Faults, r.Skipped, r.Findings)
	}
	// Delete the inverse edge without moving the receiver's cursor back.
	b := rows.NewBatch()
	graphtest.Must(t, b.Delete(codec.AppendHeadKey(nil,
		graph.ListKey{Vertex: graph.Vertex{Type: 2, ID: dst}, Type: 1, Dir: graph.In})))
	graphtest.Must(t, b.Commit(kv.NoSync))
	graphtest.Must(t, b.Close())
	graphtest.Must(t, receiver.RenewView())
	if r := mustCheck(t, hostOf(sender, receiver)); r.Faults == 0 {
		t.Error("the missing inverse edge was not reported")
	}
}

// Lists with the same version and length must have different checksums if any field of an edge differs.
func TestChecksumCoversAllEdgeFields(t *testing.T) {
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
		d := &hasher{v: v, hash: xxhash.New()}
		graphtest.Must(t, d.addList(context.Background(),
			graph.ListKey{Vertex: graph.Vertex{Type: 1, ID: 1}, Type: 1, Dir: graph.Out}))
		seen[d.hash.Sum64()] = true
		v.Release()
		m.Close()
	}
	if len(seen) != 4 {
		t.Errorf("got %d distinct checksums, want 4", len(seen))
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

func (h fakeHost) Replicas() []*Replica                { return h }
func (h fakeHost) Replica(id uint32) (*Replica, error) { return h[id], nil }

func (fakeHost) Execute(context.Context, uint32, []byte) (graph.Position, error) {
	return 0, errors.ErrUnsupported
}

func (h fakeHost) checker() *Checker {
	meta := graph.NewMetadata(graph.InitialOwners(2), nil, time.Now)
	meta.ObserveSchema(graph.DefaultSchema())
	return New(h, meta)
}

func TestCheckWithoutReplicasIsIncomplete(t *testing.T) {
	if r := mustCheck(t, hostOf()); r.Skipped == 0 {
		t.Errorf("got %+v, want skipped items", r)
	}
}
