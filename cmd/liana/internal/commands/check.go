package commands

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

// Exit codes of `liana check`.
const (
	exitFaults     = 1
	exitNotChecked = 2
)

// checkStallTimeout is how long a server may work on one list before the check is given up.
const checkStallTimeout = 10 * time.Minute

// offlineChecker checks a data directory that no server has open, without writing to
// it. It reports progress now and then (done = false), and returns the last report.
// An error says that the directory could not be checked; faults are no error.
type offlineChecker func(ctx context.Context, dir string, progress func(*lianav1.CheckResponse)) (*lianav1.CheckResponse, error)

func newCheckCommand(env *cli.Env, checkOffline offlineChecker) *cobra.Command {
	if checkOffline == nil {
		checkOffline = checkDirectoryOffline
	}
	var dir string
	var cluster, repair bool
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Prove lists, counts and forward = inverse, on a server or in a data directory",
		Long: `Prove the structure of every list, and that forward and inverse edges, counts and
derived counters agree: on the server at --addr, or in a data directory that no
server has open (--data-dir; it is only read).

With --cluster all nodes are checked, through the one at --addr: also that the replicas of
a shard say the same, and edges whose ends lie on different nodes. Without it a node
proves what it has replicas of.

With --repair what is found on any node is put right while writes go on, and looked at
again: the fact of an edge wins over its other end, replicas that most agree on over
others, and sums are corrected. The same runs by itself now and then (cluster.scrub_interval).

An outbox that delivers nothing for 10 seconds is a fault. If no fault is found but some
items could not be verified, the result is "incomplete". So is a check without --cluster of
a node that has no replicas.

With --data-dir, the exit code is 2 if the Raft log or raft.db is corrupt, or if writes are
only in the Raft log, as after a crash. Start the node to apply those writes.

Exit codes: 0 clean, or all repaired, 1 faults left, 2 incomplete or could not check.`,
		Example: `  liana check
  liana check --repair
  liana check --addr 127.0.0.1:7400 -o json
  liana check --cluster
  liana check --data-dir /var/lib/liana`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			offline := cmd.Flags().Changed("data-dir")
			switch {
			case offline && (cluster || repair):
				return cli.Usagef("--data-dir excludes --cluster and --repair: these need the servers")
			case offline && cmd.Flags().Changed("addr"):
				return cli.Usagef("--data-dir and --addr exclude each other")
			case offline && dir == "":
				return cli.Usagef("--data-dir: is empty; name a directory")
			}
			bar := env.NewProgress("lists")
			report := func(r *lianav1.CheckResponse) {
				bar.Update(r.GetLists(), cli.Fraction(r.GetLists(), r.GetListsTotal()))
			}
			var last *lianav1.CheckResponse
			var err error
			if offline {
				last, err = checkOffline(cmd.Context(), dir, report)
			} else {
				last, err = checkServer(cmd.Context(), env, &lianav1.CheckRequest{Cluster: cluster || repair, Repair: repair}, report)
			}
			bar.Clear()
			if err != nil {
				return &cli.ExitError{Code: exitNotChecked, Err: err}
			}
			return printCheck(env, last)
		},
	}
	cmd.Flags().BoolVar(&cluster, "cluster", false, "check all nodes of the cluster")
	cmd.Flags().BoolVar(&repair, "repair", false, "put right what is wrong, on all nodes")
	cmd.Flags().StringVar(&dir, "data-dir", "", "check this data directory instead of a server")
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
	return nil, cmp.Or(err, errors.New("the server closed the stream before the check finished"))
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
			fmt.Fprintf(w, "… and %d more\n", omitted)
		}
		verdict := "clean"
		if last.GetFaults() > 0 {
			verdict = fmt.Sprintf("%d faults", last.GetFaults())
		} else if last.GetSkipped() > 0 {
			verdict = "incomplete"
		}
		if n := last.GetRepairedFaults(); n > 0 {
			verdict += fmt.Sprintf(", %d repaired", n)
		}
		if n := last.GetSkipped(); n > 0 {
			fmt.Fprintf(w, "%d items were not verified: they are still queued, kept changing, or are stored in whole or in part on another node\n", n)
		}
		fmt.Fprintf(w, "%d lists, %d edges: %s\n", last.GetLists(), last.GetEdges(), verdict)
	})
	if err != nil {
		return &cli.ExitError{Code: exitNotChecked, Err: err}
	}
	if last.GetFaults() > 0 {
		return &cli.ExitError{Code: exitFaults}
	}
	if last.GetSkipped() > 0 {
		return &cli.ExitError{Code: exitNotChecked, Err: errors.New("the check is incomplete; with all nodes running, repeat it as: liana check --cluster")}
	}
	return nil
}
