package admin

import (
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

const resetClockHelp = `Set the cluster time to the clocks of the storage nodes, forward or back. Use it after all
clocks were wrong, or the clock of a single node was. Correct the clocks first: they must agree
with each other within a second, and with this machine within a minute.

Retries are still applied only once. If the time moves forward, everything that is due expires.

` + resetClockLimits

const resetClockLimits = `Setting the time back cannot repair these:
  - Edges and counters that have expired early are gone. Restore them from a backup.
  - Periods of metrics that have expired early are gone too, so their windows are rejected.
  - Increments that were counted in a period of the future remain in it. The windows of a metric
    are therefore rejected until the wrong time has passed, unless you lower its periods.since.
  - Edges and expiry times that were assigned a time in the future keep it. Write them again.
  - The change log gets a gap. Resume the sink, and take a new backup in a new location.`

func newResetClockCommand(env *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "reset-clock",
		Short:   "Set the cluster time to the nodes' clocks after they were wrong",
		Long:    resetClockHelp,
		Example: `  liana cluster reset-clock`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			action := fmt.Sprintf("set the time of the cluster at %s to about %s "+
				"(setting it back interrupts watchers, the sink and backups)",
				env.Conn.Addr, time.Now().UTC().Format(time.RFC3339))
			if err := env.RequireConfirmation(cmd.Context(), action); err != nil {
				return err
			}

			req := &lianav1.ResetClockRequest{CallerTime: time.Now().UnixMicro()}
			resp, err := env.Cluster().ResetClock(cmd.Context(), req)
			if err != nil {
				return err
			}

			return env.Out.Message(resp, func(w io.Writer) {
				fmt.Fprintf(w, "the cluster time is %s\n", cli.FormatTime(resp.GetTime()))
				if shards := resp.GetRewoundShards(); len(shards) > 0 {
					fmt.Fprintf(w, "set back the logs of shards %v\n\n%s\n", shards, resetClockLimits)
				}
			})
		},
	}

	cmdutil.AddYesFlag(cmd, env)
	return cmd
}

// formatClockOffset formats how far a node's clock is ahead of the cluster time.
func formatClockOffset(n *lianav1.ClusterNode) string {
	if n.ClockOffsetMs == nil {
		return "unknown"
	}
	offset := time.Duration(n.GetClockOffsetMs()) * time.Millisecond
	if offset > 0 {
		return "+" + offset.String()
	}
	return offset.String()
}
