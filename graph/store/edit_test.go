package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/wire"
)

func TestEditsComeBackAsTheyWereEncoded(t *testing.T) {
	want := sampleEdits()
	cmd := codec.EncodeEdits(want, []int{2, 0, 1})
	d := wire.Decoder{Rest: cmd[1:]}
	if n := d.Count(); n != 3 {
		t.Fatalf("%d edits", n)
	}
	for _, i := range []int{2, 0, 1} {
		if got := codec.DecodeEdit(&d); got != want[i] {
			t.Errorf("edit %+v, want %+v", got, want[i])
		}
	}
	must(t, d.Finish())
}

// An edit that this program does not know must stop the shard: another replica would apply it.
func TestUnknownEditsAreCorruption(t *testing.T) {
	good := graph.CounterEdit{Counter: graph.CounterRef{Key: "k"}, Kind: counter.Add, Value: 1}
	for name, change := range map[string]func([]byte){
		"kind": func(b []byte) { b[5] = byte(counter.Expire) + 1 }, "no kind": func(b []byte) { b[5] = 0 },
		"condition": func(b []byte) { b[6] = 0x80 }, "flag": func(b []byte) { b[7] = 2 },
	} {
		m := newTestMachine(t, 0, 1)
		cmd := codec.EncodeEdits([]graph.CounterEdit{good}, []int{0})
		change(cmd)
		if _, err := applyCommands(m, 5, cmd); err == nil {
			t.Errorf("%s: applied", name)
		}
	}
}

func FuzzEdits(f *testing.F) {
	f.Add(codec.EncodeEdits(sampleEdits(), []int{0, 1, 2})[1:])
	f.Fuzz(func(t *testing.T, b []byte) {
		d := wire.Decoder{Rest: b}
		var es []graph.CounterEdit
		var pick []int
		for n := d.Count(); n > 0 && d.Err == nil; n-- {
			pick, es = append(pick, len(es)), append(es, codec.DecodeEdit(&d))
		}
		if d.Finish() != nil {
			return
		}
		back := wire.Decoder{Rest: codec.EncodeEdits(es, pick)[1:]}
		back.Count()
		for i := range es {
			if got := codec.DecodeEdit(&back); got != es[i] {
				t.Fatalf("edit %+v, want %+v", got, es[i])
			}
		}
	})
}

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
	must(t, err)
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
		must(t, err)
		for i := range es {
			alone, err := one.g.EditCounters(context.Background(), es[i:i+1])
			must(t, err)
			if alone[0].EditResult != together[i].EditResult {
				t.Fatalf("edit %d, %+v: %+v together, %+v alone", i, es[i], together[i], alone[0])
			}
			if together[i].Changed && together[i].Pos == 0 {
				t.Fatalf("edit %d has no position", i)
			}
		}
	}
}

// What edits change is in the change log, once an entry and counter, with what it came to.
func TestEditsAreChanges(t *testing.T) {
	m := newTestMachine(t, 0, 1)
	before := m.pos
	res := m.mustApply(t, 5, codec.EncodeEdits([]graph.CounterEdit{
		{Counter: graph.CounterRef{Key: "a"}, Kind: counter.Add, Value: 1},
		{Counter: graph.CounterRef{Key: "a"}, Kind: counter.Add, Value: 1},
		{Counter: graph.CounterRef{Key: "b"}, Kind: counter.Read},
		{Counter: graph.CounterRef{Key: "c"}, Kind: counter.Remove},
	}, []int{0, 1, 2, 3}))
	items := res[0].(*codec.EditsResult).Items
	if len(items) != 4 || items[1].Before.Value != 1 || items[1].Value != 2 || items[3].Changed {
		t.Errorf("results %+v", items)
	}
	if m.pos != before+1 {
		t.Errorf("%d changes, want 1", m.pos-before)
	}
	row, err := m.cfg.Store.Get(nil, codec.ChangeKey(nil, 0, m.pos))
	must(t, err)
	r := codec.ReadRow(row)
	if !r.Next() || r.Rec.Kind != codec.RecCounter || r.Rec.Key != "a" || r.Rec.Value != 2 || bytes.Contains(row, []byte("b")) {
		t.Errorf("change %+v", r.Rec)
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
	must(t, err)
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
	must(t, other.Join(s.Token()))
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
