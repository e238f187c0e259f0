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
		Quota: &graph.Quota{Name: "q", Limit: 5, PeriodSeconds: 60, UTCOffsetSeconds: -1}, Receipt: "r",
		ReceiptTTLSeconds: 3600,
	})
	ids := []graph.WriteID{
		{}, {Request: "a"}, {Request: "a", Ordinal: 9999}, {Request: "b"}, {Writer: [16]byte{1}, Sequence: 1},
		{Writer: [16]byte{1}, Sequence: 1, Ordinal: 2}, {Writer: [16]byte{1}, Sequence: 1, Late: true},
		{Writer: [16]byte{1}, Sequence: 1 << 63}, {Writer: [16]byte{15: 1}, Sequence: 1},
	}
	for pair := range len(ids) * len(ids) {
		a, b := ids[pair/len(ids)], ids[pair%len(ids)]
		want[2].ID, want[0].ID, want[3].ID, want[1].ID = a, b, b, a
		d := wire.Decoder{Rest: codec.EncodeEdits(want, []int{2, 0, 3, 1})[1:]}
		if got := decodeEdits(&d); !reflect.DeepEqual(got, []graph.CounterEdit{want[2], want[0], want[3], want[1]}) {
			t.Errorf("decoded edits = %+v, want those of %+v", got, want)
		}
		graphtest.Must(t, d.Finish())
	}
}

func decodeEdits(d *wire.Decoder) (es []graph.CounterEdit) {
	var id graph.WriteID
	for n := d.Count(); n > 0 && d.Err == nil; n-- {
		codec.DecodeWriteID(d, &id)
		es = append(es, codec.DecodeEdit(d))
		es[len(es)-1].ID = id
	}
	return es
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
		es := decodeEdits(&d)
		if d.Finish() != nil || len(es) == 0 {
			return
		}
		var pick []int
		for i := range es {
			pick = append(pick, i)
		}
		if got := decodeEdits(&wire.Decoder{Rest: codec.EncodeEdits(es, pick)[1:]}); !reflect.DeepEqual(got, es) {
			t.Fatalf("decoded edits = %+v, want %+v", got, es)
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
