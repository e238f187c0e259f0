package state_test

import (
	"bytes"
	"math/rand"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv"
)

// loggedEntry records the position, size and time of a change log row.
type loggedEntry struct {
	pos   graph.Position
	bytes uint64
	at    int64
}

// The change log must keep every change that is within all retention limits. It may exceed a limit only
// by the distance between two trim points. This holds across restarts and changes of the limits.
func TestChangeLogRespectsRetention(t *testing.T) {
	const steps = 150
	for name, bounds := range map[string][]graph.Retention{
		"entries": {{Entries: 3000}},
		"bytes":   {{Bytes: 100 << 10}},
		"age":     {{Age: 90 * time.Second}},
		"all": {
			{Entries: 9000, Bytes: 200 << 10, Age: 200 * time.Second}, {Entries: 2000, Age: time.Minute},
			{Bytes: 100 << 10},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			rng, m := rand.New(rand.NewSource(5)), graphtest.NewMachine(t, 0, 1)
			defer func() { m.Close() }()
			now, n := int64(1e9), uint64(0)
			var history []loggedEntry
			prevTrimmed := graph.Position(0) // position up to which earlier limits trimmed the log
			for i := range steps {
				if i%(steps/len(bounds)) == 0 {
					prevTrimmed = m.Applied().ChangesTrimmed
					graphtest.MustApply(t, m, now, encodeRetention(bounds[i*len(bounds)/steps]))
				}
				now += int64(rng.Intn(4_000_000))
				ms := make([]graph.Mutation, 1+rng.Intn(100))
				for j := range ms {
					n++
					ms[j] = graph.Mutation{
						Op: graph.OpAdd, Type: 1, Src: 1 + n%50, Dst: n, Time: 1,
						Props: bytes.Repeat([]byte("p"), rng.Intn(50)),
					}
				}
				written := m.Applied().Retention.Written
				graphtest.MustApply(t, m, now, graphtest.MutateCommand(ms...))
				history = append(history,
					loggedEntry{m.Applied().Position, m.Applied().Retention.Written - written, now})
				if rng.Intn(20) == 0 {
					m.Close()
					m = graphtest.OpenInitialized(t, m.Config().Store, 0, 1)
				}
				if i%7 == 0 || i == steps-1 {
					verifyRetention(t, m, history, prevTrimmed, now)
				}
			}
			if m.Applied().ChangesTrimmed == 0 || len(m.Applied().Retention.Encode()) > 4<<10 {
				t.Errorf("change floor = %d, retention row = %d bytes; want a nonzero floor and at most 4 KiB",
					m.Applied().ChangesTrimmed, len(m.Applied().Retention.Encode()))
			}
		})
	}
}

// verifyRetention checks which entries of history the change log has trimmed, and that the log
// tracks its size correctly.
func verifyRetention(t *testing.T, m *state.Machine, history []loggedEntry, prevTrimmed graph.Position, now int64) {
	t.Helper()
	b := m.Applied().Retention.Bounds
	var bytes uint64 // total size of the entries newer than e
	for i := len(history) - 1; i >= 0; i-- {
		e := history[i]
		exceedsLimits := func(slack uint64) bool {
			entries, size, age := m.Applied().Position-e.pos, bytes, uint64(now-e.at)
			tooMany := b.Entries > 0 && entries >= graph.Position(b.Entries+slack*2*codec.MinMarkEntries)
			tooLarge := b.Bytes > 0 && size >= b.Bytes+slack*2*codec.MinMarkBytes
			tooOld := b.Age > 0 && age >= uint64(b.Age.Microseconds())+slack*5_000_000
			return tooMany || tooLarge || tooOld
		}
		switch trimmed := e.pos <= m.Applied().ChangesTrimmed; {
		case trimmed && e.pos > prevTrimmed && !exceedsLimits(0):
			t.Fatalf("change within limits %+v was trimmed: it is %d changes, %d bytes and %d µs old",
				b, m.Applied().Position-e.pos, bytes, now-e.at)
		case !trimmed && exceedsLimits(1):
			t.Fatalf("change outside limits %+v was kept: it is %d changes, %d bytes and %d µs old",
				b, m.Applied().Position-e.pos, bytes, now-e.at)
		}
		bytes += e.bytes
	}
	stored := uint64(0)
	it, err := m.Config().Store.NewIter(kv.PrefixSpan(codec.AppendLocalKey(nil, m.Config().ID, codec.LocalChange)))
	graphtest.Must(t, err)
	defer it.Close()
	for ok := it.First(); ok; ok = it.Next() {
		v, err := it.Value()
		graphtest.Must(t, err)
		stored += uint64(len(it.Key()) + len(v))
	}
	graphtest.Must(t, it.Error())
	if tracked := m.Applied().Retention.Written - m.Applied().Retention.Marks[0].Written; tracked != stored {
		t.Fatalf("change log stores %d bytes, but its tracked size is %d", stored, tracked)
	}
}

// A child shard inherits its parent's retention limits and starts with an empty change log.
func TestChildInheritsRetention(t *testing.T) {
	s := newTestCluster(t, 1)
	s.apply(s.machines[0], true, encodeRetention(graph.Retention{Entries: 5000, Age: time.Hour}))
	for i := range 50 {
		s.mutate(s.like(graph.OpAdd, uint64(i+1), 7), true)
	}
	s.split(0, 1, graphtest.HalfSlot)
	for id, m := range s.machines {
		if m.Applied().Retention.Bounds != (graph.Retention{Entries: 5000, Age: time.Hour}) ||
			m.Applied().Retention.Marks[0].Position != m.Applied().ChangesTrimmed {
			t.Errorf("shard %d: retention = %+v, want the parent's limits and a first mark at %d",
				id, m.Applied().Retention, m.Applied().ChangesTrimmed)
		}
	}
	if c := s.machines[1]; c.Applied().ChangesTrimmed != c.Applied().Position || c.Applied().Retention.Written != 0 {
		t.Errorf("child's log starts at %d with %d bytes, want an empty log at %d",
			c.Applied().ChangesTrimmed, c.Applied().Retention.Written, c.Applied().Position)
	}
	s.restart(1)
	s.drain()
	s.verify()
}

func encodeRetention(bounds graph.Retention) []byte {
	return codec.SetRetention{Bounds: bounds}.Encode()
}

// The earlier change of an edge may be stored, unwritten, in the same entry or in the same command.
func TestUnchangedFromMatchesModel(t *testing.T) {
	m := graphtest.NewMachine(t, 0, 1)
	defer m.Close()
	rng := rand.New(rand.NewSource(1))
	var from graph.Position
	changed := map[uint64]bool{}
	for entry := range 300 {
		if entry%3 == 0 {
			graphtest.Commit(t, m)
		}
		if entry%6 == 0 {
			from = m.Views().Peek().Position + 1
			clear(changed)
		}
		ms := make([]graph.Mutation, 6)
		for i := range ms {
			ms[i] = graph.Mutation{Op: graph.OpToggle, Type: 1, Src: rng.Uint64() % 20, Dst: 7}
			if rng.Intn(2) == 0 {
				ms[i].UnchangedFrom = from
			}
		}
		commands := [][]byte{graphtest.MutateCommand(ms[:3]...), graphtest.MutateCommand(ms[3:]...)}
		results, err := m.Apply(kv.LogEntry{Now: int64(entry + 1), Commands: commands})
		graphtest.Must(t, err)
		for i, mu := range ms {
			want := graph.Changed
			if mu.UnchangedFrom != 0 && changed[mu.Src] {
				want = graph.RejectedCondition
			}
			if got := results[i/3].([]codec.MutationEffect)[i%3].Outcome; got != want {
				t.Fatalf("entry %d, mutation %d: got outcome %v, want %v", entry, i, got, want)
			}
			changed[mu.Src] = true
		}
	}

	graphtest.MustApply(t, m, 1000, encodeRetention(graph.Retention{Entries: 1}))
	for name, from := range map[string]graph.Position{"trimmed": 1, "future": 1 << 40} {
		add := graphtest.MutateCommand(graph.Mutation{Op: graph.OpAdd, Type: 1, Src: 99, Dst: 7, UnchangedFrom: from})
		graphtest.MustApply(t, m, 1000, graphtest.MutateCommand(graph.Mutation{Op: graph.OpToggle, Type: 1}))
		effects := graphtest.MustApply(t, m, 1000, add)[0].([]codec.MutationEffect)
		if got := effects[0].Outcome; got != graph.RejectedCondition {
			t.Errorf("%s position: got outcome %v, want a rejection", name, got)
		}
	}
}
