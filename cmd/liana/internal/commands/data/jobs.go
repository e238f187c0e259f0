package data

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	"github.com/lianadb/liana/kv/wait"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

const jobWaitHelp = "wait for the job to finish; TOTAL EDGES is the number of edges that it found when it started"

const (
	jobPollInterval = 200 * time.Millisecond
	// shardCheckPolls is the number of polls of a job after which a command looks for a stopped shard.
	shardCheckPolls = 25
)

// awaitNextPoll waits before poll n of a job, counting from 1. It returns an error if any shard has stopped,
// because the job's own shard would keep reporting a job that cannot reach the other ends of its edges.
func awaitNextPoll(ctx context.Context, graph lianav1.GraphClient, n int) error {
	if n%shardCheckPolls == 0 {
		if _, err := graph.ListJobs(ctx, new(lianav1.ListJobsRequest)); cli.IsShardStopped(err) {
			return cli.Annotate(err, "the job has started, but may be unable to finish")
		}
	}
	return wait.Sleep(ctx, jobPollInterval)
}

// NewJobsCommand returns the command "liana jobs".
func NewJobsCommand(env *cli.Env) *cobra.Command {
	var finished bool
	cmd := &cobra.Command{
		Use:   "jobs",
		Short: "List running or finished background jobs",
		Long: "List running background jobs: vertices that are being deleted, hidden or unhidden, lists that\n" +
			"are being cleared, bulk loads, drops, and derived counters that are being backfilled.",
		Example: "  liana jobs\n  liana jobs --finished",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if finished {
				return cmdutil.PrintCall(cmd.Context(), env, env.Activity().ListFinishedJobs,
					new(toolsv1.ListFinishedJobsRequest), printFinishedJobs)
			}
			return cmdutil.PrintCall(cmd.Context(), env, env.Graph().ListJobs, new(lianav1.ListJobsRequest), printJobs)
		},
	}

	cmd.Flags().BoolVar(&finished, "finished", false,
		"list the vertex jobs that finished in the last 24 hours instead, newest first and up to 100 of each kind")
	return cmd
}

func printJobs(w io.Writer, resp *lianav1.ListJobsResponse) {
	fmt.Fprintln(w, jobsHeader+callerHeader(resp.GetVertices()...))
	for _, j := range resp.GetVertices() {
		printVertexJob(w, j)
	}
	for _, name := range resp.GetDrop().GetDropped() {
		fmt.Fprintf(w, "%s\tdropping\t\t%.0f%%\n", name, 100*resp.GetDrop().GetDone())
	}
	for _, name := range resp.GetLoadingTypes() {
		fmt.Fprintf(w, "edge type %s\tloading\t\t\n", name)
	}
	for _, b := range resp.GetBackfills() {
		fmt.Fprintf(w, "%s %s\tbackfilling\t\t%.0f%%\n", b.GetVertexType(), b.GetMetric(), 100*b.GetDone())
	}
}

// printFinishedJobs prints the last time before each vertex job, which is the time to restore to.
func printFinishedJobs(w io.Writer, resp *toolsv1.ListFinishedJobsResponse) {
	fmt.Fprintln(w, "STARTED AFTER\tFINISHED\tJOB\tVERTEX\tEDGES"+callerHeader(resp.GetJobs()...))
	for _, j := range resp.GetJobs() {
		if j.GetVertex() != nil {
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%d%s\n",
				cli.FormatTime(j.GetStartTime()-1), cli.FormatTime(j.GetEndTime()),
				j.GetKind(), cli.FormatVertex(j.GetVertex()), j.GetEdges(), callerCell(j))
		}
	}
}

// A jobReport prints the status of the background job of one vertex.
type jobReport struct {
	vertex *lianav1.Vertex
	// clearedType is the edge type of a job that clears a list. It is empty for other jobs.
	clearedType string
	// finalState is printed once the server has forgotten the job. The server's own state would mislead, because it
	// is VERTEX_ACTIVE even after a deletion.
	finalState string
	// await delays the report until the job has finished. The command must have advanced its cli.History before it
	// started the job.
	await bool
}

// print prints the report. job is the latest status that the server has returned.
func (r jobReport) print(ctx context.Context, env *cli.Env, job *lianav1.VertexJob) (err error) {
	total := job.GetTotal()
	for n := 1; r.await && isJobRunning(job); n++ {
		if err := awaitNextPoll(ctx, env.Graph(), n); err != nil {
			return err
		}

		job, err = env.Graph().GetVertexJob(ctx, &lianav1.GetVertexJobRequest{Vertex: r.vertex, Type: r.clearedType})
		if err != nil {
			return err
		}
	}

	// A job that the cluster has lost looks like one that has finished.
	if r.await {
		if err := env.History().Advance(ctx); err != nil {
			return err
		}
	}

	// A forgotten job has no totals, so they come from its first status.
	forgotten := !job.GetClearing() && (r.clearedType != "" || job.GetState() == lianav1.VertexState_VERTEX_ACTIVE)
	totalText := "-"
	if r.await && forgotten {
		job.Total = total
		job.Done = total
		totalText = fmt.Sprint(total)
	}

	return env.Out.Message(job, func(w io.Writer) {
		fmt.Fprintln(w, jobsHeader+callerHeader(job))
		if forgotten {
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", cli.FormatVertex(job.GetVertex()), r.finalState, totalText, totalText)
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
