package node_test

import (
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/activity"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/simtest"
)

// A read must count once, whether the gateway's copy or storage serves it.
func TestHotVerticesIncludeCachedReads(t *testing.T) {
	simulate(t, func(t *testing.T, c *simCluster) {
		ctx := testContext(t)
		c.add(func(m *simtest.Machine) { m.Config.Cluster.Replication = 1 })
		gateway := c.add(func(m *simtest.Machine) { m.Config.Cluster.Roles = node.RoleGateway })
		checked(0, gateway.WaitReady(ctx))(t)

		const reads = 4000
		for range reads {
			cached := &pb.CountEdgesRequest{Vertex: noteOf("7"), Type: "like", Direction: pb.Direction_IN}
			checked(gateway.CountEdges(ctx, cached))(t)

			windowed := &pb.CountEdgesRequest{
				Vertex: noteOf("8"), Type: "like", Direction: pb.Direction_IN,
				Window: &pb.Window{Since: new(int64(1e15))},
			}
			checked(gateway.CountEdges(ctx, windowed))(t)
			time.Sleep(100 * time.Microsecond)
		}
		time.Sleep(activity.SampleInterval + time.Second)

		conn := checked(grpc.NewClient(c.machines[1].Config.GRPCAddr,
			grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(c.Network.Dial)))(t)
		defer conn.Close()

		got := map[string]uint32{}
		hot := checked(toolsv1.NewActivityClient(conn).ListHotVertices(ctx, new(toolsv1.ListHotVerticesRequest)))(t)
		for _, v := range hot.GetHotVertices() {
			got[v.GetVertex().GetId()] += v.GetReads()
		}

		// The bounds are eight standard deviations of the sample.
		for _, id := range []string{"7", "8"} {
			if got[id] < reads/2 || got[id] > reads*3/2 {
				t.Errorf("note %s has %d reads, want about %d", id, got[id], reads)
			}
		}
	})
}
