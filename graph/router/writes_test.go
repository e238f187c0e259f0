package router_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

// scriptedLeader leads every shard and returns the given results in order. A result without an
// outcome fails the whole call.
type scriptedLeader struct {
	gateway
	script []graph.MutationResult
}

func (*scriptedLeader) IsLeader(uint32) bool      { return true }
func (*scriptedLeader) CanServeStale(uint32) bool { return true }

func (*scriptedLeader) LocalVertexState(graph.Vertex) graph.VertexState { return graph.VertexActive }

func (l *scriptedLeader) Mutate(
	context.Context, []graph.Mutation, graph.Wait,
) ([]graph.MutationResult, *graph.Token, error) {
	next := l.script[0]
	l.script = l.script[1:]
	if next.Outcome == 0 {
		return nil, nil, next.Err
	}
	return []graph.MutationResult{next}, nil, nil
}

func TestLocalWriteIsRetriedOnlyIfSafe(t *testing.T) {
	type script = []graph.MutationResult
	var (
		changed = graph.MutationResult{Outcome: graph.Changed}
		unknown = graph.MutationResult{Outcome: graph.Unknown, Err: kv.ErrOutcomeUnknown}
	)
	for name, tc := range map[string]struct {
		requestID string
		script    script
		want      error
	}{
		"lost leadership":    {"", script{{Outcome: graph.Failed, Err: kv.ErrNotLeader}, changed}, nil},
		"retryable call":     {"", script{{Err: kv.ErrNotLeader}, changed}, nil},
		"unknown without ID": {"", script{unknown}, kv.ErrOutcomeUnknown},
		"unknown with ID":    {"id", script{unknown, changed}, nil},
		"rejected retry":     {"id", script{unknown, {Err: graph.ErrBacklogged}}, kv.ErrOutcomeUnknown},
		"failed retry": {
			"id", script{unknown, {Outcome: graph.Failed, Err: context.Canceled}}, kv.ErrOutcomeUnknown,
		},
		"expired call":    {"id", script{{Outcome: graph.Unknown, Err: graph.ErrCallExpired}}, graph.ErrCallExpired},
		"final rejection": {"id", script{unknown, {Outcome: graph.Failed, Err: graph.ErrHidden}}, graph.ErrHidden},
	} {
		l := &scriptedLeader{gateway{meta: graph.NewMetadata(graph.InitialOwners(1), nil, time.Now)}, tc.script}
		l.meta.ObserveSchema(graph.DefaultSchema())
		ms := []graph.Mutation{{Op: graph.OpAdd, Type: 1, Src: 1, Dst: 2, ID: graph.WriteID{Request: tc.requestID}}}
		res, _, err := router.New(router.Config{Local: l}).Mutate(t.Context(), ms, graph.WaitBoth)
		if err != nil || !errors.Is(res[0].Err, tc.want) || len(l.script) > 0 {
			t.Errorf("%s: got %v, %v with %d attempts left; want %v", name, res, err, len(l.script), tc.want)
		}
	}
}

func (l *scriptedLeader) VertexJobs(context.Context, []graph.JobRequest) ([]graph.JobResult, error) {
	next := l.script[0]
	l.script = l.script[1:]
	return []graph.JobResult{{Err: next.Err}}, nil
}

func TestVertexJobIsRetriedOnlyIfSafe(t *testing.T) {
	for name, tc := range map[string]struct {
		id     graph.WriteID
		errors []error // of each expected attempt
		want   error
	}{
		"lost leadership":    {graph.WriteID{}, []error{kv.ErrNotLeader, nil}, nil},
		"unknown without ID": {graph.WriteID{}, []error{kv.ErrOutcomeUnknown}, kv.ErrOutcomeUnknown},
		"unknown with ID":    {graph.WriterCall(0, 1, 1, 0), []error{kv.ErrOutcomeUnknown, nil}, nil},
		"expired call":       {graph.WriterCall(0, 1, 1, 0), []error{graph.ErrCallExpired}, graph.ErrCallExpired},
		"temporary rejection of a retry": {
			graph.WriterCall(0, 1, 1, 0), []error{kv.ErrOutcomeUnknown, graph.ErrTooManyJobs}, kv.ErrOutcomeUnknown,
		},
		"final rejection of a retry": {
			graph.WriterCall(0, 1, 1, 0), []error{kv.ErrOutcomeUnknown, graph.ErrVertexBusy}, graph.ErrVertexBusy,
		},
	} {
		l := &scriptedLeader{gateway: gateway{meta: graph.NewMetadata(graph.InitialOwners(1), nil, time.Now)}}
		l.meta.ObserveSchema(graph.DefaultSchema())
		for _, err := range tc.errors {
			l.script = append(l.script, graph.MutationResult{Err: err})
		}

		req := graph.JobRequest{Op: graph.VertexHide, Vertex: graph.Vertex{Type: 1, ID: 1}, ID: tc.id}
		_, err := storetest.VertexJob(t.Context(), router.New(router.Config{Local: l}), req)
		if !errors.Is(err, tc.want) || len(l.script) > 0 {
			t.Errorf("%s: got %v with %d attempts left; want %v", name, err, len(l.script), tc.want)
		}
	}
}

// scriptedEditor leads every shard. Each call takes the next step, which has one error for each edit
// that the call must carry, or fails as a whole.
type scriptedEditor struct {
	scriptedLeader
	steps []editStep
	sent  []string // keys of each call
}

type editStep struct {
	call  error
	items []error
}

func (s *scriptedEditor) EditCounters(_ context.Context, es []graph.CounterEdit) ([]graph.EditResult, error) {
	step, keys := s.steps[0], ""
	for _, e := range es {
		keys += e.Counter.Key
	}
	s.steps = s.steps[1:]
	s.sent = append(s.sent, keys)
	if step.call != nil {
		return nil, step.call
	}
	results := make([]graph.EditResult, len(es))
	for i := range results {
		results[i].Err = step.items[i]
	}
	return results, nil
}

func TestOnlyUnfinishedWritesOfBatchAreRetried(t *testing.T) {
	unknown, moved, refused := kv.ErrOutcomeUnknown, kv.ErrNotLeader, graph.ErrBacklogged
	items := func(errs ...error) editStep { return editStep{items: errs} }
	for name, tc := range map[string]struct {
		requestID string
		steps     []editStep
		sent      string
		want      editStep
	}{
		"rejected call": {"id", []editStep{{call: refused}}, "abc", editStep{call: refused}},
		"rejected after a referral": {
			"id", []editStep{items(moved, moved, moved), {call: refused}}, "abc abc", editStep{call: refused},
		},
		"without an ID": {"", []editStep{items(nil, unknown, moved), items(nil)}, "abc c", items(nil, unknown, nil)},
		"with an ID": {
			"id", []editStep{items(nil, unknown, moved), {call: moved}, items(nil, nil)}, "abc bc bc",
			items(nil, nil, nil),
		},
		"rejected retry": {
			"id", []editStep{items(nil, unknown, moved), {call: refused}}, "abc bc", items(nil, unknown, refused),
		},
		"lost response, then rejected": {
			"id", []editStep{{call: moved}, {call: unknown}, {call: refused}}, "abc abc abc",
			items(unknown, unknown, unknown),
		},
		"final rejection": {
			"id", []editStep{items(unknown, unknown, unknown), items(nil, graph.ErrOverflow, graph.ErrIDTooOld)},
			"abc abc",
			items(nil, graph.ErrOverflow, unknown),
		},
	} {
		l := &scriptedEditor{steps: tc.steps}
		l.meta = graph.NewMetadata(graph.InitialOwners(1), nil, time.Now)
		l.meta.ObserveSchema(graph.DefaultSchema())
		var es []graph.CounterEdit
		for _, key := range []string{"a", "b", "c"} {
			es = append(es, graph.CounterEdit{
				Counter: graph.CounterRef{Key: key}, Kind: counter.Add, ID: graph.WriteID{Request: tc.requestID},
			})
		}
		res, err := router.New(router.Config{Local: l}).EditCounters(t.Context(), es)
		same := slices.EqualFunc(res, tc.want.items,
			func(r graph.EditResult, want error) bool { return errors.Is(r.Err, want) })
		if sent := strings.Join(l.sent, " "); !same || !errors.Is(err, tc.want.call) || sent != tc.sent {
			t.Errorf("%s: got %+v, %v after sending %q; want %v after %q", name, res, err, sent, tc.want, tc.sent)
		}
	}
}

// recordingEditor accepts or rejects all edits, and records their values in the order of arrival.
type recordingEditor struct {
	router.Service
	err    error
	values *[]int64
}

func (e recordingEditor) EditCounters(_ context.Context, es []graph.CounterEdit) ([]graph.EditResult, error) {
	if e.err != nil {
		return nil, e.err
	}

	for _, edit := range es {
		*e.values = append(*e.values, edit.Value)
	}
	return make([]graph.EditResult, len(es)), nil
}

// The retries of a batch are collected from several nodes, and must still arrive in the caller's order.
func TestRetriedWritesKeepTheirOrder(t *testing.T) {
	g := gateway{meta: graph.NewMetadata(graph.InitialOwners(3), nil, time.Now)}
	g.meta.ObserveSchema(graph.DefaultSchema())

	var edits []graph.CounterEdit
	var got, want []int64
	for i := range int64(20) {
		ref := graph.CounterRef{Key: fmt.Sprint("k", i)}
		edits = append(edits, graph.CounterEdit{Counter: ref, Kind: counter.Put, Value: i})
		if g.meta.ShardOf(ref.Slot()) != 2 {
			want = append(want, i)
		}
	}

	// The former leaders of shards 0 and 1 refer to the same new leader. Shard 2 needs no retry.
	nodes := map[string]router.Service{
		"node0": recordingEditor{err: &graph.MovedError{Shard: 0, Leader: "new"}},
		"node1": recordingEditor{err: &graph.MovedError{Shard: 1, Leader: "new"}},
		"node2": recordingEditor{values: new([]int64)},
		"new":   recordingEditor{values: &got},
	}
	r := router.New(router.Config{
		Local:    g,
		Self:     "gateway",
		Replicas: func(shard uint32) []string { return []string{fmt.Sprint("node", shard)} },
		Service:  func(node string) (router.Service, error) { return nodes[node], nil },
	})

	if _, err := r.EditCounters(t.Context(), edits); err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(got, want) {
		t.Errorf("the new leader received %v, want %v", got, want)
	}
}

func TestSingleMutationsGetTheirOwnTokens(t *testing.T) {
	pair := storetest.NewPair(t)
	def, _ := graph.DefaultSchema().EdgeTypeByID(1)
	ms := make([]graph.Mutation, 2*graph.MaxTokenSlots) // A shared token would overflow.
	for i := range ms {
		ms[i] = graph.Mutation{Op: graph.OpAdd, Type: def.ID, Src: uint64(i), Dst: uint64(i), Single: true}
	}
	results, _, err := pair.Routers[0].Mutate(t.Context(), ms, graph.WaitBoth)
	if err != nil {
		t.Fatal(err)
	}
	for i, r := range results {
		src, dst := graph.SlotOf(def.ForwardList(ms[i].Src).Vertex), graph.SlotOf(def.InverseList(ms[i].Dst).Vertex)
		pending := len(r.Token.Pending) == 1 && r.Token.Pending[0].Dst == dst
		coversInverse := r.Token.Position(dst) != 0 || pending
		if r.Token.Overflow || len(r.Token.Seen) > 2 || r.Token.Position(src) == 0 || !coversInverse {
			t.Errorf("mutation %d in slots %d and %d: got the token %+v", i, src, dst, r.Token)
		}
	}
}

// Two nodes would apply the writes of one vertex in any order.
func TestSplitDoesNotDivideWritesOfOneSlot(t *testing.T) {
	pair := storetest.NewPair(t)
	nodes := pair.Routers[0].CountNodesForWrites(2, func(i int) graph.Slot {
		if i == 1 {
			pair.Nodes[0].Store.Meta().ObserveOwners(graph.Owners{{First: 3000, Last: 3071, Shard: 5, Version: 1}})
		}
		return 3000
	})
	if nodes != 1 {
		t.Errorf("the writes go to %d nodes, want 1", nodes)
	}
}
