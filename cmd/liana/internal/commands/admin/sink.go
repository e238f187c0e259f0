package admin

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/health"
)

// NewSinkCommand returns the command "liana sink".
func NewSinkCommand(env *cli.Env) *cobra.Command {
	return cmdutil.NewGroup("sink", "Inspect and resume the publishing of changes to Kafka or Redis",
		newSinkStatusCommand(env), newSinkResumeCommand(env))
}

func newSinkStatusCommand(env *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show the publishing state and lag of each shard",
		Long: `Show the publishing state and lag of each shard. Lag is the time since the destination was last
known to be up to date, which is up to a second for an idle shard. The states are:

  starting       connecting to the destination
  publishing     publishing changes; a consumer that starts at the oldest event gets an exact copy
  partial        publishing changes, but the destination lacks events that an exact copy needs
  snapshot       publishing the existing edges and counters
  waiting        created by a split, and waiting for the parent shard to publish earlier changes
  retrying       the last attempt failed and will be repeated
  trimmed        stopped, because unpublished changes are not in the change log
  wrong_cluster  stopped, because the destination has changes of another cluster
  unknown        the shard has no reachable leader, or its leader has no sink configured

Run "liana sink resume" to restart the shards in the states trimmed and wrong_cluster.
The exit code is 1 if a shard is in one of the last four states.`,
		Example: "  liana sink status\n  liana sink status -o json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			resp, err := env.Sink().GetSinkStatus(cmd.Context(), new(lianav1.GetSinkStatusRequest))
			if err != nil {
				return err
			}
			if err := env.Out.Message(resp, func(w io.Writer) { printSinkStatus(w, resp) }); err != nil {
				return err
			}
			working := []health.SinkState{
				health.SinkStarting, health.SinkPublishing, health.SinkPartial, health.SinkSnapshot, health.SinkWaiting,
			}
			for _, s := range resp.GetShards() {
				if !slices.Contains(working, health.SinkState(s.GetState())) {
					return &cli.ExitError{Code: cli.ExitFailed}
				}
			}
			return nil
		},
	}
}

func printSinkStatus(w io.Writer, resp *lianav1.GetSinkStatusResponse) {
	fmt.Fprintf(w, "destination: %s\n", cmp.Or(resp.GetDestination(), "unknown"))
	fmt.Fprintln(w, "SHARD\tNODE\tSTATE\tLAG\tPOSITION\tDETAILS")
	stopped := false
	for _, s := range resp.GetShards() {
		lag := "-"
		position := "-"
		if s.GetNode() != "" {
			lag = time.Duration(s.GetLagSeconds() * float64(time.Second)).Round(100 * time.Millisecond).String()
			position = fmt.Sprint(s.GetPosition())
		}
		fmt.Fprintf(w, "%d\t%s\t%s\t%s\t%s\t%s\n",
			s.GetShard(), shortNodeID(s.GetNode(), "-"), s.GetState(), lag, position, cmp.Or(s.GetMessage(), "-"))
		stopped = stopped || health.SinkState(s.GetState()).NeedsResume()
	}
	if stopped {
		fmt.Fprintln(w, "run 'liana sink resume' to continue")
	}
}

func newSinkResumeCommand(env *cli.Env) *cobra.Command {
	var start string
	var all bool
	cmd := &cobra.Command{
		Use:   "resume",
		Short: "Resume publishing after a trimmed change log, a bulk load or a restore",
		Long: `Resume the shards that have stopped publishing. A shard stops if unpublished changes are not in
its change log, for example after a long outage or a bulk load. It also stops if another cluster has
published to the destination. After a restore, resume only if that cluster is gone for good.

By default, each of these shards publishes a RESET event, all of its edges and counters, and then
new changes. Consumers can rebuild an exact copy from that. With --start now, it publishes a GAP
event and continues with new changes, so consumers miss the changes in between.

The command returns once the destination has stored the request. Use "liana sink status" to follow
the progress. If a shard could not be resumed, the exit code is 1 and you can run the command again.`,
		Example: `  liana sink resume
  liana sink resume --start now
  liana sink resume --all    # publish everything again, for a consumer that is new or has missed events`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if start != "snapshot" && start != "now" {
				return cli.Usagef("--start: want snapshot or now, got %q", start)
			}
			resp, err := env.Sink().ResumeSink(cmd.Context(),
				&lianav1.ResumeSinkRequest{SkipSnapshot: start == "now", All: all})
			if err != nil {
				return err
			}
			if err := env.Out.Message(resp, func(w io.Writer) { printSinkResume(w, resp, start) }); err != nil {
				return err
			}
			if slices.ContainsFunc(resp.GetShards(),
				func(r *lianav1.SinkResumeResult) bool { return r.GetError() != "" }) {
				return errors.New("not all shards could be resumed; fix the cause and run the command again")
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&start, "start", "snapshot",
		"snapshot (publish the existing data first) or now (skip the missed changes)")
	cmd.Flags().BoolVar(&all, "all", false, "restart publishing for every shard, not only where it has stopped")
	return cmd
}

func printSinkResume(w io.Writer, resp *lianav1.ResumeSinkResponse, start string) {
	fmt.Fprintln(w, "SHARD\tRESULT")
	for _, r := range resp.GetShards() {
		result := "unchanged, because it had not stopped"
		switch {
		case r.GetError() != "":
			result = "failed: " + r.GetError()
		case r.GetResumed():
			result = "resumed from " + start
		}
		fmt.Fprintf(w, "%d\t%s\n", r.GetShard(), result)
	}
}
