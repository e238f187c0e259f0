package graphtest

import (
	"slices"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/pagecache"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
)

// NewMachine returns an initialized state machine for shard id of an n-shard cluster. The machine
// uses a new in-memory store.
func NewMachine(t testing.TB, id, n uint32) *state.Machine {
	t.Helper()
	return OpenInitialized(t, kvtest.NewMem(graph.Merger()), id, n)
}

// OpenInitialized opens shard id of an n-shard cluster on store, and initializes it if it is new.
func OpenInitialized(t testing.TB, store kv.Store, id, n uint32) *state.Machine {
	t.Helper()
	return OpenWithSchema(t, store, id, n, graph.DefaultSchema())
}

// OpenWithSchema is like OpenInitialized, but a new shard gets the given schema.
func OpenWithSchema(t testing.TB, store kv.Store, id, n uint32, schema *graph.Schema) *state.Machine {
	t.Helper()
	m, err := state.Open(state.Config{
		ID:    id,
		Store: store,
		Lists: edgelist.DefaultOptions(),
	}, pagecache.New(1<<20))
	Must(t, err)
	if m.Views().Peek().Schema == nil {
		_, err = ApplyCommands(m, 0, codec.EncodeInit(schema, int(n)))
		Must(t, err)
		Commit(t, m)
	}
	return m
}

// ApplyCommands applies cmds as one entry at the given log time in microseconds, without committing.
func ApplyCommands(m *state.Machine, at int64, cmds ...[]byte) ([]any, error) {
	return m.Apply(kv.LogEntry{Index: 1, Term: 1, Now: at, Elapsed: at, Commands: cmds})
}

// Commit writes m's pending batch and makes it visible to readers. It stops the test on error.
func Commit(t testing.TB, m *state.Machine) {
	t.Helper()
	Must(t, m.Commit())
}

// MutateCommand encodes the mutations as one command.
func MutateCommand(ms ...graph.Mutation) []byte {
	indexes := make([]int, len(ms))
	for i := range indexes {
		indexes[i] = i
	}
	return codec.EncodeMutate(ms, indexes)
}

// MustApply applies cmds as one entry, commits it and returns one result per command.
func MustApply(t testing.TB, m *state.Machine, at int64, cmds ...[]byte) []any {
	t.Helper()
	res, err := ApplyCommands(m, at, cmds...)
	Must(t, err)
	Commit(t, m)
	return res
}

// EditCommand encodes the edits as one command, in which their ordinals are their indexes.
func EditCommand(requestID string, es ...graph.CounterEdit) []byte {
	es = slices.Clone(es)
	indexes := make([]int, len(es))
	for i := range indexes {
		indexes[i] = i
		es[i].ID.Request = requestID
		es[i].ID.Ordinal = uint32(i)
	}
	return codec.EncodeEdits(es, indexes)
}

// JobStep returns the next step of a job of m, as its leader would. The job must be in the published view.
func JobStep(t testing.TB, m *state.Machine, job *codec.RunningJob, edges int) codec.JobStep {
	t.Helper()
	step, err := m.Views().Peek().NextJobStep(job, edges)
	Must(t, err)
	return step
}
