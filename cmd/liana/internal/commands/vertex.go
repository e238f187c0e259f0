package commands

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/kv/wait"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// vertexCall is an RPC that starts or polls the background job of a vertex.
type vertexCall func(context.Context, lianav1.GraphClient, *lianav1.Vertex) (*lianav1.VertexJob, error)

const jobWaitHelp = "wait for the job to finish; TOTAL EDGES is the number of edges that it found when it started"

const jobPollInterval = 200 * time.Millisecond

func newVertexCommand(env *cli.Env) *cobra.Command {
	startJob := func(name, short, long string, call vertexCall) *cobra.Command {
		wait := false
		finalState := "active"
		if name == "delete" {
			finalState = "deleted"
		}

		cmd := &cobra.Command{
			Use:     name + " VERTEX",
			Short:   short,
			Long:    long,
			Example: fmt.Sprintf("  liana vertex %s user:42\n  liana vertex %s user:42 --wait", name, name),
			Args:    cobra.ExactArgs(1),
			RunE: func(cmd *cobra.Command, args []string) error {
				return runVertexCall(cmd.Context(), env, args[0], "", wait, finalState, call)
			},
		}
		cmd.Flags().BoolVar(&wait, "wait", false, jobWaitHelp)
		return cmd
	}

	status := &cobra.Command{
		Use:     "status VERTEX",
		Short:   "Show the state of a vertex and the progress of its background job",
		Example: "  liana vertex status user:42",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return runVertexCall(cmd.Context(), env, args[0], "", false, "active", getVertexJob)
		},
	}

	deleteCmd := startJob("delete", "Delete all edges and counters of a vertex", vertexDeleteHelp,
		func(ctx context.Context, g lianav1.GraphClient, v *lianav1.Vertex) (*lianav1.VertexJob, error) {
			action := fmt.Sprintf("delete all edges and counters of %s in the cluster at %s",
				cli.FormatVertex(v), env.Conn.Addr)
			if err := env.Confirm(ctx, action); err != nil {
				return nil, err
			}
			return g.DeleteVertex(ctx, &lianav1.DeleteVertexRequest{Vertex: v})
		})
	addYesFlag(deleteCmd, env)

	return newGroup("vertex", "Read, delete, hide and unhide vertices",
		newVertexGetCommand(env), deleteCmd,
		startJob("hide", "Hide a vertex's edges from all lists and counts",
			"Start a background job that hides a vertex's edges from all lists and counts.\n"+
				"New edges to or from the vertex are rejected until you unhide it with \"liana vertex unhide\".",
			func(ctx context.Context, g lianav1.GraphClient, v *lianav1.Vertex) (*lianav1.VertexJob, error) {
				return g.HideVertex(ctx, &lianav1.HideVertexRequest{Vertex: v})
			}),
		startJob("unhide", "Unhide a vertex, so that its edges are visible again",
			"Start a background job that makes a hidden vertex's edges visible again.\n"+
				"Edges to or from other hidden vertices stay hidden.\n\n"+
				"It does not bring back a deleted vertex. For that, see docs/undo.md.",
			func(ctx context.Context, g lianav1.GraphClient, v *lianav1.Vertex) (*lianav1.VertexJob, error) {
				job, err := g.UnhideVertex(ctx, &lianav1.UnhideVertexRequest{Vertex: v})
				if job.GetState() == lianav1.VertexState_VERTEX_ACTIVE { // The server forgets a finished deletion.
					env.Logf("%s is not hidden, so there is nothing to unhide; if it was deleted, "+
						"recover it from a backup as described in docs/undo.md", cli.FormatVertex(v))
				}
				return job, err
			}),
		status, newVertexJobsCommand(env))
}

const vertexDeleteHelp = `Start a background job that deletes a vertex's incoming edges, outgoing edges and counters.
New edges to or from the vertex are rejected until the job finishes.

If standard input is a terminal, the command asks for confirmation unless you add --yes. Only a
backup can bring the data back (see docs/undo.md), so use "liana vertex hide" if you may need it again.

The deleted data remains in the change log (7 days by default), in backups and elsewhere.
See docs/erasure.md.`

func newVertexJobsCommand(env *cli.Env) *cobra.Command {
	var finished bool
	cmd := &cobra.Command{
		Use:   "jobs",
		Short: "List running or finished background jobs",
		Long: "List running background jobs: vertices that are being deleted, hidden or unhidden, lists that\n" +
			"are being cleared, and derived counters that are being backfilled.",
		Example: "  liana vertex jobs\n  liana vertex jobs --finished",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if finished {
				return printCall(cmd.Context(), env, env.Activity().ListFinishedJobs,
					new(lianav1.ListFinishedJobsRequest), printFinishedJobs)
			}
			return printCall(cmd.Context(), env, env.Graph().ListJobs, new(lianav1.ListJobsRequest), printJobs)
		},
	}

	cmd.Flags().BoolVar(&finished, "finished", false,
		"list the vertex jobs that finished in the last 24 hours instead, newest first and up to 100 of each kind")
	return cmd
}

// printFinishedJobs prints the last time before each vertex job, which is the time to restore to.
func printFinishedJobs(w io.Writer, resp *lianav1.ListFinishedJobsResponse) {
	fmt.Fprintln(w, "STARTED AFTER\tFINISHED\tJOB\tVERTEX\tEDGES"+callerHeader(resp.GetJobs()...))
	for _, j := range resp.GetJobs() {
		if j.GetVertex() != nil {
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%d%s\n",
				cli.FormatTime(j.GetStartTime()-1), cli.FormatTime(j.GetEndTime()),
				j.GetKind(), cli.FormatVertex(j.GetVertex()), j.GetEdges(), callerCell(j))
		}
	}
}

func getVertexJob(ctx context.Context, g lianav1.GraphClient, v *lianav1.Vertex) (*lianav1.VertexJob, error) {
	return g.GetVertexJob(ctx, &lianav1.GetVertexJobRequest{Vertex: v})
}

// runVertexCall calls startJob and prints the resulting state of the vertex. It prints finalState in place
// of VERTEX_ACTIVE, because the server reports VERTEX_ACTIVE even for a vertex whose deletion has finished.
// clearedType is the edge type of a clear job, or empty.
func runVertexCall(
	ctx context.Context, env *cli.Env, name, clearedType string, await bool, finalState string, startJob vertexCall,
) error {
	v, err := cli.ParseVertex("VERTEX", name)
	if err != nil {
		return err
	}

	job, err := startJob(ctx, env.Graph(), v)
	total := job.GetTotal()
	totalText := "-"
	for err == nil && await && isJobRunning(job) {
		if err := wait.Sleep(ctx, jobPollInterval); err != nil {
			return err
		}
		job, err = env.Graph().GetVertexJob(ctx, &lianav1.GetVertexJobRequest{Vertex: v, Type: clearedType})
	}
	if err != nil {
		return err
	}

	idle := !job.GetClearing() && (clearedType != "" || job.GetState() == lianav1.VertexState_VERTEX_ACTIVE)
	if await && idle { // The server has forgotten the job.
		job.Total = total
		job.Done = total
		totalText = fmt.Sprint(total)
	}

	return env.Out.Message(job, func(w io.Writer) {
		fmt.Fprintln(w, jobsHeader+callerHeader(job))
		if idle {
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", cli.FormatVertex(job.GetVertex()), finalState, totalText, totalText)
			return
		}
		printVertexJob(w, job)
	})
}

func isJobRunning(j *lianav1.VertexJob) bool {
	s := j.GetState()
	return s == lianav1.VertexState_VERTEX_DELETING || s == lianav1.VertexState_VERTEX_HIDING ||
		s == lianav1.VertexState_VERTEX_UNHIDING || j.GetClearing()
}

const jobsHeader = "VERTEX\tSTATE\tTOTAL EDGES\tDONE"

// jobWithCaller is a running or finished job. Its caller is the API key that started it, if any.
type jobWithCaller interface{ GetCaller() string }

// callerHeader returns the last cell of a table's header, or "" if no job has a caller.
func callerHeader[J jobWithCaller](jobs ...J) string {
	for _, j := range jobs {
		if j.GetCaller() != "" {
			return "\tAPI KEY"
		}
	}
	return ""
}

// callerCell returns the last cell of a job's row, or "" if the job has no caller.
func callerCell(j jobWithCaller) string {
	if j.GetCaller() == "" {
		return ""
	}
	return "\t" + cli.Escape(j.GetCaller())
}

func printVertexJob(w io.Writer, j *lianav1.VertexJob) {
	state := strings.ToLower(strings.TrimPrefix(j.GetState().String(), "VERTEX_"))
	if j.GetClearing() {
		state = "clearing"
	}
	fmt.Fprintf(w, "%s\t%s\t%d\t%d%s\n",
		cli.FormatVertex(j.GetVertex()), state, j.GetTotal(), j.GetDone(), callerCell(j))
}

func printJobs(w io.Writer, resp *lianav1.ListJobsResponse) {
	fmt.Fprintln(w, jobsHeader+callerHeader(resp.GetVertices()...))
	for _, j := range resp.GetVertices() {
		printVertexJob(w, j)
	}
	for _, name := range resp.GetDrop().GetDropped() {
		fmt.Fprintf(w, "%s\tdropping\t\t%.0f%%\n", name, 100*resp.GetDrop().GetDone())
	}
	for _, b := range resp.GetBackfills() {
		fmt.Fprintf(w, "%s %s\tbackfilling\t\t%.0f%%\n", b.GetVertexType(), b.GetMetric(), 100*b.GetDone())
	}
}
