package e2e

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/clustertest"
)

// regionDelay is the time that a message needs from one region to another.
const regionDelay = 50 * time.Millisecond

// startRegions starts four shards on three nodes in the primary region east, which are nodes 0 to 2, and then the
// given number of nodes in the standby region west. It waits until the standby has all its copies.
func startRegions(t *testing.T, standbyNodes int, args ...string) *testCluster {
	t.Helper()
	if simulation == nil {
		testenv.Integration(t)
	}

	tc := newEmptyCluster(t, args...)
	first := tc.addNodeIn("east", "--await-init", "--replication", "3", "--shards", "4")
	first.Init(t)
	for range 2 {
		tc.addNodeIn("east", "--join", first.peer)
	}
	tc.waitForStable()

	for range standbyNodes {
		tc.addNodeIn("west", "--join", first.peer)
	}
	tc.connectRegions()
	tc.waitForRegions("east", "west", min(standbyNodes, 3))

	return tc
}

// addNodeIn is like addNode, but the node has a region, also after a restart.
func (tc *testCluster) addNodeIn(region string, args ...string) *clusterNode {
	tc.t.Helper()
	n := tc.addNode(append(args, "--region", region)...)
	n.args = append(n.args, "--region", region)
	return n
}

// region returns the node's region, or "".
func (n *clusterNode) region() string {
	if i := slices.Index(n.args, "--region"); i >= 0 {
		return n.args[i+1]
	}
	return ""
}

// nodesIn returns the nodes of a region.
func (tc *testCluster) nodesIn(region string) []*clusterNode {
	return slices.DeleteFunc(slices.Clone(tc.nodes), func(n *clusterNode) bool { return n.region() != region })
}

// setRegionLinks applies a fault to all links between nodes of different regions.
func (tc *testCluster) setRegionLinks(f linkFault) {
	for _, from := range tc.nodes {
		for _, to := range tc.nodes {
			if from.region() != to.region() {
				tc.proxy.set(from.name, to.name, f)
			}
		}
	}
}

// connectRegions gives the links between regions their normal delay, and no other fault.
func (tc *testCluster) connectRegions() { tc.setRegionLinks(linkFault{delay: regionDelay}) }

// waitForRegions waits until the catalog and every shard have all their voters in the primary region, and the
// given number of current copies in the standby.
func (tc *testCluster) waitForRegions(primary, standby string, copies int) {
	tc.t.Helper()
	what := fmt.Sprintf("%s has all voters, and %s has %d copies of each shard", primary, standby, copies)
	tc.await(what, func(a *pb.GetClusterResponse) bool {
		for _, s := range a.GetShards() {
			hasVoters := len(replicasIn(a, s.GetReplicas(), primary)) == int(a.GetReplication())
			standbys := replicasIn(a, s.GetReadReplicas(), standby)
			catchingUp := slices.ContainsFunc(standbys, (*pb.ClusterReplica).GetCatchingUp)
			if !hasVoters || len(standbys) != copies || catchingUp {
				return false
			}
		}
		return a.GetPrimaryRegion() == primary && clustertest.IsStable(a)
	})
}

// replicasIn returns those of the replicas that are in a region.
func replicasIn(a *pb.GetClusterResponse, replicas []*pb.ClusterReplica, region string) []*pb.ClusterReplica {
	return slices.DeleteFunc(slices.Clone(replicas), func(r *pb.ClusterReplica) bool {
		return !slices.ContainsFunc(a.GetNodes(), func(n *pb.ClusterNode) bool {
			return n.GetId() == r.GetNode() && n.GetRegion() == region
		})
	})
}

// promote promotes the region of a node, and waits until every shard has a leader.
func (tc *testCluster) promote(n *clusterNode, lost ...string) *pb.PromoteRegionResponse {
	tc.t.Helper()
	resp, err := tryPromote(tc.t.Context(), n.daemon(), lost...)
	if err != nil {
		tc.t.Fatalf("promote through node %s: %v", n.name, err)
	}
	return resp
}

// tryPromote does what `liana cluster promote --yes` does.
func tryPromote(ctx context.Context, d *daemon, lost ...string) (*pb.PromoteRegionResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()

	for ; ; time.Sleep(500 * time.Millisecond) {
		call, cancelCall := context.WithTimeout(ctx, 10*time.Second)
		resp, err := d.cluster.PromoteRegion(call, &pb.PromoteRegionRequest{Apply: true, Lost: lost})
		cancelCall()

		switch code := status.Code(err); {
		case resp.GetState() == pb.PromoteRegionResponse_DONE:
			return resp, nil
		case ctx.Err() != nil:
			return nil, fmt.Errorf("the promotion has not finished; last response: %v, %v", resp, err)
		case code != codes.OK && code != codes.Unavailable && code != codes.DeadlineExceeded:
			return nil, err
		}
	}
}
