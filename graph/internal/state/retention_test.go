package state_test

import (
	"math/rand"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/internal/state"
	"github.com/lianadb/liana/kv"
)

// loggedEntry is a row of the change log, as a test remembers it.
type loggedEntry struct {
	pos, bytes uint64
	at         int64
}

// A change log has what lies within all of its bounds, and of the rest no more than lies
// between two marks, over restarts and changes of the bounds.
func TestChangeLogRespectsRetention(t *testing.T) {
	const steps = 150
	for name, bounds := range map[string][]graph.Retention{
		"entries": {{Entries: 3000}},
		"bytes":   {{Bytes: 100 << 10}},
		"age":     {{Age: 90 * time.Second}},
		"all":     {{Entries: 9000, Bytes: 200 << 10, Age: 200 * time.Second}, {Entries: 2000, Age: time.Minute}, {Bytes: 100 << 10}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			rng, m := rand.New(rand.NewSource(5)), graphtest.NewMachine(t, 0, 1)
			defer func() { m.Close() }()
			now, n := int64(1e9), uint64(0)
			var history []loggedEntry
			prevFloor := uint64(0) // by earlier bounds
			for i := range steps {
				if i%(steps/len(bounds)) == 0 {
					prevFloor = m.Applied().ChangeFloor
					graphtest.MustApply(t, m, now, codec.EncodeSetRetention(bounds[i*len(bounds)/steps]))
				}
				now += int64(rng.Intn(4_000_000))
				ms := make([]graph.Mutation, 1+rng.Intn(100))
				for j := range ms {
					n++
					ms[j] = graph.Mutation{Op: graph.OpAdd, Type: 1, Src: 1 + n%50, Dst: n, Time: 1, Props: make([]byte, rng.Intn(50))}
				}
				written := m.Applied().Retention.Written
				graphtest.MustApply(t, m, now, graphtest.MutateCommand(ms...))
				history = append(history, loggedEntry{m.Applied().Position, m.Applied().Retention.Written - written, now})
				if rng.Intn(20) == 0 {
					m.Close()
					m = graphtest.OpenInitialized(t, m.Config().Store, 0, 1)
				}
				if i%7 == 0 || i == steps-1 {
					verifyRetention(t, m, history, prevFloor, now)
				}
			}
			if m.Applied().ChangeFloor == 0 || len(m.Applied().Retention.Encode()) > 4<<10 {
				t.Errorf("the log begins at %d, its marks take %d bytes", m.Applied().ChangeFloor, len(m.Applied().Retention.Encode()))
			}
		})
	}
}

// verifyRetention compares what a log has with all that was ever in it.
func verifyRetention(t *testing.T, m *state.Machine, history []loggedEntry, prevFloor uint64, now int64) {
	t.Helper()
	b := m.Applied().Retention.Bounds
	var bytes uint64 // behind an entry
	for i := len(history) - 1; i >= 0; i-- {
		e := history[i]
		exceedsLimits := func(slack uint64) bool {
			entries, size, age := m.Applied().Position-e.pos, bytes, uint64(now-e.at)
			return b.Entries > 0 && entries >= b.Entries+slack*2*codec.MinMarkEntries || b.Bytes > 0 && size >= b.Bytes+slack*2*codec.MinMarkBytes ||
				b.Age > 0 && age >= uint64(b.Age.Microseconds())+slack*5_000_000
		}
		switch trimmed := e.pos <= m.Applied().ChangeFloor; {
		case trimmed && e.pos > prevFloor && !exceedsLimits(0):
			t.Fatalf("a change is gone that is within %+v: %d changes, %d bytes, %d µs behind it", b, m.Applied().Position-e.pos, bytes, now-e.at)
		case !trimmed && exceedsLimits(1):
			t.Fatalf("a change is there that is beyond %+v: %d changes, %d bytes, %d µs behind it", b, m.Applied().Position-e.pos, bytes, now-e.at)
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
		t.Fatalf("the log has %d bytes, and says %d", stored, tracked)
	}
}

// A child keeps its parent's bounds, and begins an own log.
func TestChildInheritsRetention(t *testing.T) {
	s := newTestCluster(t, 1)
	s.apply(s.machines[0], true, codec.EncodeSetRetention(graph.Retention{Entries: 5000, Age: time.Hour}))
	for i := range 50 {
		s.mutate(s.like(graph.OpAdd, uint64(i+1), 7), true)
	}
	s.split(0, 1, graphtest.HalfSlot)
	for id, m := range s.machines {
		if m.Applied().Retention.Bounds != (graph.Retention{Entries: 5000, Age: time.Hour}) || m.Applied().Retention.Marks[0].Pos != m.Applied().ChangeFloor {
			t.Errorf("shard %d: %+v, the log begins at %d", id, m.Applied().Retention, m.Applied().ChangeFloor)
		}
	}
	if c := s.machines[1]; c.Applied().ChangeFloor != c.Applied().Position || c.Applied().Retention.Written != 0 {
		t.Errorf("the child's log begins at %d with %d bytes, its position is %d", c.Applied().ChangeFloor, c.Applied().Retention.Written, c.Applied().Position)
	}
	s.restart(1)
	s.drain()
	s.verify()
}
