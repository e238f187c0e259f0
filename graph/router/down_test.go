package router_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/router"
	"github.com/lianadb/liana/graph/storetest"
	"github.com/lianadb/liana/proto/clocktest"
)

// routerWithoutLeaders returns a router for two shards, whose voters are 0a, 0b, 0c and 1a, 1b, 1c. All of its
// requests fail. It adds the node of each to tried.
func routerWithoutLeaders(down []string, tried map[string]bool) *router.Router {
	g := gateway{meta: graph.NewMetadata(graph.InitialOwners(2), nil, time.Now)}
	g.meta.ObserveSchema(graph.DefaultSchema())

	return router.New(router.Config{
		Local: g,
		Self:  "gateway",
		Replicas: func(shard uint32) []string {
			return []string{fmt.Sprint(shard, "a"), fmt.Sprint(shard, "b"), fmt.Sprint(shard, "c")}
		},
		IsDown: func(node string) bool { return slices.Contains(down, node) },
		Service: func(node string) (router.Service, error) {
			tried[node] = true
			return nil, graph.ErrUnreachable
		},
	})
}

func vertexInShard(r *router.Router, vertexType graph.VertexType, shard uint32) graph.Vertex {
	v := graph.Vertex{Type: vertexType, ID: 1}
	for r.Meta().ShardOf(graph.SlotOf(v)) != shard {
		v.ID++
	}
	return v
}

func TestCallsDoNotWaitForAShardThatIsDown(t *testing.T) {
	cases := []struct {
		name   string
		down   []string
		isDown bool
	}{
		{"lost quorum", []string{"0a", "0b"}, true},
		{"election", []string{"0a"}, false},
		{"the router may be cut off", []string{"0a", "0b", "1a", "1b"}, false},
	}

	for _, tc := range cases {
		clocktest.Run(t, func(t *testing.T) {
			r := routerWithoutLeaders(tc.down, map[string]bool{})
			user, note := vertexInShard(r, 1, 0), vertexInShard(r, 2, 0)
			otherUser := vertexInShard(r, 1, 1)
			unlike := func(src graph.Vertex, wait graph.Wait) error {
				ms := []graph.Mutation{{Op: graph.OpDelete, Type: 1, Src: src.ID, Dst: note.ID}}
				_, _, err := r.Mutate(t.Context(), ms, wait)
				return err
			}
			check := func(name string, isDown bool, call func() error) {
				start := time.Now()
				err := call()
				took := time.Since(start)
				if err == nil || errors.Is(err, graph.ErrShardDown) != isDown || (took == 0) != isDown {
					t.Errorf("%s: %s: got %v after %v", tc.name, name, err, took)
				}
			}

			check("source", tc.isDown, func() error { return unlike(user, graph.WaitForward) })
			check("destination", tc.isDown, func() error { return unlike(otherUser, graph.WaitBoth) })
			check("only the forward edge", false, func() error { return unlike(otherUser, graph.WaitForward) })
			check("request to a leader", tc.isDown, func() error {
				_, err := r.MayLoseData(t.Context(), graph.DefaultSchema())
				return err
			})
			check("read", tc.isDown, func() error { return readLike(t, r, user) })
		})
	}
}

func TestReadTriesEveryVoterOfAShardThatIsDown(t *testing.T) {
	tried := map[string]bool{}
	r := routerWithoutLeaders([]string{"0a", "0b"}, tried)

	if err := readLike(t, r, vertexInShard(r, 1, 0)); !errors.Is(err, graph.ErrShardDown) || len(tried) != 3 {
		t.Errorf("got %v after trying %v, want ErrShardDown after trying three voters", err, tried)
	}
}

func readLike(t *testing.T, r *router.Router, user graph.Vertex) error {
	exists := make([]bool, 1)
	_, err := storetest.HasEdges(t.Context(), r, graph.ReadOptions{}, 1, []uint64{user.ID}, []uint64{1}, exists)
	return err
}
