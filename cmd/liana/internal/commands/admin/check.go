package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// checkStallTimeout limits the wait for a progress message. The server sends one at least every 5 seconds.
const checkStallTimeout = time.Minute

// quietCheckTime is how long a check runs before it names its steps.
const quietCheckTime = 3 * time.Second

const checkHelp = `Check that every edge list is well formed, and that forward edges, inverse edges, counts and
derived counters are consistent. By default, only the replicas on the node at --addr are checked.
The report counts each edge once in each direction, and in each replica.

--cluster checks all nodes. It also compares the replicas of each shard, and edges whose
vertices are on different nodes.

--repair implies --cluster and fixes faults while writes continue. Each edge is stored with
its source vertex (forward) and with its destination vertex (inverse). If the two copies
disagree, the forward edge wins. If replicas disagree, the majority wins. Derived
counters are corrected. After a promotion, the cluster runs a repair by itself.

Each shard queues updates for other shards, such as inverse edges, in an outbox. An outbox that
has pending updates but delivers none for 10 seconds is a fault. A check is also incomplete if some
items could not be verified, or if it covers only a node that has no replicas.

Exit codes: 0 clean or fully repaired, 1 faults remain, 2 incomplete or failed.`

// NewCheckCommand returns the command "liana check".
func NewCheckCommand(env *cli.Env) *cobra.Command {
	var cluster, repair bool
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Check the integrity of a node or a cluster",
		Long:  checkHelp,
		Example: `  liana check
  liana check --repair
  liana check --addr 127.0.0.1:7400 -o json
  liana check --cluster`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			bar := env.NewProgress("lists")
			start := time.Now()
			step := ""
			report := func(r *lianav1.CheckResponse) {
				if r.GetStep() != step && r.GetStep() != "" && time.Since(start) > quietCheckTime {
					step = r.GetStep()
					bar.Clear()
					env.Logf("%s", step)
				}
				bar.Update(r.GetLists(), cli.Fraction(r.GetLists(), r.GetListsTotal()))
			}

			req := &lianav1.CheckRequest{Cluster: cluster || repair, Repair: repair}
			last, err := checkServer(cmd.Context(), env, req, report)
			bar.Clear()
			if err != nil {
				return &cli.ExitError{Code: cli.ExitNotChecked, Err: err}
			}

			return printCheck(env, last)
		},
	}

	cmd.Flags().BoolVar(&cluster, "cluster", false, "check all nodes of the cluster")
	cmd.Flags().BoolVar(&repair, "repair", false, "repair the inconsistencies that the check finds; implies --cluster")
	return cmd
}

func checkServer(ctx context.Context, env *cli.Env, req *lianav1.CheckRequest,
	report func(*lianav1.CheckResponse),
) (last *lianav1.CheckResponse, err error) {
	timeout := cmp.Or(env.StallTimeout, checkStallTimeout)
	err = cli.Receive(ctx, timeout, env.Admin().Check, req, func(resp *lianav1.CheckResponse) error {
		last = resp
		report(resp)
		return nil
	})
	if last.GetDone() {
		return last, nil
	}
	if err != nil {
		return nil, err
	}
	return nil, errors.New("the server closed the stream before the check finished")
}

func printCheck(env *cli.Env, last *lianav1.CheckResponse) error {
	err := env.Out.Message(last, func(w io.Writer) {
		for _, finding := range last.GetRepaired() {
			fmt.Fprintln(w, "repaired:", finding)
		}
		for _, finding := range last.GetFindings() {
			fmt.Fprintln(w, finding)
		}
		if omitted := last.GetFaults() - min(last.GetFaults(), uint64(len(last.GetFindings()))); omitted > 0 {
			fmt.Fprintf(w, "... and %d more\n", omitted)
		}

		outcome := "clean"
		if found := last.GetFaults() + last.GetRepairedFaults(); found > 0 {
			outcome = cli.Plural(found, "fault")
		} else if last.GetSkipped() > 0 {
			outcome = "incomplete"
		}
		if n := last.GetRepairedFaults(); n > 0 {
			outcome += fmt.Sprintf(", %d repaired, %d left", n, last.GetFaults())
		}

		if n := last.GetSkipped(); n > 0 {
			fmt.Fprintf(w, "%s not verified: the data has queued updates, changed during the check, "+
				"or is at least partly on another node\n", cli.Plural(n, "item"))
		}
		fmt.Fprintf(w, "%s, %s: %s\n",
			cli.Plural(last.GetLists(), "list"), cli.Plural(last.GetEdges(), "edge"), outcome)
	})
	if err != nil {
		return &cli.ExitError{Code: cli.ExitNotChecked, Err: err}
	}

	if last.GetFaults() > 0 {
		return &cli.ExitError{Code: cli.ExitFaults}
	}
	if last.GetSkipped() > 0 {
		return &cli.ExitError{Code: cli.ExitNotChecked,
			Err: errors.New("the check is incomplete; with all nodes running, repeat it as: liana check --cluster")}
	}
	return nil
}
