package admin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/kv/wait"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// switchStallTime is how long a switch may make no progress before the command says so.
const switchStallTime = 30 * time.Second

func newClusterSwitchCommand(env *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "switch REGION",
		Short: "Make a standby region the primary one, without losing a write",
		Long: `Move all voters and leaders to a standby region, and wait until they are there. The old primary
region becomes a standby. Requests are served meanwhile, and no data is copied. Writes are slower
while a shard has voters in both regions.

Both regions must be running. If the primary region is lost, use "liana cluster promote".

The switch continues if you interrupt the command; run it again to keep waiting.`,
		Example: `  liana cluster switch west`,
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			region := args[0]
			_, err := env.Cluster().SwitchRegion(cmd.Context(), &lianav1.SwitchRegionRequest{Region: region})
			if err != nil {
				return err
			}

			resp, err := awaitSwitch(cmd.Context(), env, region)
			if err != nil {
				return err
			}

			return env.Out.Messagef(resp, "%s is the primary region, and has all voters\n", region)
		},
	}
}

// awaitSwitch polls the cluster until all voters are in a region, and returns the last response.
func awaitSwitch(ctx context.Context, env *cli.Env, region string) (*lianav1.GetClusterResponse, error) {
	bar := env.NewProgress("shards switched")
	defer bar.Clear()

	most := 0
	progressed := time.Now()
	for {
		resp, err := getCluster(ctx, env)
		if err != nil {
			return nil, err
		}
		if primary := resp.GetPrimaryRegion(); primary != region {
			return nil, fmt.Errorf("the primary region is now %s, because another command has changed it", primary)
		}

		shards, voters := countSwitched(resp, region)
		if shards == len(resp.GetShards()) {
			return resp, nil
		}
		for _, s := range resp.GetShards() {
			if s.GetStopped() != "" {
				return nil, fmt.Errorf("the switch has begun, but cannot finish: %s", s.GetStopped())
			}
		}
		bar.Update(uint64(shards), cli.Fraction(uint64(shards), uint64(len(resp.GetShards()))))

		if voters > most {
			most = voters
			progressed = time.Now()
		}
		if time.Since(progressed) > switchStallTime {
			env.Logf("warning: no voter has moved for %v; see `liana cluster status`. "+
				"To go back, switch to the old region", switchStallTime)
			progressed = time.Now()
		}

		if err := wait.Sleep(ctx, nodePollInterval); err != nil {
			return nil, err
		}
	}
}

// countSwitched returns the number of shards that are entirely in a region, and the number of voters there. A shard
// without a leader does not count, because its members are unknown.
func countSwitched(resp *lianav1.GetClusterResponse, region string) (shards, voters int) {
	isElsewhere := func(r *lianav1.ClusterReplica) bool {
		return slices.ContainsFunc(resp.GetNodes(), func(n *lianav1.ClusterNode) bool {
			return n.GetId() == r.GetNode() && n.GetRegion() != "" && n.GetRegion() != region
		})
	}

	for _, s := range resp.GetShards() {
		for _, r := range s.GetReplicas() {
			if r.GetVoter() && !isElsewhere(r) {
				voters++
			}
		}

		isMoving := s.GetMovingFrom() != "" || s.GetMovingTo() != ""
		if s.GetLeader() != "" && !isMoving && !slices.ContainsFunc(s.GetReplicas(), isElsewhere) {
			shards++
		}
	}
	return shards, voters
}
