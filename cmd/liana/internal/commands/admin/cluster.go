package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	"github.com/lianadb/liana/kv/wait"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// NewClusterCommand returns the command "liana cluster".
func NewClusterCommand(env *cli.Env, deletions DeletionRepeater) *cobra.Command {
	return cmdutil.NewGroup("cluster", "Manage nodes, replicas and shards",
		newClusterInitCommand(env), newClusterStatusCommand(env), newClusterJoinCommand(env),
		newClusterDrainCommand(env), newClusterActivateCommand(env),
		newClusterRemoveCommand(env), newClusterWaitBalancedCommand(env), newClusterSplitCommand(env),
		newClusterReplicationCommand(env), newClusterSwitchCommand(env),
		newClusterPromoteCommand(env, deletions), newResetClockCommand(env))
}

func getCluster(ctx context.Context, env *cli.Env) (*lianav1.GetClusterResponse, error) {
	return env.Cluster().GetCluster(ctx, new(lianav1.GetClusterRequest))
}

func newClusterJoinCommand(env *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "join-command",
		Short: "Print the command that adds a node",
		Long: `Print the lianad command that adds a node to this cluster. The node joins when it starts,
and the cluster then moves replicas to it. If the cluster has regions, the command names the
primary one. Change that name to add the node to a standby. If the nodes use TLS, the new node also
needs a configuration file with its certificates (see docs/security.md).

If "liana deploy" has set up the cluster, use "liana deploy update" instead.`,
		Example: `  liana cluster join-command`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			resp, err := getCluster(cmd.Context(), env)
			if err != nil {
				return err
			}

			var peers []string
			for _, n := range resp.GetNodes() {
				if n.GetPeerAddr() != "" && n.GetState() == "active" && slices.Contains(n.GetRoles(), "storage") {
					peers = append(peers, n.GetPeerAddr())
				}
			}
			if len(peers) == 0 {
				return errors.New("no active storage node listens for peers; restart the nodes with --peer-addr, and " +
					"if the cluster has API keys, also with cluster.tls (docs/security.md), or with --insecure " +
					"if every process that can reach their peer ports is trusted")
			}

			flags := ""
			if primary := resp.GetPrimaryRegion(); primary != "" {
				flags += " --region " + primary
			}
			if resp.GetInsecurePeers() {
				flags += " --insecure"
			}

			return env.Out.Messagef(resp, "lianad start --data-dir NEW_DIRECTORY --join %s%s --grpc-addr ADDRESS "+
				"--http-addr ADDRESS --resp-addr ADDRESS --peer-addr ADDRESS\n", strings.Join(peers, ","), flags)
		},
	}
}

// newNodeCommand returns a command that runs the change callback on one node, and then the optional
// wait callback. The latter also gets the state of the cluster before the change.
func newNodeCommand(env *cli.Env, use, short, long string,
	change func(context.Context, lianav1.ClusterClient, string) error,
	wait func(context.Context, *cli.Env, string, *lianav1.GetClusterResponse) error,
) *cobra.Command {
	return &cobra.Command{
		Use:     use + " NODE",
		Short:   short,
		Long:    long,
		Example: fmt.Sprintf("  liana cluster %s 1f0c3a52   # a prefix of the node ID, or the peer address", use),
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			before, err := getCluster(cmd.Context(), env)
			if err != nil {
				return err
			}
			node, err := findNode(before, "NODE", args[0])
			if err != nil {
				return err
			}

			if err := change(cmd.Context(), env.Cluster(), node); err != nil {
				return err
			}

			if wait != nil {
				return wait(cmd.Context(), env, node, before)
			}
			return env.Out.Value(map[string]string{"node": node}, func(w io.Writer) { fmt.Fprintln(w, "ok") })
		},
	}
}

// findNode returns the ID of the node that has the given peer address or ID prefix. Its errors name the
// argument or flag that holds the text.
func findNode(resp *lianav1.GetClusterResponse, argument, text string) (string, error) {
	found := ""
	for _, n := range resp.GetNodes() {
		hasAddr := n.GetPeerAddr() == text && n.GetState() != "removed"
		matches := hasAddr || strings.HasPrefix(n.GetId(), text)
		switch {
		case n.GetId() == text:
			return text, nil
		case matches && found != "":
			return "", cli.Usagef("%s: more than one node matches %q; use a longer prefix of its ID", argument, text)
		case matches:
			found = n.GetId()
		}
	}
	if found == "" {
		return "", cli.Usagef("%s: no node has the ID prefix or the peer address %q; see liana cluster status",
			argument, text)
	}
	return found, nil
}

func newClusterDrainCommand(env *cli.Env) *cobra.Command {
	return newNodeCommand(env, "drain", "Move all replicas off a node",
		`Move all replicas off a node and wait until it is empty. The drain continues if you interrupt
the command; run it again to keep waiting. To cancel the drain, use "liana cluster activate".`,
		func(ctx context.Context, client lianav1.ClusterClient, node string) error {
			_, err := client.DrainNode(ctx, &lianav1.DrainNodeRequest{Node: node})
			return err
		}, awaitEmpty)
}

const nodePollInterval = 500 * time.Millisecond

func awaitEmpty(ctx context.Context, env *cli.Env, node string, _ *lianav1.GetClusterResponse) error {
	return pollNode(ctx, env, node, "replicas moved",
		"node drained", func(resp *lianav1.GetClusterResponse) (bool, error) {
			return replicasOn(resp, node) == 0, nil
		})
}

// awaitRemoved waits until the replicas of a node have been rebuilt on other nodes.
func awaitRemoved(ctx context.Context, env *cli.Env, node string, before *lianav1.GetClusterResponse) error {
	const message = "node removed"
	isTarget := func(s *lianav1.ClusterShard) bool { return s.GetMovingTo() == node }
	if replicasOn(before, node) == 0 && !slices.ContainsFunc(before.GetShards(), isTarget) {
		// An empty node is removed at once. It then exits, so it cannot confirm that if it served the request.
		for _, n := range before.GetNodes() {
			if n.GetId() == node {
				n.State = "removed"
			}
		}
		return env.Out.Messagef(before, "%s\n", message)
	}

	return pollNode(ctx, env, node, "replicas rebuilt", message, func(resp *lianav1.GetClusterResponse) (bool, error) {
		state := ""
		for _, n := range resp.GetNodes() {
			if n.GetId() == node {
				state = n.GetState()
			}
		}
		if state != "removed" && state != "leaving" {
			return false, fmt.Errorf("the removal was canceled: node %s was reactivated and is now %s", node, state)
		}
		return state == "removed", nil
	})
}

// pollNode polls the cluster until isDone returns true, and then prints message. While polling, it
// shows how many replicas have moved off the node.
func pollNode(ctx context.Context, env *cli.Env, node, unit, message string,
	isDone func(*lianav1.GetClusterResponse) (bool, error),
) error {
	bar := env.NewProgress(unit)
	defer bar.Clear()

	var total uint64
	for {
		resp, err := getCluster(ctx, env)
		if err != nil {
			return err
		}
		if done, err := isDone(resp); err != nil {
			return err
		} else if done {
			bar.Clear()
			return env.Out.Messagef(resp, "%s\n", message)
		}

		for _, s := range resp.GetShards() {
			if s.GetStopped() != "" && (s.GetCatalog() || hasReplicaOn(s, node)) {
				return fmt.Errorf("the replicas of node %s cannot move: %s", node, s.GetStopped())
			}
		}

		remaining := uint64(replicasOn(resp, node))
		total = max(total, remaining)
		bar.Update(total-remaining, cli.Fraction(total-remaining, total))

		if err := wait.Sleep(ctx, nodePollInterval); err != nil {
			return err
		}
	}
}

// replicasOn counts the shards that have a replica on node or are still moving a replica off it.
// The node cannot be removed until the count is zero.
func replicasOn(resp *lianav1.GetClusterResponse, node string) int {
	n := 0
	for _, s := range resp.GetShards() {
		if hasReplicaOn(s, node) {
			n++
		}
	}
	return n
}

func hasReplicaOn(s *lianav1.ClusterShard, node string) bool {
	isOnNode := func(r *lianav1.ClusterReplica) bool { return r.GetNode() == node }
	replicas := slices.Concat(s.GetReplicas(), s.GetReadReplicas())
	return s.GetMovingFrom() == node || slices.ContainsFunc(replicas, isOnNode)
}

func newClusterActivateCommand(env *cli.Env) *cobra.Command {
	return newNodeCommand(env, "activate", "Cancel a drain so that the node accepts replicas again", "",
		func(ctx context.Context, client lianav1.ClusterClient, node string) error {
			_, err := client.ActivateNode(ctx, &lianav1.ActivateNodeRequest{Node: node})
			return err
		}, nil)
}

func newClusterRemoveCommand(env *cli.Env) *cobra.Command {
	return newNodeCommand(env, "remove-node", "Permanently remove a drained or failed node",
		`Permanently remove a node. It cannot rejoin with the same ID.

Drain a running node first. If the node has failed, the command waits while its replicas are
rebuilt on other nodes. The removal is rejected if a shard has no quorum without the node, or
if no other node can take a replica.`,
		func(ctx context.Context, client lianav1.ClusterClient, node string) error {
			_, err := client.RemoveNode(ctx, &lianav1.RemoveNodeRequest{Node: node})
			return err
		}, awaitRemoved)
}

func newClusterReplicationCommand(env *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:     "replication N",
		Short:   "Set the number of replicas per shard to 1, 3, 5 or 7",
		Example: `  liana cluster replication 3`,
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			replicas, err := strconv.ParseUint(args[0], 10, 32)
			if err != nil {
				return cli.Usagef("N: want 1, 3, 5 or 7, got %q", args[0])
			}

			req := &lianav1.SetReplicationRequest{Replicas: uint32(replicas)}
			resp, err := env.Cluster().SetReplication(cmd.Context(), req)
			if err != nil {
				return err
			}

			return env.Out.Messagef(resp,
				"replication updated; follow the progress with: liana cluster wait-balanced\n")
		},
	}
}

func newClusterWaitBalancedCommand(env *cli.Env) *cobra.Command {
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "wait-balanced",
		Short: "Wait until replicas are spread evenly over the nodes",
		Long: `Wait until replicas are spread evenly over the nodes, and show the moves. The cluster
rebalances automatically, so interrupting this command does not stop it. The command waits only
for voting replicas. To see the read replicas, use "liana cluster status".`,
		Example: `  liana cluster wait-balanced
  liana cluster wait-balanced --dry-run`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			stream, err := env.Cluster().Rebalance(cmd.Context(), &lianav1.RebalanceRequest{DryRun: dryRun})
			if err != nil {
				return err
			}

			err = awaitDone(env, stream, "moves completed", func(resp *lianav1.RebalanceResponse) (uint64, float64) {
				done := uint64(resp.GetMovesDone())
				return done, cli.Fraction(done, done+uint64(resp.GetMovesLeft()))
			}, printRebalance)
			if err == nil {
				warnIfNotHealthy(cmd.Context(), env)
			}
			return err
		},
	}

	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show the planned moves without waiting")
	return cmd
}

// warnIfNotHealthy keeps a finished rebalance from implying that all replicas work. The replicas of a node
// that has just failed are not yet due to move.
func warnIfNotHealthy(ctx context.Context, env *cli.Env) {
	resp, _ := getCluster(ctx, env) // An error leaves the state unknown.
	if state := cmp.Or(resp.GetHealth().GetState(), "unknown"); state != "healthy" {
		env.Logf("warning: the health of the cluster is %s; see `liana cluster status`", state)
	}
}

func newClusterSplitCommand(env *cli.Env) *cobra.Command {
	var at uint32
	cmd := &cobra.Command{
		Use:   "split SHARD",
		Short: "Split a shard in two",
		Long: `Split a shard in two. A shard owns a range of the 4096 hash slots that vertices are mapped to.
The upper part of that range becomes a new shard on the same nodes, so no data is
copied and requests are still served. The split continues if you interrupt the command; run it
again to keep waiting.`,
		Example: `  liana cluster split 2
  liana cluster split 2 --at 2560`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			id, err := strconv.ParseUint(args[0], 10, 32)
			if err != nil {
				return cli.Usagef("SHARD: want a number that liana cluster status lists as a shard ID, got %q", args[0])
			}

			stream, err := env.Cluster().SplitShard(cmd.Context(),
				&lianav1.SplitShardRequest{Shard: uint32(id), At: at})
			if err != nil {
				return err
			}

			updates := uint64(0)
			reported := ""
			return awaitDone(env, stream, "status updates", func(resp *lianav1.SplitShardResponse) (uint64, float64) {
				if cause := resp.GetWaitingFor(); cause != "" && cause != reported {
					reported = cause
					env.Logf("waiting for %s to end; the split then runs even if you interrupt this command", cause)
				}
				updates++
				return updates, -1
			}, func(w io.Writer, resp *lianav1.SplitShardResponse) { fmt.Fprintln(w, resp.GetPhase()) })
		},
	}

	cmd.Flags().Uint32Var(&at, "at", 0, "first hash slot of the new shard, 1 to 4095 (default: split the data in half)")
	return cmd
}

// progressResponse is a message in the progress stream of a long-running operation.
type progressResponse interface {
	proto.Message
	GetDone() bool
}

// awaitDone shows the progress of an operation, and prints its final response.
func awaitDone[T progressResponse](env *cli.Env, stream interface{ Recv() (T, error) }, unit string,
	progressOf func(T) (uint64, float64), table func(io.Writer, T)) error {
	bar := env.NewProgress(unit)
	defer bar.Clear()
	for {
		resp, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return errors.New("the server closed the stream before the operation finished")
		}
		if err != nil {
			return err
		}
		if resp.GetDone() {
			bar.Clear()
			return env.Out.Message(resp, func(w io.Writer) { table(w, resp) })
		}
		bar.Update(progressOf(resp))
	}
}

func printRebalance(w io.Writer, resp *lianav1.RebalanceResponse) {
	for _, m := range resp.GetMoves() {
		fmt.Fprintln(w, m)
	}
	fmt.Fprintf(w, "moves completed: %d, remaining: %d\n", resp.GetMovesDone(), resp.GetMovesLeft())
}
