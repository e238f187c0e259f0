package commands

import (
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/initcluster"
)

// defaultInitWait is how long the commands that create a cluster wait for nodes that are still starting.
const defaultInitWait = time.Minute

func newClusterInitCommand(env *cli.Env) *cobra.Command {
	var limit time.Duration
	var ifNotExists bool
	cmd := &cobra.Command{
		Use:   "init",
		Short: "Create an empty cluster on nodes that wait for one",
		Long: `Create an empty cluster, and wait until it accepts writes. To create a cluster from a backup,
for example because all nodes have lost their data, use "liana restore" instead.

The node at --addr must be empty. Its settings give the cluster its replication, shards, schema and
API keys, and the command needs one of those admin keys. All nodes in its --join list must confirm
that they are empty too. They then join the new cluster.`,
		Example: `  liana cluster init --addr 127.0.0.1:7410
  liana cluster init --addr db1:7400 --ca ca.pem --key-file admin.key --wait 10m`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if limit <= 0 {
				return cli.Usagef("--wait: want a positive duration, got %v", limit)
			}

			err := initcluster.Run(cmd.Context(), env.Admin(), initcluster.Options{Wait: limit, OnWait: logWait(env)})
			if err != nil && !(ifNotExists && initcluster.IsExists(err)) {
				return err
			}

			created := err == nil
			return env.Out.Value(map[string]bool{"created": created}, func(w io.Writer) {
				if created {
					fmt.Fprintln(w, "the cluster was created and accepts writes")
				} else {
					fmt.Fprintln(w, "a cluster exists already")
				}
			})
		},
	}

	cmd.Flags().DurationVar(&limit, "wait", defaultInitWait,
		"how long to wait for nodes that are still starting, and then for the replicas")
	cmd.Flags().BoolVar(&ifNotExists, "if-not-exists", false, "succeed without a change if a cluster exists")
	return cmd
}

func logWait(env *cli.Env) func(reason string) {
	return func(reason string) { env.Logf("waiting: %s", reason) }
}
