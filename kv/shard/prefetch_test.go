package shard

import (
	"fmt"
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
)

// prefetchingMachine records the order of prefetches and applied commands.
type prefetchingMachine struct {
	kv.StateMachine
	events []string
}

func (m *prefetchingMachine) Prefetch(commands [][]byte) func() {
	m.events = append(m.events, "start "+string(commands[0]))
	return func() { m.events = append(m.events, "wait "+string(commands[0])) }
}

func (m *prefetchingMachine) Apply(e kv.LogEntry) ([]any, error) {
	m.events = append(m.events, "apply "+string(e.Commands[0]))
	return m.StateMachine.Apply(e)
}

func TestEachEntryIsPrefetchedOnceWithinTheLimit(t *testing.T) {
	s, inner := testFSM(t, kvtest.NewMem(nil))
	m := &prefetchingMachine{StateMachine: inner}
	s.machine = m
	logs := []*raft.Log{configLog(1, 1, "x")}
	for i := uint64(2); i <= 3*maxPrefetchAhead; i++ {
		logs = append(logs, commandLog(i, 1, fmt.Sprint("c", i)))
	}
	s.Prefetch(logs)
	if len(m.events) != maxPrefetchAhead-1 {
		t.Fatalf("appending started %q, want the commands of the first %d entries", m.events, maxPrefetchAhead)
	}
	s.ApplyBatch(logs)
	s.Prefetch(logs) // These are already applied.
	for i := 2; i <= len(logs); i++ {
		at := func(event string, i int) int { return slices.Index(m.events, fmt.Sprint(event, " c", i)) }
		if at("start", i) < max(0, at("apply", i-maxPrefetchAhead)) || at("wait", i) != at("apply", i)-1 {
			t.Fatalf("entry %d was prefetched too early or not awaited: %q", i, m.events)
		}
	}
	if want := 3 * (len(logs) - 1); len(m.events) != want {
		t.Errorf("got %d events, want %d: %q", len(m.events), want, m.events)
	}
}
