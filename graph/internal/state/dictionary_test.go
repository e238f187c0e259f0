package state_test

import (
	"fmt"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/kvtest/goldentest"
)

// A dictionaryMachine is a shard whose only vertex type has string IDs. All of them have the same hash.
type dictionaryMachine struct {
	*state.Machine
	t *testing.T
}

func newDictionaryMachine(t *testing.T, level uint32) dictionaryMachine {
	schema, err := graph.ParseSchema(
		[]byte("{vertices: [{name: user, ids: string}], edges: [{name: follow, from: user, to: user}]}"))
	graphtest.Must(t, err)

	m := dictionaryMachine{graphtest.OpenWithSchema(t, kvtest.NewMem(graph.Merger()), 0, 1, schema), t}
	t.Cleanup(m.Close)
	m.apply(1, codec.EncodeRaiseLevel(level))
	return m
}

func (m dictionaryMachine) apply(at int64, cmd []byte) any {
	results, err := graphtest.ApplyCommands(m.Machine, at, cmd)
	graphtest.Must(m.t, err)
	graphtest.Commit(m.t, m.Machine)
	return results[0]
}

func (m dictionaryMachine) intern(at int64, text string) graph.Vertex {
	cmd := codec.EncodeIntern([]graph.StringID{{Type: 1, Text: text, Hash: 5}}, []int{0})
	return graph.Vertex{Type: 1, ID: m.apply(at, cmd).(codec.InternResult).IDs[0]}
}

func (m dictionaryMachine) wantRow(v graph.Vertex, want codec.StringIDRow) {
	m.t.Helper()
	current := m.Views().Peek()
	if got, err := current.StringIDRow(current.Snapshot, v); err != nil || got != want {
		m.t.Errorf("got the row %q and the error %v, want %q", got, err, want)
	}
}

func TestErasedStringIDKeepsItsVertex(t *testing.T) {
	m := newDictionaryMachine(t, codec.StringIDErasureLevel)
	alice, bob := m.intern(2, "alice"), m.intern(2, "bob")
	m.apply(3, codec.StringIDSweep{Retire: []graph.Vertex{alice}}.Encode())
	m.wantRow(alice, codec.RetiredStringID("alice", 3))
	m.apply(4, codec.StringIDSweep{Erase: []graph.Vertex{alice}, RetiredBy: 3}.Encode())
	m.wantRow(alice, codec.ErasedStringID("alice"))

	// The late command of a former leader must not disturb the hash.
	m.apply(5, codec.StringIDSweep{Retire: []graph.Vertex{alice}, Revive: []graph.Vertex{alice}}.Encode())

	if carol := m.intern(6, "carol"); carol == alice || m.intern(6, "bob") != bob || m.intern(6, "alice") != alice {
		t.Error("the erasure has changed the vertex of a string with the same hash")
	}
	m.wantRow(alice, "alice")
}

func TestWriteCancelsErasureOfStringID(t *testing.T) {
	m := newDictionaryMachine(t, codec.StringIDErasureLevel)
	alice := m.intern(2, "alice")
	retire := codec.StringIDSweep{Retire: []graph.Vertex{alice}}.Encode()
	erase := codec.StringIDSweep{Erase: []graph.Vertex{alice}, RetiredBy: 3}.Encode()

	m.apply(3, retire)
	m.intern(4, "alice")
	m.apply(5, erase)
	m.wantRow(alice, "alice")

	m.apply(6, retire)
	m.apply(7, erase)
	m.wantRow(alice, codec.RetiredStringID("alice", 6))
}

func TestStringIDIsNotRetiredAtFirstLevel(t *testing.T) {
	m := newDictionaryMachine(t, graph.FirstFeatureLevel)
	alice := m.intern(2, "alice")
	m.apply(3, codec.StringIDSweep{Retire: []graph.Vertex{alice}}.Encode())
	m.wantRow(alice, "alice")
}

func TestStringIDFormatsMatchGolden(t *testing.T) {
	vertices := []graph.Vertex{{Type: 1, ID: 2}, {Type: 1, ID: 3}, {Type: 4, ID: 300}}
	sweep := codec.StringIDSweep{Retire: vertices[:1], Revive: vertices[1:2], Erase: vertices[2:], RetiredBy: 5}
	lines := fmt.Appendf(nil, "retired string ID %x\nerased string ID %x\ncmd sweep IDs %x\n",
		codec.RetiredStringID("alice", 300), codec.ErasedStringID("alice"), sweep.Encode())
	goldentest.Check(t, "string_ids.txt", lines)
}
