package router_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/proto/clocktest"
)

// readsOfShardZero has a call for each way in which the router reads. Each needs shard 0, and some need all shards.
var readsOfShardZero = map[string]func(context.Context, *router.Router) error{
	"Lookup": func(ctx context.Context, r *router.Router) error {
		return lookUpInShardZero(ctx, r, graph.MinimizeLatency)
	},
	"linearizable Lookup": func(ctx context.Context, r *router.Router) error {
		return lookUpInShardZero(ctx, r, graph.Linearizable)
	},
	"ListEdges": func(ctx context.Context, r *router.Router) error {
		q := graph.ListQuery{List: graphtest.LikesOfNote(vertexInShard(r, 2, 0).ID), Window: graph.AllTime()}
		_, err := r.ListEdges(ctx, graph.ReadOptions{}, q)
		return err
	},
	"VertexJobs": func(ctx context.Context, r *router.Router) error {
		_, err := r.VertexJobs(ctx, []graph.JobRequest{{Vertex: vertexInShard(r, 1, 0)}})
		return err
	},
	"ChangeRows": func(ctx context.Context, r *router.Router) error {
		_, err := r.ChangeRows(ctx, graph.ChangesRequest{After: 1})
		return err
	},
	"ChangeRows that waits for a change": func(ctx context.Context, r *router.Router) error {
		_, err := r.ChangeRows(ctx, graph.ChangesRequest{After: 1, Wait: time.Second})
		return err
	},
	"ChangeRows at the end of the log": func(ctx context.Context, r *router.Router) error {
		_, err := r.ChangeRows(ctx, graph.ChangesRequest{After: graph.ChangesNow})
		return err
	},
	"LastChanges": func(ctx context.Context, r *router.Router) error {
		return r.LastChanges(ctx, []graph.Slot{0}, func(graph.Slot, graph.ShardHead, graph.Position) {})
	},
	"Jobs": func(ctx context.Context, r *router.Router) error {
		_, err := r.Jobs(ctx)
		return err
	},
	"MayLoseData": func(ctx context.Context, r *router.Router) error {
		_, err := r.MayLoseData(ctx, r.Meta().Schema())
		return err
	},
	"ComputedCounters": func(ctx context.Context, r *router.Router) error {
		_, err := r.ComputedCounters(ctx, r.Meta().Schema())
		return err
	},
	"Ranking": func(ctx context.Context, r *router.Router) error {
		_, err := r.Ranking(ctx, r.Meta().Schema().Rankings()[0], 1)
		return err
	},
	"Totals": func(ctx context.Context, r *router.Router) error {
		_, err := r.Totals(ctx, r.Meta().Schema())
		return err
	},
}

func lookUpInShardZero(ctx context.Context, r *router.Router, level graph.ReadLevel) error {
	users := []uint64{vertexInShard(r, 1, 0).ID}
	_, err := storetest.HasEdges(ctx, r, graph.ReadOptions{Level: level}, 1, users, []uint64{1}, make([]bool, 1))
	return err
}

// emptyNode answers the reads that need all shards.
type emptyNode struct{ fakeReplica }

func (*emptyNode) ShardRanking(_ context.Context, q graph.RankingQuery) (graph.Ranking, error) {
	return graph.Ranking{Since: q.Since}, nil
}

func (*emptyNode) ShardTotals(context.Context, graph.TotalsQuery) (graph.Totals, error) {
	return nil, nil
}

// routerWithoutShardZero returns a router for two shards, whose voters are 0a, 0b, 0c and 1a, 1b, 1c. Its requests to
// the voters of shard 0 fail. cfg determines what it knows about the cause.
func routerWithoutShardZero(t *testing.T, cfg router.Config) *router.Router {
	schema, err := graph.ParseSchema([]byte(graph.DefaultSchema().YAML() + "rankings: [{name: a, count: like}]"))
	graphtest.Must(t, err)
	meta := graph.NewMetadata(graph.InitialOwners(2), graphtest.PageKey, time.Now)
	meta.ObserveSchema(schema)

	cfg.Local = gateway{meta: meta}
	cfg.Self = "gateway"
	cfg.Replicas = func(shard uint32) []string {
		return []string{fmt.Sprint(shard, "a"), fmt.Sprint(shard, "b"), fmt.Sprint(shard, "c")}
	}
	cfg.Service = func(node string) (router.Service, error) {
		if node[0] == '0' {
			return nil, graph.ErrUnreachable
		}
		return new(emptyNode), nil
	}
	return router.New(cfg)
}

func TestAllReadsGiveUpAlike(t *testing.T) {
	voters := []string{"0a", "0b", "0c", "1a", "1b", "1c"}
	stopped := func(shard uint32) error {
		if shard == 0 {
			return graph.ErrShardStopped
		}
		return nil
	}

	outages := []struct {
		name              string
		cfg               router.Config
		want              error
		shortest, longest time.Duration // on the test's fake clock
	}{
		{
			name: "lost majority",
			cfg:  router.Config{IsDown: func(node string) bool { return node == "0a" || node == "0b" }},
			want: graph.ErrShardDown,
		},
		{
			name: "stopped shard",
			cfg:  router.Config{Stopped: stopped},
			want: graph.ErrShardStopped,
		},
		{
			name:    "region that is cut off",
			cfg:     router.Config{Regions: &fakeRegions{isStandby: true, remote: voters, unreachable: voters}},
			want:    graph.ErrPrimaryUnreachable,
			longest: 50 * time.Millisecond,
		},
		{
			name:     "election",
			cfg:      router.Config{IsDown: func(node string) bool { return node == "0a" }},
			want:     graph.ErrUnreachable,
			shortest: graph.LeaderTimeout,
			longest:  graph.LeaderTimeout + 200*time.Millisecond,
		},
	}

	for _, outage := range outages {
		for name, read := range readsOfShardZero {
			t.Run(outage.name+"/"+name, func(t *testing.T) {
				clocktest.Run(t, func(t *testing.T) {
					start := time.Now()
					err := read(t.Context(), routerWithoutShardZero(t, outage.cfg))
					took := time.Since(start)
					if !errors.Is(err, outage.want) || took < outage.shortest || took > outage.longest {
						t.Errorf("got %q after %v, want %q after %v to %v",
							err, took, outage.want, outage.shortest, outage.longest)
					}

					// Watches rely on this to outlast any outage.
					if !graph.CanRetryRead(err) {
						t.Errorf("a reader cannot retry after %q", err)
					}
				})
			})
		}
	}
}
