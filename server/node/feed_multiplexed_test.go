package node_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/proto/callmux"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/node"
)

// multiplexedConn sends every unary call on a multiplexed stream.
type multiplexedConn struct {
	*grpc.ClientConn
	t   *testing.T
	mux *callmux.Client
}

func dialMultiplexed(t *testing.T, n feedNode) multiplexedConn {
	conn, err := grpc.NewClient(n.Info().GRPCAddr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })

	mux := callmux.NewClient(conn, callmux.ClientConfig{})
	t.Cleanup(mux.Close)
	return multiplexedConn{ClientConn: conn, t: t, mux: mux}
}

func (c multiplexedConn) Invoke(ctx context.Context, method string, req, reply any, _ ...grpc.CallOption) (err error) {
	poll.UntilSuccess(c.t, "the call is multiplexed", func() error {
		var sent bool
		if sent, err = c.mux.TryInvoke(ctx, method, req.(proto.Message), reply.(proto.Message)); !sent {
			return errors.New("the call was declined")
		}
		return nil
	})
	return err
}

// The server reuses the decoded request and the response of an earlier multiplexed call that asked for the same
// columns. This test checks that no ID, value or outdated name carries over from one call to the next.
func TestGetVerticesReusesQueries(t *testing.T) {
	n := startFeedNode(t, func(*node.Config) {})
	conn := dialMultiplexed(t, n)
	n.GraphClient = pb.NewGraphClient(conn)
	m := newFeedModel()

	// checkPages sends req with several numbers of vertices and several viewers.
	checkPages := func(req *pb.GetVerticesRequest, vertexType string) {
		for range 4 {
			req.Vertices = &pb.VertexBatch{Types: []string{vertexType}}
			for range 1 + m.rng.IntN(8) {
				req.Vertices.Ids = append(req.Vertices.Ids, feedVertex(m.pick(5, vertexType)).Id)
			}
			req.Viewer = feedVertex(m.pick(5, req.Viewer.Type))
			m.check(t, n, req)
		}
	}
	for range 30 {
		m.write(t, n)
		checkPages(m.request(), "user")
		checkPages(feedPage("note", 0), "note")
		checkPages(feedPage("comment", 0), "comment")
	}

	// A query must not outlive the schema in which its names were resolved.
	renamed := strings.Replace(feedSchema, "{name: favorite,", "{name: bookmark, renamed_from: favorite,", 1)
	untilSuccess(t, func() error {
		_, err := pb.NewAdminClient(conn.ClientConn).PutSchema(t.Context(), &pb.PutSchemaRequest{Yaml: renamed})
		return err
	})
	for range 4 {
		_, err := n.GetVertices(t.Context(), feedPage("comment", 3))
		if status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "viewer_edges[1]") {
			t.Fatalf("a read of the old name returned %v, want InvalidArgument", err)
		}
	}
}
