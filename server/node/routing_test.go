package node_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/dictionary"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/simtest"
	"github.com/lianadb/liana/server/testenv"
)

// slotIn returns the slot of a vertex of feedSchema.
func slotIn(schema *graph.Schema, v *pb.Vertex) uint32 {
	vertexType, _ := schema.VertexType(v.Type)
	if schema.StringIDs(vertexType) {
		return uint32(dictionary.New(dictionary.Config{}, nil, nil).StringID(vertexType, v.Id).Slot())
	}
	return uint32(graph.SlotOf(graph.Vertex{Type: vertexType, ID: pb.IntID(v.Id)}))
}

// routingClient is a client of all nodes of a cluster with feedSchema.
type routingClient struct {
	t       *testing.T
	schema  *graph.Schema
	graph   pb.GraphClient
	cluster pb.ClusterClient
}

// read reads the page of a user or the likes of a comment.
func (c routingClient) read(v *pb.Vertex, opts ...grpc.CallOption) {
	if v.Type == "comment" {
		checked(c.graph.ListEdges(c.t.Context(), &pb.ListEdgesRequest{Vertex: v, Type: "liked_by"}, opts...))(c.t)
		return
	}

	notes := &pb.VertexBatch{Types: []string{"note"}, Ids: []string{"1"}}
	page := &pb.GetVerticesRequest{Vertices: notes, Viewer: v, ViewerEdges: []string{"like"}}
	checked(c.graph.GetVertices(c.t.Context(), page, opts...))(c.t)
}

// readFor keeps the client busy with routed reads.
func (c routingClient) readFor(d time.Duration) {
	const interval = 100 * time.Millisecond
	for range d / interval {
		c.read(userOf("1"))
		time.Sleep(interval)
	}
}

// replicasOf returns the sorted addresses of the nodes that store a vertex.
func (c routingClient) replicasOf(v *pb.Vertex) (addrs []string) {
	status := checked(c.cluster.GetCluster(c.t.Context(), &pb.GetClusterRequest{}))(c.t)
	slot := slotIn(c.schema, v)
	i := slices.IndexFunc(status.Shards, func(s *pb.ClusterShard) bool {
		return !s.Catalog && s.FirstSlot <= slot && slot <= s.LastSlot
	})
	for _, n := range status.Nodes {
		if slices.ContainsFunc(status.Shards[i].Replicas, func(r *pb.ClusterReplica) bool { return r.Node == n.Id }) {
			addrs = append(addrs, n.GrpcAddr)
		}
	}
	slices.Sort(addrs)
	return addrs
}

// wantReadsOnReplicas checks that the reads of some vertices reach all of their replicas and no other node. It returns
// the different sets of replicas.
func (c routingClient) wantReadsOnReplicas(when string) []string {
	c.t.Helper()
	sets := map[string]bool{}
	for i := range 4 {
		for _, v := range []*pb.Vertex{userOf(fmt.Sprint(i)), {Type: "comment", Id: fmt.Sprint("c", i)}} {
			used := map[string]bool{}
			for range 400 { // A replica that was busy with another shard gets none of the first reads.
				var p peer.Peer
				c.read(v, grpc.Peer(&p))
				used[p.Addr.String()] = true
			}

			got, want := slices.Sorted(maps.Keys(used)), c.replicasOf(v)
			if !slices.Equal(got, want) {
				c.t.Fatalf("%s: the reads of %v went to %v, want %v", when, v, got, want)
			}
			sets[fmt.Sprint(want)] = true
		}
	}
	return slices.Sorted(maps.Keys(sets))
}

func TestReadsFollowTheirShard(t *testing.T) {
	simtest.Run(t, func(t *testing.T, sim *simtest.Cluster) {
		cfg := client.Config{Dial: sim.Network.Dial}
		sim.Start(5, func(i int, c *node.Config) {
			cfg.Addrs = append(cfg.Addrs, c.GRPCAddr)
			c.Cluster.ReadReplicas = 0
			if i == 0 {
				c.Shards, c.Schema = 1, testenv.WriteFile(t, "schema.yaml", feedSchema)
			}
		})
		conn := checked(client.Dial(cfg))(t)
		defer conn.Close()
		schema := checked(graph.ParseSchema([]byte(feedSchema)))(t)
		c := routingClient{t, schema, pb.NewGraphClient(conn), pb.NewClusterClient(conn)}

		// Two nodes get no calls, so they end their streams meanwhile.
		c.readFor(45 * time.Second)
		c.wantReadsOnReplicas("with one shard")

		receiveAll(t, checked(c.cluster.SplitShard(t.Context(), &pb.SplitShardRequest{}))(t))
		receiveAll(t, checked(c.cluster.Rebalance(t.Context(), &pb.RebalanceRequest{}))(t))
		c.readFor(5 * time.Second)
		if sets := c.wantReadsOnReplicas("after a split and moves"); len(sets) != 2 {
			t.Errorf("got the replicas %v, want different ones for the two shards", sets)
		}
	})
}

func TestOnlyTheLeaderSendsAHintForAnIncrement(t *testing.T) {
	simulate(t, func(t *testing.T, c *simCluster) {
		nodes := c.startVoters(nil)
		schema := checked(graph.ParseSchema([]byte(feedSchema)))(t)
		vertices := []*pb.Vertex{noteOf("1"), noteOf("2"), {Type: "comment", Id: "a"}, {Type: "comment", Id: "7"}}
		for _, v := range vertices {
			req := &pb.IncrByRequest{
				Increment: &pb.Increment{Counter: &pb.CounterRef{Vertex: v, Metric: "views"}, Delta: 1},
			}

			var hints []*pb.WriteHint
			untilSuccess(t, func() error { // Leaders may move between two calls.
				hints = nil
				for _, n := range nodes {
					resp, err := n.counters.IncrBy(t.Context(), req)
					if err != nil {
						return err
					}
					if resp.Hint != nil {
						hints = append(hints, resp.Hint)
					}
				}
				if len(hints) != 1 {
					return fmt.Errorf("%d nodes sent a hint for %v, want 1", len(hints), v)
				}
				return nil
			})

			first := slotIn(schema, v) / 1024 * 1024
			if h := hints[0]; h.FirstSlot != first || h.LastSlot != first+1023 || h.StringIds != (v.Type == "comment") {
				t.Errorf("got the hint %v for %v, whose shard starts at slot %d", h, v, first)
			}
		}
	})
}
