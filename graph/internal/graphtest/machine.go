package graphtest

import (
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/outbox"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/statemachine"
)

// NewMachine opens the machine of shard id of n on an in-memory store, and
// applies its init command.
func NewMachine(t testing.TB, id, n uint32) *state.Machine {
	t.Helper()
	return OpenInitialized(t, kv.NewMem(graph.Merger()), id, n)
}

func OpenInitialized(t testing.TB, store kv.Store, id, n uint32) *state.Machine {
	t.Helper()
	m, err := state.Open(state.Config{
		ID: id, Store: store, Lists: edgelist.DefaultOptions(),
	}, pagecache.New(1<<20))
	Must(t, err)
	if m.Views().Peek().Schema == nil {
		_, err = ApplyCommands(m, 0, codec.EncodeInit(77, graph.DefaultSchema(), int(n)))
		Must(t, err)
		Commit(t, m)
	}
	return m
}

func ApplyCommands(m *state.Machine, at int64, cmds ...[]byte) ([]any, error) {
	return m.Apply(statemachine.Entry{Index: 1, Term: 1, Now: at, Elapsed: at, Commands: cmds})
}

func Commit(t testing.TB, m *state.Machine) {
	t.Helper()
	Must(t, m.Commit())
}

func MutateCommand(ms ...graph.Mutation) []byte {
	indexes := make([]int, len(ms))
	for i := range indexes {
		indexes[i] = i
	}
	return codec.EncodeMutate(ms, indexes)
}

func MustApply(t testing.TB, m *state.Machine, at int64, cmds ...[]byte) []any {
	t.Helper()
	res, err := ApplyCommands(m, at, cmds...)
	Must(t, err)
	Commit(t, m)
	return res
}

// OutboxTo returns the rows of the outbox to a shard.
func OutboxTo(t *testing.T, m *state.Machine, to uint32) [][]byte {
	t.Helper()
	v, err := m.Views().Acquire()
	Must(t, err)
	defer v.Release()
	rows, _, err := v.OutboxRows(to, 0, 1<<62, outbox.MaxDeliveryBytes)
	Must(t, err)
	return rows
}
