package e2e

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/command"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/testenv"
)

// supersededText is part of the message with which a node of an earlier epoch exits.
const supersededText = "the cluster was recovered without this node"

// recoverCommandOn runs `lianad recover` on a stopped node.
func (n *clusterNode) recoverCommandOn(host node.Host, args ...string) (string, error) {
	args = slices.Concat([]string{"recover"}, args, []string{"--data-dir", n.dir})

	var stdout, stderr bytes.Buffer
	if code := command.Run(host, args, &stdout, &stderr); code != exitOK {
		return "", fmt.Errorf("lianad %v: exit code %d: %s%s", args, code, &stdout, &stderr)
	}
	return stdout.String(), nil
}

func (n *clusterNode) relaunch() *process { return n.launch("--peer-addr", n.peer) }

// promoteStopped starts stopped nodes and promotes them. It declares all other storage nodes to be lost.
func promoteStopped(ctx context.Context, survivors ...*clusterNode) (*pb.PromoteRegionResponse, error) {
	// A node without a quorum prints no startup line, so it must keep its addresses.
	var started []*daemon
	for _, node := range survivors {
		info := node.daemon().info
		started = append(started, node.launch("--peer-addr", node.peer, "--grpc-addr", info["grpc"]).connect(info))
	}

	var lost []string
	poll.Until(survivors[0].cluster.t, "the survivors reach each other", func() bool {
		cluster, err := started[0].cluster.GetCluster(ctx, &pb.GetClusterRequest{})
		lost = nil
		for _, n := range cluster.GetNodes() {
			isSame := func(node *clusterNode) bool { return node.peer == n.GetPeerAddr() }
			survives := slices.ContainsFunc(survivors, isSame)
			if survives && !n.GetReachable() {
				return false
			}
			if !survives && n.GetState() != "removed" && slices.Contains(n.GetRoles(), "storage") {
				lost = append(lost, n.GetId())
			}
		}
		return err == nil
	})

	resp, err := tryPromote(ctx, started[0], lost...)
	if err != nil {
		return nil, err
	}
	for i, node := range survivors {
		node.waitForStart(started[i].process)
	}
	return resp, nil
}

// Two nodes are each recovered as the only survivor. Both get epoch 1, but they must stay apart.
func TestSeparateRecoveriesDoNotMix(t *testing.T) {
	testenv.Integration(t)
	simulate(t, func(t *testing.T) {
		tc := startThreeNodes(t)
		tc.node(0).addLike(1, 1)
		tc.waitForCatchUp()
		for _, n := range tc.nodes {
			n.stop()
		}

		halves := tc.nodes[:2]
		tc.partition(0, 1)
		var tokens []string
		for i, n := range halves {
			if resp, err := promoteStopped(t.Context(), n); !strings.HasPrefix(resp.GetEpoch(), "1-") {
				t.Fatalf("the promotion of node %d returned %v, %v; want epoch 1", i, resp, err)
			}
			for user := range uint64(i + 1) {
				n.daemon().addLike(10+user, 1)
			}
			resp, err := n.daemon().graph.AddEdge(testCtx(t), &pb.AddEdgeRequest{Edge: like(1, 2)})
			if err != nil {
				t.Fatal(err)
			}
			tokens = append(tokens, resp.GetToken())
		}

		tc.proxy.heal()
		time.Sleep(30 * time.Second)
		for i, n := range halves {
			d := n.daemon()
			if got := d.countLikes(1); got != uint64(i+2) {
				t.Errorf("node %d counts %d likes, want %d", i, got, i+2)
			}

			cluster, err := d.cluster.GetCluster(testCtx(t), &pb.GetClusterRequest{})
			if err != nil || !strings.Contains(cluster.GetHealth().String(), "epoch_conflict") {
				t.Errorf("the health of node %d is %v, want an epoch conflict; error: %v", i, cluster.GetHealth(), err)
			}

			_, err = d.graph.CountEdges(testCtx(t), countWithToken(tokens[1-i]))
			if !hasReason(err, "WRONG_CLUSTER") {
				t.Errorf("node %d got a token of the other half and returned %v, want WRONG_CLUSTER", i, err)
			}
		}
	})
}

func countWithToken(token string) *pb.CountEdgesRequest {
	return &pb.CountEdgesRequest{Vertex: user(1), Type: "like", Consistency: &pb.Consistency{Token: token}}
}

// A promotion of nodes that were all stopped leaves out the others, and repeating it changes nothing.
func TestPromotionOfStoppedNodesCanBeRepeated(t *testing.T) {
	testenv.Integration(t)
	simulate(t, func(t *testing.T) {
		tc := startClusterWithReplication(t, 5, 5)
		tc.node(0).addLike(1, 1)
		tc.waitForCatchUp()
		for _, n := range tc.nodes {
			n.stop()
		}
		first, second, leftOut := tc.nodes[0], tc.nodes[1], tc.nodes[2]
		done, err := promoteStopped(t.Context(), first, second)
		if err != nil {
			t.Fatal(err)
		}

		// A survivor that was left out cannot be added afterward.
		leftOut.relaunch().wantExit(exitFailed, supersededText)

		// Repeating the command must not destroy the replicas that the cluster has rebuilt.
		for range 3 {
			tc.join()
		}
		tc.waitForStable()
		for _, n := range []*clusterNode{first, second} {
			if again := tc.promote(n); again.GetEpoch() != done.GetEpoch() {
				t.Errorf("node %s is in epoch %s, want %s", n.name, again.GetEpoch(), done.GetEpoch())
			}
		}
		tc.wantLikes(1, first, second)
	})
}
