package admin

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// NewStatusCommand returns the command "liana status".
func NewStatusCommand(env *cli.Env) *cobra.Command {
	var readyOnly bool
	cmd := &cobra.Command{
		Use:     "status",
		Short:   "Show the health of the cluster and the shards of one node",
		Long:    healthHelp,
		Example: "  liana status\n  liana status -o json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if readyOnly {
				return checkReady(cmd.Context(), env)
			}

			resp, err := env.Admin().GetStatus(cmd.Context(), new(lianav1.GetStatusRequest))
			if err != nil {
				return err
			}
			if err := env.Out.Message(resp, func(w io.Writer) { printStatus(w, resp) }); err != nil {
				return err
			}
			return healthExit(resp.GetHealth())
		},
	}
	cmd.Flags().BoolVar(&readyOnly, "ready", false,
		"print no report, and exit with code 0 if the node is ready for requests; this needs no API key")
	return cmd
}

// checkReady is the health check of a container, whose image has no other program that could ask the node. The
// full report does not suit that purpose, because it needs a key and fails for a degraded cluster.
func checkReady(ctx context.Context, env *cli.Env) error {
	// Without the name of a service, the peer port would report success too, even if the node is not ready.
	req := &healthpb.HealthCheckRequest{Service: lianav1.Graph_ServiceDesc.ServiceName}
	resp, err := healthpb.NewHealthClient(&env.Conn).Check(ctx, req)
	if err != nil {
		return err
	}
	if resp.GetStatus() != healthpb.HealthCheckResponse_SERVING {
		return errors.New(`the node is not ready; "liana status" gives the reason`)
	}
	return nil
}

func printStatus(w io.Writer, status *lianav1.GetStatusResponse) {
	fmt.Fprintf(w, "version\t%s\ncluster\t%s\nnode\t%s\n",
		status.GetVersion(), status.GetClusterId(), status.GetNodeId())
	printHealth(w, status.GetHealth())
	fmt.Fprintln(w, "SHARD\tSLOTS\tLEADER\tAPPLIED\tPOSITION\tOUTBOX\tSTATE")
	for _, shard := range status.GetShards() {
		state := healthState(shard.GetHealth())
		for _, b := range shard.GetBackfills() {
			state += fmt.Sprintf(", backfilling %s %s (%.0f%%)", b.GetVertexType(), b.GetMetric(), 100*b.GetDone())
		}
		fmt.Fprintf(w, "%d\t%d-%d\t%s\t%d\t%d\t%d\t%s\n", shard.GetId(), shard.GetFirstSlot(), shard.GetLastSlot(),
			cli.YesNo(shard.GetLeader()), shard.GetApplied(), shard.GetPosition(), shard.GetOutboxPending(), state)
	}
	printProblems(w, status.GetHealth())
}
