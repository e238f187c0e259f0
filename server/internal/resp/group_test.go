package resp

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/admission"
	"github.com/lianadb/liana/kv/counter"
	"github.com/lianadb/liana/proto/clocktest"
)

// groupBackend has two shards. Unless it has a hook, the result of an edit is its value.
type groupBackend struct {
	Backend
	hook func(es []graph.CounterEdit) ([]graph.EditResult, error)

	mu    sync.Mutex
	sizes []int // of the calls
}

func (*groupBackend) Owners() graph.Owners { return graph.InitialOwners(2) }

func (b *groupBackend) EditCounters(_ context.Context, es []graph.CounterEdit) ([]graph.EditResult, error) {
	b.mu.Lock()
	b.sizes = append(b.sizes, len(es))
	b.mu.Unlock()

	if b.hook != nil {
		if results, err := b.hook(es); results != nil || err != nil {
			return results, err
		}
	}

	results := make([]graph.EditResult, len(es))
	for i := range es {
		results[i].Value = es[i].Value
	}
	return results, nil
}

// increments returns an edit on the given shard for each value.
func increments(shard int, values ...int64) (es []graph.CounterEdit) {
	owners := graph.InitialOwners(2)
	ref := graph.CounterRef{Key: "k"}
	for owners.OfSlot(ref.Slot()).Shard != owners[shard].Shard {
		ref.Key += "k"
	}

	for _, v := range values {
		es = append(es, graph.CounterEdit{Counter: ref, Kind: counter.Add, Value: v})
	}
	return es
}

// memberWrite is a write that finds an open group.
type memberWrite struct {
	ctx     context.Context
	version uint64
	edits   []graph.CounterEdit

	values []int64
	err    error
}

// writeWithGroup starts a group with an edit of the value 0, makes the writes while it is open, and then sends it.
func writeWithGroup(backend *groupBackend, writes ...*memberWrite) (panicked any) {
	var groups writeGroups
	key := groupKey{schemaVersion: 1, shard: backend.Owners()[0].Shard}
	g, _ := groups.join(key, increments(0, 0))

	var members sync.WaitGroup
	defer members.Wait()
	for _, w := range writes {
		members.Go(func() {
			var results []graph.EditResult
			results, w.err = groups.editCounters(w.ctx, backend, w.version, w.edits)
			for _, r := range results {
				w.values = append(w.values, r.Value)
				w.err = errors.Join(w.err, r.Err)
			}
		})
		synctest.Wait()
	}

	defer func() { panicked = recover() }()
	groups.send(context.Background(), backend, g)
	return nil
}

func TestWritesShareAGroupOnlyIfItSuitsThem(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		ctx := context.Background()
		limited, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()

		writes := []*memberWrite{
			{ctx: ctx, version: 1, edits: increments(0, 1, 2, 3)},
			{ctx: limited, version: 1, edits: increments(0, 4)},
			{ctx: context.WithValue(ctx, admission.CallerKey{}, "other"), version: 1, edits: increments(0, 5)},
			{ctx: ctx, version: 2, edits: increments(0, 6)},
			{ctx: ctx, version: 1, edits: increments(1, 7)},
			{ctx: ctx, version: 1, edits: append(increments(0, 8), increments(1, 9)...)},
			{ctx: ctx, version: 1, edits: increments(0, make([]int64, maxMemberEdits+1)...)},
			{ctx: ctx, version: 1, edits: increments(0, 10)},
		}
		backend := new(groupBackend)
		writeWithGroup(backend, writes...)

		if want := []int{1, 1, 1, 1, 2, maxMemberEdits + 1, 5}; !slices.Equal(backend.sizes, want) {
			t.Errorf("got calls of the sizes %v, want %v", backend.sizes, want)
		}
		for i, w := range writes {
			matches := func(v int64, e graph.CounterEdit) bool { return v == e.Value }
			if w.err != nil || !slices.EqualFunc(w.values, w.edits, matches) {
				t.Errorf("write %d: got %v, %v", i, w.values, w.err)
			}
		}
	})
}

func TestWriteOfAGroupFailsOnlyForItsOwnReasons(t *testing.T) {
	const bad = 13
	invalid := graph.Invalidf("value", "another one", "is unlucky")

	for name, tc := range map[string]struct {
		fail          func(n int) ([]graph.EditResult, error) // for a call with the bad edit
		good, culprit error
		calls         int
	}{
		"invalid batch": {
			fail:    func(int) ([]graph.EditResult, error) { return nil, invalid },
			culprit: invalid,
			calls:   3,
		},
		"invalid on another node": {
			fail: func(n int) ([]graph.EditResult, error) {
				return slices.Repeat([]graph.EditResult{{Err: invalid}}, n), nil
			},
			culprit: invalid,
			calls:   3,
		},
		"unknown outcome": {
			fail:    func(int) ([]graph.EditResult, error) { return nil, graph.ErrConnectionLost },
			good:    graph.ErrConnectionLost,
			culprit: graph.ErrConnectionLost,
			calls:   1,
		},
		"overload": {
			fail:    func(int) ([]graph.EditResult, error) { return nil, admission.ErrOverloaded },
			good:    admission.ErrOverloaded,
			culprit: admission.ErrOverloaded,
			calls:   1,
		},
	} {
		t.Run(name, func(t *testing.T) {
			clocktest.Run(t, func(t *testing.T) {
				backend := &groupBackend{hook: func(es []graph.CounterEdit) ([]graph.EditResult, error) {
					if slices.ContainsFunc(es, func(e graph.CounterEdit) bool { return e.Value == bad }) {
						return tc.fail(len(es))
					}
					return nil, nil
				}}
				good := &memberWrite{ctx: context.Background(), version: 1, edits: increments(0, 1)}
				culprit := &memberWrite{ctx: context.Background(), version: 1, edits: increments(0, bad)}
				writeWithGroup(backend, good, culprit)

				if !errors.Is(good.err, tc.good) || !errors.Is(culprit.err, tc.culprit) {
					t.Errorf("got %v and %v, want %v and %v", good.err, culprit.err, tc.good, tc.culprit)
				}
				if len(backend.sizes) != tc.calls {
					t.Errorf("got calls of the sizes %v, want %d calls", backend.sizes, tc.calls)
				}
			})
		})
	}
}

func TestPanicOfAGroupReachesOnlyItsSender(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		backend := &groupBackend{hook: func([]graph.CounterEdit) ([]graph.EditResult, error) { panic("bug") }}
		other := &memberWrite{ctx: context.Background(), version: 1, edits: increments(0, 1)}

		if panicked := writeWithGroup(backend, other); fmt.Sprint(panicked) != "bug" {
			t.Errorf("the sender has recovered %v", panicked)
		}
		if !graph.IsOutcomeUnknown(other.err) || len(backend.sizes) != 1 {
			t.Errorf("got %v after %d calls, want an unknown outcome after one", other.err, len(backend.sizes))
		}
	})
}

func TestConnectionsShareDeadlinesAndKeepMostOfTheirTimeout(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		const limit = time.Second
		busy := sharedTimeout{limit: limit, origin: time.Now()}
		defer busy.stop()

		for range 50 {
			fresh := sharedTimeout{limit: limit, origin: busy.origin}
			deadline, _ := busy.get(t.Context(), time.Now()).Deadline()
			other, _ := fresh.get(t.Context(), time.Now()).Deadline()
			fresh.stop()

			if left := time.Until(deadline); left > limit || left < limit-limit/8 || deadline != other {
				t.Errorf("a batch has %v of %v, and one of a new connection has %v", left, limit, time.Until(other))
			}
			time.Sleep(limit / 30)
		}
	})
}
