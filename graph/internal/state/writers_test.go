package state_test

import (
	"errors"
	"fmt"
	"maps"
	"math/rand"
	"slices"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// toggleAttempt is one attempt of a toggle. Its copies share the first result.
type toggleAttempt struct {
	graph.Mutation
	first *codec.MutationEffect
}

// Each command mixes attempts of many calls and goes to all shards, so a batch is regrouped after a
// split. A toggle that is applied twice or not at all differs from the model.
func TestWriterTogglesAcrossSplitsAndRestarts(t *testing.T) {
	for seed := range testscale.LowerForShort[int64](8, 1) {
		rng, s := rand.New(rand.NewSource(seed)), newTestCluster(t, 1)
		var attempts []toggleAttempt
		var sequences [4]uint64
		exists, applied := map[uint64]bool{}, map[uint32]map[byte]uint64{0: {}} // by source; by shard and writer
		for step := range 150 {
			w := rng.Intn(len(sequences))
			sequences[w]++
			for i := range 1 + rng.Intn(4) {
				id := graph.WriteID{Writer: [16]byte{byte(w + 1)}, Sequence: sequences[w], Ordinal: uint32(i)}
				if w == 0 {
					id = graph.WriteID{Request: fmt.Sprint(step), Ordinal: uint32(i)}
				}
				mu := graph.Mutation{Op: graph.OpToggle, Type: 1, Src: uint64(rng.Intn(12)), Dst: 1, ID: id}
				attempts = append(attempts, toggleAttempt{mu, new(codec.MutationEffect)})
			}
			var sent []toggleAttempt
			var ms []graph.Mutation
			for range 8 {
				a := attempts[len(attempts)-1-rng.Intn(min(len(attempts), 16))]
				sent, ms = append(sent, a), append(ms, a.Mutation)
			}
			for _, id := range s.ids() {
				m, latest := s.machines[id], applied[id]
				for i, got := range s.apply(m, false, graphtest.MutateCommand(ms...))[0].([]codec.MutationEffect) {
					a, want := sent[i], *sent[i].first
					got.Inverse = codec.StreamPosition{}
					switch {
					case !m.Owns(graph.SlotOf(graph.Vertex{Type: 1, ID: a.Src})):
						want = codec.MutationEffect{Outcome: graph.Failed}
					case a.ID.Sequence < latest[a.ID.Writer[0]]:
						want = codec.MutationEffect{Outcome: graph.RejectedExpired}
					case want.Outcome == 0:
						exists[a.Src], latest[a.ID.Writer[0]] = !exists[a.Src], a.ID.Sequence
						want = codec.MutationEffect{Outcome: graph.Changed, Created: exists[a.Src]}
						*a.first = want
					}
					if got != want {
						t.Fatalf("seed %d, shard %d: %+v: got %+v, want %+v", seed, id, a.Mutation, got, want)
					}
				}
			}
			if step%40 == 39 {
				child := uint32(len(s.machines))
				s.split(0, child, graph.NumSlots>>child)
				applied[child] = maps.Clone(applied[0])
			} else if rng.Intn(8) == 0 {
				s.restart(uint32(rng.Intn(len(s.machines))))
			}
		}
	}
}

func TestWriterSurvivesSnapshotAndThenExpires(t *testing.T) {
	s := newTestCluster(t, 1)
	e := graph.CounterEdit{Counter: graph.CounterRef{Key: "k"}, Kind: counter.Add, Value: 5}
	want := func(sequence uint64, value int64, err error) {
		t.Helper()
		e.ID.Writer[0], e.ID.Sequence = 1, sequence
		got := s.apply(s.machines[0], true, graphtest.EditCommand("", e))[0].([]graph.EditResult)[0]
		if got.Value != value || got.Err != err {
			t.Fatalf("call %d: got %d, %v; want %d, %v", sequence, got.Value, got.Err, value, err)
		}
	}
	want(1, 5, nil)
	want(2, 10, nil)

	// A snapshot consists of the rows in the machine's spans.
	leader, parts := s, s.machines[0].Parts()
	s = newTestCluster(t, 1)
	b := s.store.NewBatch()
	defer b.Close()
	for _, span := range slices.Concat(parts.Local, []kv.Span{parts.Data}) {
		graphtest.Must(t, kv.ForEach(leader.store, span, b.Set))
	}
	graphtest.Must(t, errors.Join(b.Commit(kv.NoSync), s.machines[0].Restore()))
	want(2, 10, nil)
	want(1, 0, graph.ErrCallExpired)

	want(3, 15, nil)
	if codec.InBackup(codec.AppendLocalKey(nil, 0, codec.LocalWriters)) {
		t.Error("backups include writers")
	}

	e.ID.Late = true
	want(3, 15, nil)
	s.clockOffset = s.machines[0].Views().Peek().NextRequestIDExpiry
	s.apply(s.machines[0], true, []byte{codec.CmdExpire})
	want(3, 0, graph.ErrCallExpired)
	e.ID.Late = false
	want(4, 20, nil)
}
