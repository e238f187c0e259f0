package graph_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv/counter"
)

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
		s.ObserveEdit(&refs[i], &graph.EditResult{Pos: uint64(i + 1)})
		s.ObserveEdit(&refs[i], &graph.EditResult{Pos: 1})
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
	s.ObserveEdit(&refs[0], &graph.EditResult{EditResult: counter.EditResult{Changed: true}})
	if tok, err = graph.ParseToken(s.TokenFor(refs[1:2])); err != nil || !tok.Overflow {
		t.Errorf("after a change without a position: %+v, %v", tok, err)
	}
}
