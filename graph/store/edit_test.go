package store

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv/counter"
)

func TestEditsAreRefusedWithTheFieldNamed(t *testing.T) {
	w := newWorld(t, true, nil)
	ok := graph.CounterEdit{Counter: graph.CounterRef{Key: "k"}, Kind: counter.Add, Value: 1}
	for field, bad := range map[string]graph.CounterEdit{
		"edits[1].counter.metric": {Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 2, ID: 7}, Metric: 99}, Kind: counter.Read},
		"edits[1].kind":           {Counter: graph.CounterRef{Key: "k"}, Kind: 9},
		"edits[1].expire_at":      {Counter: graph.CounterRef{Key: "k"}, Kind: counter.Put, ExpireAt: -1},
		"edits[1].counter.key":    {Counter: graph.CounterRef{Key: string(make([]byte, 513))}, Kind: counter.Read},
	} {
		_, err := w.g.EditCounters(context.Background(), []graph.CounterEdit{ok, bad})
		var inv *graph.InvalidError
		if !errors.As(err, &inv) || inv.Field != field {
			t.Errorf("%v does not name %s", err, field)
		}
	}
	derived := graph.CounterEdit{Counter: graph.CounterRef{Vertex: graph.Vertex{Type: 1, ID: 7}, Metric: 1}, Kind: counter.Put, Value: 1}
	if _, err := w.g.EditCounters(context.Background(), []graph.CounterEdit{ok, derived}); !errors.Is(err, graph.ErrDerived) {
		t.Errorf("a derived metric: %v", err)
	}
	derived.Kind = counter.Read
	res, err := w.g.EditCounters(context.Background(), []graph.CounterEdit{derived, ok})
	graphtest.Must(t, err)
	if res[0].Err != nil || res[0].Before.Exists || res[1].Value != 1 { // nothing before has counted
		t.Errorf("looking at a derived metric: %+v", res)
	}
}

// The same edits through the routers of two nodes with four shards leave the same counters as one after the other; and each sees those before it.
func TestEditsOfACallKeepTheirOrder(t *testing.T) {
	seed := rand.Int63()
	t.Logf("seed %d", seed)
	rnd := rand.New(rand.NewSource(seed))
	one := newWorld(t, true, func(c *Config) { c.Shards = 1 })
	town := newTown(t)
	kinds := []counter.EditKind{counter.Read, counter.Add, counter.Put, counter.Remove, counter.Expire}
	for round := range 60 {
		es := make([]graph.CounterEdit, 1+rnd.Intn(40))
		for i := range es {
			es[i] = graph.CounterEdit{
				Counter: graph.CounterRef{Key: fmt.Sprint("k", rnd.Intn(8))}, Kind: kinds[rnd.Intn(len(kinds))],
				If: counter.Condition(rnd.Intn(2)) * counter.IfPresent, Value: int64(rnd.Intn(9)),
			}
		}
		together, err := town.routers[round%2].EditCounters(context.Background(), es)
		graphtest.Must(t, err)
		for i := range es {
			alone, err := one.g.EditCounters(context.Background(), es[i:i+1])
			graphtest.Must(t, err)
			if alone[0].EditResult != together[i].EditResult {
				t.Fatalf("edit %d, %+v: %+v together, %+v alone", i, es[i], together[i], alone[0])
			}
			if together[i].Changed && together[i].Pos == 0 {
				t.Fatalf("edit %d has no position", i)
			}
		}
	}
}

func TestSession(t *testing.T) {
	const timeline = 7
	s := graph.NewSession(timeline)
	refs := make([]graph.CounterRef, 100)
	for i := range refs {
		refs[i] = graph.CounterRef{Key: fmt.Sprint("key", i)}
	}
	if got := s.TokenFor(refs); got != "" {
		t.Errorf("a new session asks for %q", got)
	}
	for i := range refs {
		s.Edited(&refs[i], &graph.EditResult{Pos: uint64(i + 1)})
		s.Edited(&refs[i], &graph.EditResult{Pos: 1})
	}
	tok, err := graph.ParseToken(s.TokenFor(refs[40:42]))
	graphtest.Must(t, err)
	if tok.Overflow || len(tok.Seen) != 2 || tok.Position(refs[41].Slot()) != 42 || tok.Timeline != timeline {
		t.Errorf("the token for two: %+v", tok)
	}
	if tok, err = graph.ParseToken(s.Token()); err != nil || !tok.Overflow || len(tok.Seen) != graph.MaxTokenSlots {
		t.Errorf("the token of all: %+v, %v", tok, err)
	}
	if got := s.TokenFor([]graph.CounterRef{{Key: "elsewhere"}}); got != "" {
		t.Errorf("a read of what it has not seen asks for %q", got)
	}
	other := graph.NewSession(timeline)
	graphtest.Must(t, other.Join(s.Token()))
	if tok, err = graph.ParseToken(other.TokenFor(refs[:1])); err != nil || !tok.Overflow {
		t.Errorf("after joining a token that had no room for all: %+v, %v", tok, err)
	}
	if err := graph.NewSession(8).Join(s.Token()); !errors.Is(err, graph.ErrOldTimeline) {
		t.Errorf("a token of another cluster: %v", err)
	}
	// A change whose position is not known: every read has to be sure.
	s = graph.NewSession(timeline)
	s.Edited(&refs[0], &graph.EditResult{EditResult: counter.EditResult{Changed: true}})
	if tok, err = graph.ParseToken(s.TokenFor(refs[1:2])); err != nil || !tok.Overflow {
		t.Errorf("after a change without a position: %+v, %v", tok, err)
	}
}
