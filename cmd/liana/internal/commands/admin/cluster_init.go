package admin

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/initcluster"
)

func newClusterInitCommand(env *cli.Env) *cobra.Command {
	var ifNotExists bool
	cmd := &cobra.Command{
		Use:   "init",
		Short: "Create an empty cluster on nodes that wait for one",
		Long: `Create an empty cluster, and wait until it accepts writes. To create a cluster from a backup,
for example because all nodes have lost their data, use "liana restore" instead.

The node at --addr must be empty. Its settings give the cluster its replication, shards, schema and
API keys, and the command needs one of those admin keys. All nodes in its cluster.join setting
must confirm that they are empty too. They then join the new cluster.

The command waits up to --timeout for nodes that are still starting, and then for the replicas.`,
		Example: `  liana cluster init --addr 127.0.0.1:7410
  liana cluster init --addr db1:7400 --ca ca.pem --key-file admin.key --timeout 10m`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			env.UseBulkMode()
			err := initcluster.Run(cmd.Context(), &env.Conn,
				initcluster.Options{Wait: env.Conn.Timeout, OnWait: env.LogWait})
			if err != nil && !(ifNotExists && initcluster.IsExists(err)) {
				return err
			}

			created := err == nil
			return env.Out.Value(map[string]bool{"created": created}, func(w io.Writer) {
				if created {
					fmt.Fprintln(w, "the cluster was created and accepts writes")
				} else {
					fmt.Fprintln(w, status.Convert(err).Message()) // It may be an unfinished restore.
				}
			})
		},
	}

	cmd.Flags().BoolVar(&ifNotExists, "if-not-exists", false, "succeed without a change if a cluster exists")
	return cmd
}
