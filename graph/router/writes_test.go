package router_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/kv"
)

// scriptedLeader leads every shard and returns the given results in order. A result without an
// outcome fails the whole call.
type scriptedLeader struct {
	gateway
	script []graph.MutationResult
}

func (*scriptedLeader) IsLeader(uint32) bool      { return true }
func (*scriptedLeader) CanServeStale(uint32) bool { return true }

func (l *scriptedLeader) Mutate(context.Context, []graph.Mutation, graph.Wait) ([]graph.MutationResult, *graph.Token, error) {
	next := l.script[0]
	if l.script = l.script[1:]; next.Outcome == 0 {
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
		"failed retry":       {"id", script{unknown, {Outcome: graph.Failed, Err: context.Canceled}}, kv.ErrOutcomeUnknown},
		"final rejection":    {"id", script{unknown, {Outcome: graph.Failed, Err: graph.ErrHidden}}, graph.ErrHidden},
	} {
		l := &scriptedLeader{gateway{meta: graph.NewMetadata(0, graph.InitialOwners(1), nil, time.Now)}, tc.script}
		l.meta.ObserveSchema(graph.DefaultSchema())
		ms := []graph.Mutation{{Op: graph.OpAdd, Type: 1, Src: 1, Dst: 2, RequestID: tc.requestID}}
		res, _, err := router.New(router.Config{Local: l}).Mutate(t.Context(), ms, graph.WaitBoth)
		if err != nil || !errors.Is(res[0].Err, tc.want) || len(l.script) > 0 {
			t.Errorf("%s: got %v, %v with %d attempts left; want %v", name, res, err, len(l.script), tc.want)
		}
	}
}
