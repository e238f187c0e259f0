package router_test

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/router"
)

// rankingNode leads every shard, and has the rankings of only one.
type rankingNode struct {
	gateway
	ready uint32
}

func (rankingNode) IsLeader(uint32) bool { return true }

func (n rankingNode) ShardRanking(_ context.Context, q graph.RankingQuery) (graph.Ranking, error) {
	if q.Shard.Shard != n.ready {
		return graph.Ranking{}, graph.ErrRankingNotReady
	}
	return graph.Ranking{Entries: []graph.RankedVertex{{ID: uint64(9 - n.ready), Count: 2}, {ID: 1, Count: 1}}}, nil
}

func TestRankingUsesAnyReplicaThatIsReady(t *testing.T) {
	schema, err := graph.ParseSchema([]byte(graph.DefaultSchema().YAML() + "rankings: [{name: a, count: like}]"))
	graphtest.Must(t, err)
	meta := graph.NewMetadata(graph.InitialOwners(2), graphtest.PageKey, time.Now)
	meta.ObserveSchema(schema)
	read := func(timeout time.Duration, replicas ...string) (graph.Ranking, error) {
		return router.New(router.Config{
			Local: rankingNode{gateway{meta: meta}, 0}, Self: "leader", Timeout: timeout,
			Replicas: func(uint32) []string { return replicas },
			Service:  func(string) (router.Service, error) { return rankingNode{ready: 1}, nil },
		}).Ranking(t.Context(), schema.Rankings()[0], 2)
	}
	got, err := read(time.Minute, "leader", "follower")
	want := []graph.RankedVertex{{ID: 8, Count: 2}, {ID: 9, Count: 2}}
	if err != nil || !slices.Equal(got.Entries, want) {
		t.Errorf("got %v and error %v, want %v", got.Entries, err, want)
	}
	if got, err := read(time.Millisecond, "leader"); !errors.Is(err, graph.ErrRankingNotReady) {
		t.Errorf("got %v and error %v, want ErrRankingNotReady", got.Entries, err)
	}
}

// droppingNode drops all rankings from its schema when it is asked for one.
type droppingNode struct {
	rankingNode
	next  *graph.Schema
	reads *atomic.Int64
}

func (n droppingNode) ShardRanking(context.Context, graph.RankingQuery) (graph.Ranking, error) {
	n.reads.Add(1)
	n.meta.ObserveSchema(n.next)
	return graph.Ranking{}, graph.ErrRankingNotReady
}

func TestRankingDoesNotWaitOnceItIsDropped(t *testing.T) {
	schema, err := graph.ParseSchema([]byte(graph.DefaultSchema().YAML() + "rankings: [{name: a, count: like}]"))
	graphtest.Must(t, err)
	next, err := schema.Successor(graph.DefaultSchema())
	graphtest.Must(t, err)
	meta := graph.NewMetadata(graph.InitialOwners(1), graphtest.PageKey, time.Now)
	meta.ObserveSchema(schema)

	var reads atomic.Int64
	r := router.New(router.Config{
		Local: droppingNode{rankingNode{gateway{meta: meta}, 0}, next, &reads}, Self: "leader", Timeout: time.Second,
		Replicas: func(uint32) []string { return []string{"leader"} },
	})
	_, err = r.Ranking(t.Context(), schema.Rankings()[0], 2)
	if !errors.Is(err, graph.ErrSchemaChanged) || reads.Load() != 1 {
		t.Errorf("got the error %v after %d reads, want ErrSchemaChanged after one", err, reads.Load())
	}
}
