package store

import (
	"errors"
	"fmt"
	"math/rand"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

// logged is a row of the change log, as a test remembers it.
type logged struct {
	pos, bytes uint64
	at         int64
}

// A change log has what lies within all of its bounds, and of the rest no more than lies
// between two marks, over restarts and changes of the bounds.
func TestTheChangeLogKeepsToItsBounds(t *testing.T) {
	const steps = 150
	for name, bounds := range map[string][]graph.Retention{
		"entries": {{Entries: 3000}},
		"bytes":   {{Bytes: 100 << 10}},
		"age":     {{Age: 90 * time.Second}},
		"all":     {{Entries: 9000, Bytes: 200 << 10, Age: 200 * time.Second}, {Entries: 2000, Age: time.Minute}, {Bytes: 100 << 10}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			rng, m := rand.New(rand.NewSource(5)), newTestMachine(t, 0, 1)
			defer func() { m.Close() }()
			now, n := int64(1e9), uint64(0)
			var told []logged
			gone := uint64(0) // by earlier bounds
			for i := range steps {
				if i%(steps/len(bounds)) == 0 {
					gone = m.changeFloor
					m.mustApply(t, now, codec.EncodeSetRetention(bounds[i*len(bounds)/steps]))
				}
				now += int64(rng.Intn(4_000_000))
				ms := make([]graph.Mutation, 1+rng.Intn(100))
				for j := range ms {
					n++
					ms[j] = graph.Mutation{Op: graph.OpAdd, Type: 1, Src: 1 + n%50, Dst: n, Time: 1, Props: make([]byte, rng.Intn(50))}
				}
				written := m.retained.Written
				m.mustApply(t, now, mutateCommand(ms...))
				told = append(told, logged{m.pos, m.retained.Written - written, now})
				if rng.Intn(20) == 0 {
					m.Close()
					m = openTestMachine(t, m.cfg.Store, 0, 1)
				}
				if i%7 == 0 || i == steps-1 {
					compareLog(t, m, told, gone, now)
				}
			}
			if m.changeFloor == 0 || len(m.retained.Encode()) > 4<<10 {
				t.Errorf("the log begins at %d, its marks take %d bytes", m.changeFloor, len(m.retained.Encode()))
			}
		})
	}
}

// compareLog compares what a log has with all that was ever in it.
func compareLog(t *testing.T, m *Machine, told []logged, before uint64, now int64) {
	t.Helper()
	b := m.retained.Bounds
	var bytes uint64 // behind an entry
	for i := len(told) - 1; i >= 0; i-- {
		e := told[i]
		past := func(slack uint64) bool {
			entries, size, age := m.pos-e.pos, bytes, uint64(now-e.at)
			return b.Entries > 0 && entries >= b.Entries+slack*2*codec.MinMarkEntries || b.Bytes > 0 && size >= b.Bytes+slack*2*codec.MinMarkBytes ||
				b.Age > 0 && age >= uint64(b.Age.Microseconds())+slack*5_000_000
		}
		switch gone := e.pos <= m.changeFloor; {
		case gone && e.pos > before && !past(0):
			t.Fatalf("a change is gone that is within %+v: %d changes, %d bytes, %d µs behind it", b, m.pos-e.pos, bytes, now-e.at)
		case !gone && past(1):
			t.Fatalf("a change is there that is beyond %+v: %d changes, %d bytes, %d µs behind it", b, m.pos-e.pos, bytes, now-e.at)
		}
		bytes += e.bytes
	}
	stored := uint64(0)
	it, err := m.cfg.Store.NewIter(kv.PrefixSpan(codec.AppendLocalKey(nil, m.cfg.ID, codec.LocalChange)))
	must(t, err)
	defer it.Close()
	for ok := it.First(); ok; ok = it.Next() {
		v, err := it.Value()
		must(t, err)
		stored += uint64(len(it.Key()) + len(v))
	}
	must(t, it.Error())
	if says := m.retained.Written - m.retained.Marks[0].Written; says != stored {
		t.Fatalf("the log has %d bytes, and says %d", stored, says)
	}
}

// Where nobody writes, old changes go as well: the leader sees that they are due, and rests then.
func TestAnIdleChangeLogIsTrimmed(t *testing.T) {
	t.Parallel()
	w := newWorld(t, true, func(c *Config) { c.Shards, c.Retain = 1, graph.Retention{Age: time.Second} })
	w.add(w.edgeType("like"), 1, 2, 3)
	eventually(t, "the log is empty", func() bool {
		b, err := w.g.ChangeBounds(0)
		must(t, err)
		return b.Last > 0 && b.Floor == b.Last
	})
	v, err := w.g.viewOf(0)
	must(t, err)
	defer v.Release()
	if at := v.Retention.NextTrimTime(v.Position); at != counter.Never {
		t.Errorf("an empty log is looked at again at %d", at)
	}
}

// A child keeps its parent's bounds, and begins an own log.
func TestAChildHasTheBoundsOfItsParent(t *testing.T) {
	s := newShards(t, 1)
	s.apply(s.machines[0], true, codec.EncodeSetRetention(graph.Retention{Entries: 5000, Age: time.Hour}))
	for i := range 50 {
		s.mutate(s.like(graph.OpAdd, uint64(i+1), 7), true)
	}
	s.split(0, 1, half)
	for id, m := range s.machines {
		if m.retained.Bounds != (graph.Retention{Entries: 5000, Age: time.Hour}) || m.retained.Marks[0].Pos != m.changeFloor {
			t.Errorf("shard %d: %+v, the log begins at %d", id, m.retained, m.changeFloor)
		}
	}
	if c := s.machines[1]; c.changeFloor != c.pos || c.retained.Written != 0 {
		t.Errorf("the child's log begins at %d with %d bytes, its position is %d", c.changeFloor, c.retained.Written, c.pos)
	}
	s.restart(1)
	s.settle()
	s.check()
}

func FuzzRetained(f *testing.F) {
	r := codec.LogRetention{Bounds: graph.Retention{Entries: 5, Bytes: 6, Age: time.Second}, Written: 9, Marks: []codec.LogMark{{1, 2, 3}, {5, 2, 9}}}
	f.Add(r.Encode())
	f.Add([]byte{codec.RetainedVersion, 0, 0, 0})
	f.Fuzz(func(t *testing.T, row []byte) {
		r, err := codec.DecodeLogRetention(row)
		if err != nil {
			if !errors.Is(err, kv.ErrCorruption) {
				t.Error(err)
			}
			return
		}
		again, err := codec.DecodeLogRetention(r.Encode())
		if err != nil || fmt.Sprint(again) != fmt.Sprint(r) {
			t.Fatalf("%+v came back as %+v, %v", r, again, err)
		}
	})
}
