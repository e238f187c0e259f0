package e2e

import (
	"maps"
	"slices"
	"syscall"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	pb "github.com/lianadb/liana/proto/liana/v1"
	peerv1 "github.com/lianadb/liana/proto/peer/v1"
)

// The peer port rejects new requests while it drains. Shards that the node still led during that
// time would be unavailable.
func TestShutdownTransfersLeadershipBeforeClosingPeerPort(t *testing.T) {
	simulate(t, testShutdownTransfersLeadershipBeforeClosingPeerPort)
}

func testShutdownTransfersLeadershipBeforeClosingPeerPort(t *testing.T) {
	tc := startThreeNodes(t)
	at := tc.busiestLeader()
	id, n := tc.id(at), tc.nodes[at]
	c, err := grpc.NewClient(n.peer, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(dialNode))
	if err != nil {
		t.Fatal(err)
	}
	// A call whose request is never sent lasts until the port closes its connections.
	stream, err := c.NewStream(testCtx(t), &grpc.StreamDesc{ClientStreams: true},
		peerv1.Cluster_GetReplicas_FullMethodName)
	if err != nil {
		t.Fatal(err)
	}
	// Any response to a later call shows that the node has received the first one.
	_, _ = peerv1.NewClusterClient(c).GetReplicas(testCtx(t), &peerv1.GetReplicasRequest{})
	ended := make(chan error, 1)
	go func() { ended <- stream.RecvMsg(new(peerv1.GetReplicasResponse)) }()
	d := n.markDown()
	d.signal(syscall.SIGTERM)
	tc.await("the other nodes lead all shards", func(a *pb.GetClusterResponse) bool {
		return allHaveLeaders(a) && !slices.Contains(slices.Collect(maps.Values(leaders(a))), id)
	})
	if len(ended) > 0 {
		t.Error("the peer port closed before the leaders had moved")
	}
	d.wantExit(exitOK)
	t.Logf("the long call ended with: %v", <-ended)
	if err := c.Close(); err != nil {
		t.Error(err)
	}
}
