package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wait"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// promoteTimeout limits the wait for a promotion. It allows for one attempt that times out, and a second one.
const promoteTimeout = 2 * time.Minute

// A DeletionRepeater repeats the deletions of vertices that a promotion has lost. See backup.LostDeletions for its
// methods.
type DeletionRepeater interface {
	AddFlags(cmd *cobra.Command)
	Repeat(cmd *cobra.Command, env *cli.Env, location string, promotion *lianav1.PromoteRegionResponse) (int, error)
}

func newClusterPromoteCommand(env *cli.Env, deletions DeletionRepeater) *cobra.Command {
	var lost []string
	var location string
	cmd := &cobra.Command{
		Use:   "promote",
		Short: "Continue without a lost primary region, or without a lost quorum",
		Long: `Make the region of the storage node at --addr the primary one after the loss of the primary
region. The command also recovers from the loss of a majority of replicas within a region, or in a
cluster without regions. If both regions are running, use "liana cluster switch" instead.

Each shard without a quorum continues from its newest surviving replica. Writes that reached only
the lost nodes are lost. Without --yes, the command only shows the last change that each shard holds.

The lost nodes may only be cut off, and then accept writes until they meet the survivors. Move your
application's traffic away from them first. The survivors are unavailable for a few seconds.

With --backup, the command then deletes the vertices whose deletions only the change archive has. If
the cluster has a backup service and that flag is missing, it promotes, but exits with code 3.

It is safe to run the command again after any interruption, on any survivor.`,
		Example: `  liana cluster promote --addr west1:7400
  liana cluster promote --addr west1:7400 --backup s3://backups/liana --yes
  liana cluster promote --addr db1:7400 --lost 3f2a9c1e,77aa04d2 --yes`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ids, err := findLostNodes(cmd.Context(), env, lost)
			if err != nil {
				return err
			}

			resp, err := awaitPromotion(cmd.Context(), env, &lianav1.PromoteRegionRequest{Apply: env.Yes, Lost: ids})
			if err != nil {
				return err
			}

			if err := env.Out.Message(resp, func(w io.Writer) { printPromotion(w, resp) }); err != nil {
				return err
			}
			if !env.Yes {
				return nil
			}

			// The promotion has succeeded, which a failure of this step must not hide.
			if err := repeatDeletions(cmd, env, deletions, location, resp); err != nil {
				err = fmt.Errorf("the cluster accepts writes, but deleted vertices may be back: %w", err)
				return &cli.ExitError{Code: cli.ExitPartial, Err: err}
			}
			return nil
		},
	}

	cmd.Flags().StringSliceVar(&lost, "lost", nil,
		"give up these storage `NODES`, which do not respond; those of the old primary region may be omitted")
	cmd.Flags().StringVar(&location, "backup", "",
		"repeat the lost deletions of vertices that the change archive in this `LOCATION` has")
	deletions.AddFlags(cmd)
	cmdutil.AddYesFlag(cmd, env)
	cmd.Flag("yes").Usage = "promote instead of showing a preview; this cannot be undone"
	return cmd
}

// repeatDeletions repeats the deletions that a promotion has lost. Without a location, it returns an error if the
// cluster has an archive that could tell them.
func repeatDeletions(
	cmd *cobra.Command, env *cli.Env, deletions DeletionRepeater, location string,
	promotion *lianav1.PromoteRegionResponse,
) error {
	if location != "" {
		repeated, err := deletions.Repeat(cmd, env, location, promotion)
		if err != nil {
			return fmt.Errorf("%w; correct that, and run the command again", err)
		}
		env.Logf("repeated %s from the archive", cli.Plural(repeated, "lost deletion"))
		return nil
	}

	cluster, err := getCluster(cmd.Context(), env)
	if err != nil {
		return err
	}
	if cluster.GetHealth().GetRecoverable() != nil && cluster.GetLevel() >= graph.DeletionRecordLevel {
		return errors.New("run the command again with --backup LOCATION, to repeat the deletions that the archive has")
	}
	return nil
}

// findLostNodes returns the IDs of the nodes with the given prefixes.
func findLostNodes(ctx context.Context, env *cli.Env, prefixes []string) (ids []string, _ error) {
	if len(prefixes) == 0 {
		return nil, nil
	}

	resp, err := getCluster(ctx, env)
	if err != nil {
		return nil, err
	}
	for _, prefix := range prefixes {
		id, err := findNode(resp, "--lost", prefix)
		if err != nil {
			return nil, err
		}
		ids = append(ids, id)
	}
	return ids, nil
}

// awaitPromotion repeats a request while a promotion is in progress, and returns the last response.
func awaitPromotion(
	ctx context.Context, env *cli.Env, req *lianav1.PromoteRegionRequest,
) (*lianav1.PromoteRegionResponse, error) {
	started := false
	for deadline := time.Now().Add(promoteTimeout); time.Now().Before(deadline); {
		resp, err := env.Cluster().PromoteRegion(ctx, req)
		isRestarting := cli.IsTemporaryOutage(err) || status.Code(err) == codes.DeadlineExceeded

		switch {
		case started && isRestarting:
		case err != nil:
			return nil, err
		case resp.GetState() == lianav1.PromoteRegionResponse_DONE && !started:
			env.Logf("every shard has a quorum, so nothing was changed; this is the result of the last promotion")
			return resp, nil
		case resp.GetState() != lianav1.PromoteRegionResponse_IN_PROGRESS:
			return resp, nil
		case !started:
			started = true
			req.Region = resp.GetRegion() // --addr may list nodes of several regions.
			env.Logf("a promotion is in progress; waiting until every shard has a leader")
		}

		if err := wait.Sleep(ctx, nodePollInterval); err != nil {
			return nil, err
		}
	}
	return nil, fmt.Errorf("the promotion has not finished within %v; see `liana cluster status` and the logs "+
		"of the nodes, and run the command again", promoteTimeout)
}

func printPromotion(w io.Writer, resp *lianav1.PromoteRegionResponse) {
	fmt.Fprintln(w, "SHARD\tCOMPLETE UNTIL\tNODE\tCOPIES")
	for _, s := range resp.GetShards() {
		name := fmt.Sprint(s.GetId())
		if s.GetCatalog() {
			name = "catalog"
		}
		fmt.Fprintf(w, "%s\t%s\t%.8s\t%d\n", name, cli.FormatTime(s.GetLastChangeTime()), s.GetNode(), s.GetCopies())
	}
	fmt.Fprintf(w, "\nCluster map: version %d\n", resp.GetMapVersion())
	fmt.Fprintf(w, "Lost nodes:  %s\n", strings.Join(resp.GetLostNodes(), ", "))

	action := "recover the cluster"
	result := "The cluster has been recovered"
	if region := resp.GetRegion(); region != "" {
		action = "promote region " + region
		result = "Region " + region + " is the primary region"
	}

	if resp.GetState() == lianav1.PromoteRegionResponse_PREVIEW {
		fmt.Fprintf(w, "Later changes may be lost. Nothing was changed; add --yes to %s.\n", action)
		return
	}

	fmt.Fprintf(w, "%s, in epoch %s, and accepts writes.\n", result, resp.GetEpoch())
	if resp.GetShardsToRepair() > 0 {
		fmt.Fprintln(w, "The repair runs by itself. `liana status` reports needs_repair until it has ended.")
	}
	fmt.Fprintln(w, "Deletions and key revocations after the times above may be lost too, so repeat them; "+
		"see docs/recovery.md.")
}
