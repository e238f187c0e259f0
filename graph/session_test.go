package graph_test

import (
	"fmt"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv/counter"
)

func TestSession(t *testing.T) {
	s := graph.NewSession()
	refs := make([]graph.CounterRef, 100)
	for i := range refs {
		refs[i] = graph.CounterRef{Key: fmt.Sprint("key", i)}
	}
	if got := s.TokenFor(nil, counterLookups(refs)); got != nil {
		t.Errorf("token of a new session = %v, want none", got)
	}
	for i := range refs {
		s.ObserveEdit(&refs[i], &graph.EditResult{Position: graph.Position(i + 1)})
		s.ObserveEdit(&refs[i], &graph.EditResult{Position: 1})
	}
	tok, err := graph.ParseToken(s.TokenFor(nil, counterLookups(refs[40:42])).Encode())
	graphtest.Must(t, err)
	if tok.Overflow || len(tok.Seen) != 2 || tok.Position(refs[41].Slot()) != 42 {
		t.Errorf("token for two counters = %+v, want exactly their positions", tok)
	}
	tok, err = graph.ParseToken(s.Token().Encode())
	if err != nil || !tok.Overflow || len(tok.Seen) != graph.MaxTokenSlots {
		t.Errorf("token for all counters = %+v, %v; want a full token with overflow", tok, err)
	}
	if got := s.TokenFor(nil, counterLookups([]graph.CounterRef{{Key: "elsewhere"}})); got != nil {
		t.Errorf("token for an unseen counter = %v, want none", got)
	}
	other := graph.NewSession()
	other.Join(s.Token())
	tok, err = graph.ParseToken(other.TokenFor(nil, counterLookups(refs[:1])).Encode())
	if err != nil || !tok.Overflow {
		t.Errorf("after joining an overflowed token: got %+v, %v; want overflow", tok, err)
	}
	// After a change with an unknown position, every read must be linearizable.
	s = graph.NewSession()
	s.ObserveEdit(&refs[0], &graph.EditResult{EditResult: counter.EditResult{Changed: true}})
	if tok, err = graph.ParseToken(s.TokenFor(nil, counterLookups(refs[1:2])).Encode()); err != nil || !tok.Overflow {
		t.Errorf("after a change without a position: got %+v, %v; want overflow", tok, err)
	}
}

func TestSessionCoversLongPipelinesWithFloors(t *testing.T) {
	for _, shards := range []int{1, 2, 7, graph.MaxShards} {
		s, refs := graph.NewSession(), make([]graph.CounterRef, 500)
		for i := range refs {
			refs[i] = graph.CounterRef{Key: fmt.Sprint("key", i)}
			s.ObserveEdit(&refs[i], &graph.EditResult{Position: graph.Position(uint64(i) << 30)})
		}
		tok, err := graph.ParseToken(s.TokenFor(graph.InitialOwners(shards), counterLookups(refs)).Encode())
		graphtest.Must(t, err)
		for i := range refs {
			if got, want := tok.Floor(refs[i].Slot()), uint64(i)<<30; tok.Overflow || got < graph.Position(want) {
				t.Fatalf("%d shards: floor = %d, overflow = %t; want at least %d and no overflow",
					shards, got, tok.Overflow, want)
			}
		}
	}
}

func counterLookups(refs []graph.CounterRef) (qs []graph.Lookup) {
	for _, ref := range refs {
		qs = append(qs, graph.CounterLookup(ref))
	}
	return qs
}

func TestMergeTokens(t *testing.T) {
	a := &graph.Token{Seen: []graph.SlotPosition{{Slot: 1, Position: 5}}}
	b := &graph.Token{Seen: []graph.SlotPosition{{Slot: 1, Position: 9}, {Slot: 2, Position: 3}}}
	if got := graph.MergeTokens(nil, a, new(graph.Token), b); got.Encode() != b.Encode() || a.Position(1) != 5 {
		t.Errorf("MergeTokens = %+v and left %+v; want %+v and unchanged arguments", got, a, b)
	}
}
