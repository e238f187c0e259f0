package commands

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/retry"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// vertexCall begins a job on a vertex.
type vertexCall func(context.Context, lianav1.GraphClient, *lianav1.Vertex) (*lianav1.VertexJob, error)

// jobPollInterval is the pause between looks at a job that is waited for.
const jobPollInterval = 200 * time.Millisecond

func newVertexCommand(env *cli.Env) *cobra.Command {
	begin := func(name, short, long string, call vertexCall) *cobra.Command {
		wait := false
		cmd := &cobra.Command{
			Use: name + " VERTEX", Short: short, Long: long,
			Example: fmt.Sprintf("  liana vertex %s user:42\n  liana vertex %s user:42 --wait", name, name),
			Args:    cobra.ExactArgs(1),
			RunE: func(cmd *cobra.Command, args []string) error {
				return runVertexCall(cmd.Context(), env, args[0], wait, call)
			},
		}
		cmd.Flags().BoolVar(&wait, "wait", false, "wait until the job has ended, and show how far it is")
		return cmd
	}
	show := &cobra.Command{
		Use: "show VERTEX", Short: "Show the state of a vertex, and of the job on it",
		Example: "  liana vertex show user:42", Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return runVertexCall(cmd.Context(), env, args[0], false, getVertexJob)
		},
	}
	jobs := &cobra.Command{
		Use: "jobs", Short: "List the jobs at work in the background",
		Long:    "List the jobs at work in the background: vertices that are being deleted, hidden\nor restored, and derived counters that are being counted.",
		Example: "  liana vertex jobs", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			resp, err := env.Graph().ListJobs(cmd.Context(), new(lianav1.ListJobsRequest))
			if err != nil {
				return err
			}
			return env.Out.Message(resp, func(w io.Writer) { printJobs(w, resp) })
		},
	}
	return newGroup("vertex", "Delete, hide and restore vertices",
		begin("delete", "Delete a vertex: its edges in both directions, and its counters",
			"Delete a vertex: its edges in both directions, and its counters. This begins a job and\nreturns. Until it has ended, edges to and from the vertex are refused.",
			func(ctx context.Context, g lianav1.GraphClient, v *lianav1.Vertex) (*lianav1.VertexJob, error) {
				return g.DeleteVertex(ctx, &lianav1.DeleteVertexRequest{Vertex: v})
			}),
		begin("hide", "Take the edges of a vertex out of every list and count",
			"Take the edges of a vertex out of every list and count, until it is restored. This begins\na job and returns. New edges to and from the vertex are refused.",
			func(ctx context.Context, g lianav1.GraphClient, v *lianav1.Vertex) (*lianav1.VertexJob, error) {
				return g.HideVertex(ctx, &lianav1.HideVertexRequest{Vertex: v})
			}),
		begin("restore", "Bring the edges of a hidden vertex back as they were",
			"Bring the edges of a hidden vertex back as they were, but for those whose other end is\nhidden too. This begins a job and returns.",
			func(ctx context.Context, g lianav1.GraphClient, v *lianav1.Vertex) (*lianav1.VertexJob, error) {
				return g.RestoreVertex(ctx, &lianav1.RestoreVertexRequest{Vertex: v})
			}),
		show, jobs)
}

func getVertexJob(ctx context.Context, g lianav1.GraphClient, v *lianav1.Vertex) (*lianav1.VertexJob, error) {
	return g.GetVertexJob(ctx, &lianav1.GetVertexJobRequest{Vertex: v})
}

func runVertexCall(ctx context.Context, env *cli.Env, name string, wait bool, begin vertexCall) error {
	v, err := cli.ParseVertex("VERTEX", name)
	if err != nil {
		return err
	}
	job, err := begin(ctx, env.Graph(), v)
	for err == nil && wait && isJobRunning(job.GetState()) {
		if err := retry.Sleep(ctx, jobPollInterval); err != nil {
			return err
		}
		job, err = getVertexJob(ctx, env.Graph(), v)
	}
	if err != nil {
		return err
	}
	return env.Out.Message(job, func(w io.Writer) {
		fmt.Fprintln(w, "VERTEX\tSTATE\tEDGES TO DO\tDONE")
		printVertexJob(w, job)
	})
}

func isJobRunning(s lianav1.VertexState) bool {
	return s == lianav1.VertexState_VERTEX_DELETING || s == lianav1.VertexState_VERTEX_HIDING || s == lianav1.VertexState_VERTEX_RESTORING
}

func printVertexJob(w io.Writer, j *lianav1.VertexJob) {
	state := strings.ToLower(strings.TrimPrefix(j.GetState().String(), "VERTEX_"))
	total, done := "-", "-" // a plain vertex has no job
	if j.GetState() != lianav1.VertexState_VERTEX_ACTIVE {
		total, done = strconv.FormatUint(j.GetTotal(), 10), strconv.FormatUint(j.GetDone(), 10)
	}
	fmt.Fprintf(w, "%s:%d\t%s\t%s\t%s\n", j.GetVertex().GetType(), j.GetVertex().GetId(), state, total, done)
}

func printJobs(w io.Writer, resp *lianav1.ListJobsResponse) {
	fmt.Fprintln(w, "VERTEX\tSTATE\tEDGES TO DO\tDONE")
	for _, j := range resp.GetVertices() {
		printVertexJob(w, j)
	}
	for _, b := range resp.GetBackfills() {
		fmt.Fprintf(w, "%s %s\tcounting\t\t%.0f %%\n", b.GetVertexType(), b.GetMetric(), 100*b.GetDone())
	}
}
