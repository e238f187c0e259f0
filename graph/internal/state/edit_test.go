package state_test

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/kv/wire"
)

func TestEditsRoundTrip(t *testing.T) {
	want := append(sampleEdits(), graph.CounterEdit{
		Counter: graph.CounterRef{Key: "k"}, Kind: counter.Add, If: counter.IfPresent, Value: 3, ExpireAt: 4,
		Bounds: counter.Bounds{Min: -10, HasMin: true, Max: 9, HasMax: true}, RejectPastExpiry: true,
		Quota: &graph.Quota{Name: "q", Limit: 5, PeriodSeconds: 60, UTCOffsetSeconds: -1},
	})
	for _, id := range []string{"", "id"} {
		for i := range want {
			want[i].RequestID, want[i].Ordinal = id, uint32(len(id)*i)
		}
		order := []int{2, 0, 3, 1}
		d := wire.Decoder{Rest: codec.EncodeEdits(want, order)[1:]}
		if gotID, n := string(d.Bytes()), d.Count(); gotID != id || n != 4 {
			t.Fatalf("got request %q with %d edits, want %q with 4", gotID, n, id)
		}
		for _, i := range order {
			if got := codec.DecodeEdit(&d, id); !reflect.DeepEqual(got, want[i]) {
				t.Errorf("decoded edit = %+v, want %+v", got, want[i])
			}
		}
		graphtest.Must(t, d.Finish())
	}
}

// An unknown edit must stop the shard, because a replica with a newer binary might apply it.
func TestUnknownEditsAreCorruption(t *testing.T) {
	good := graph.CounterEdit{Counter: graph.CounterRef{Key: "k"}, Kind: counter.Add, If: counter.IfAbsent, Value: 1}
	for name, change := range map[string]func([]byte){
		"kind": func(b []byte) { b[6] = byte(counter.Expire) + 1 }, "zero kind": func(b []byte) { b[6] = 0 },
		"condition": func(b []byte) { b[9] = 0x80 }, "flag": func(b []byte) { b[7] |= 0x80 },
	} {
		m := graphtest.NewMachine(t, 0, 1)
		cmd := codec.EncodeEdits([]graph.CounterEdit{good}, []int{0})
		change(cmd)
		if _, err := graphtest.ApplyCommands(m, 5, cmd); err == nil {
			t.Errorf("%s: invalid edit was applied, want an error", name)
		}
	}
}

func FuzzEdits(f *testing.F) {
	f.Add(codec.EncodeEdits(sampleEdits(), []int{0, 1, 2})[1:])
	f.Add(sampleIncrements()[1:])
	f.Fuzz(func(t *testing.T, b []byte) {
		d := wire.Decoder{Rest: b}
		var es []graph.CounterEdit
		var pick []int
		id := string(d.Bytes())
		for n := d.Count(); n > 0 && d.Err == nil; n-- {
			pick, es = append(pick, len(es)), append(es, codec.DecodeEdit(&d, id))
		}
		if d.Finish() != nil || len(es) == 0 {
			return
		}
		decoded := wire.Decoder{Rest: codec.EncodeEdits(es, pick)[1:]}
		decoded.Bytes()
		decoded.Count()
		for i := range es {
			if got := codec.DecodeEdit(&decoded, id); !reflect.DeepEqual(got, es[i]) {
				t.Fatalf("decoded edit = %+v, want %+v", got, es[i])
			}
		}
	})
}

// Each entry logs one change per modified counter. The change holds the counter's final value.
func TestEditsAppearInChangeLog(t *testing.T) {
	m := graphtest.NewMachine(t, 0, 1)
	before := m.Applied().Position
	res := graphtest.MustApply(t, m, 5, codec.EncodeEdits([]graph.CounterEdit{
		{Counter: graph.CounterRef{Key: "a"}, Kind: counter.Add, Value: 1},
		{Counter: graph.CounterRef{Key: "a"}, Kind: counter.Add, Value: 1},
		{Counter: graph.CounterRef{Key: "b"}, Kind: counter.Read},
		{Counter: graph.CounterRef{Key: "c"}, Kind: counter.Remove},
	}, []int{0, 1, 2, 3}))
	items := res[0].([]graph.EditResult)
	if len(items) != 4 || items[1].Before.Value != 1 || items[1].Value != 2 || items[3].Changed {
		t.Errorf("results = %+v, want four, with a going from 1 to 2 and c unchanged", items)
	}
	if m.Applied().Position != before+1 {
		t.Errorf("got %d changes, want 1", m.Applied().Position-before)
	}
	row, err := m.Config().Store.Get(nil, codec.ChangeKey(nil, 0, m.Applied().Position))
	graphtest.Must(t, err)
	r := codec.ReadRow(row)
	if !r.Next() || r.Rec.Kind != codec.RecCounter || r.Rec.Key != "a" || r.Rec.Value != 2 ||
		bytes.Contains(row, []byte("b")) {
		t.Errorf("change = %+v, want only counter a with value 2", r.Rec)
	}
}
