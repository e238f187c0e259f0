package commands

import (
	"bufio"
	"cmp"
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

func NewVertexCommand(env *cli.Env) *cobra.Command {
	status := &cobra.Command{
		Use:     "status VERTEX",
		Short:   "Show the state of a vertex and the progress of its background job",
		Example: "  liana vertex status user:42",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return runVertexCall(cmd.Context(), env, args[0], "", false, "active", getVertexJob)
		},
	}

	deleteCmd := newVertexChangeCommand(env, deleteVertices, "Delete all edges and counters of vertices",
		vertexDeleteHelp)
	AddYesFlag(deleteCmd, env)

	return NewGroup("vertex", "Read, delete, hide and unhide vertices",
		newVertexGetCommand(env), deleteCmd,
		newVertexChangeCommand(env, hideVertices, "Hide the edges of vertices from all lists and counts",
			"Start a background job that hides a vertex's edges from all lists and counts.\n"+
				"The vertex also leaves all rankings. Its counters keep their values.\n"+
				"New edges to or from the vertex are rejected until you unhide it with \"liana vertex unhide\"."),
		newVertexChangeCommand(env, unhideVertices, "Unhide vertices, so that their edges are visible again",
			"Start a background job that makes a hidden vertex's edges visible again.\n"+
				"Edges to or from other hidden vertices stay hidden.\n\n"+
				"It does not bring back a deleted vertex. For that, see docs/backup.md."),
		newVertexHiddenCommand(env), status, NewJobsCommand(env))
}

// A vertexChange is an operation on one vertex or on many.
type vertexChange string

const (
	deleteVertices vertexChange = "delete"
	hideVertices   vertexChange = "hide"
	unhideVertices vertexChange = "unhide"
)

// start starts the change for v or for batch. The other one must be nil.
func (c vertexChange) start(
	ctx context.Context, g lianav1.GraphClient, v *lianav1.Vertex, batch *lianav1.VertexBatch,
) (*lianav1.VertexJob, error) {
	switch c {
	case deleteVertices:
		return g.DeleteVertex(ctx, &lianav1.DeleteVertexRequest{Vertex: v, Vertices: batch})
	case hideVertices:
		return g.HideVertex(ctx, &lianav1.HideVertexRequest{Vertex: v, Vertices: batch})
	}
	return g.UnhideVertex(ctx, &lianav1.UnhideVertexRequest{Vertex: v, Vertices: batch})
}

// confirm asks before a deletion of the named vertices.
func (c vertexChange) confirm(ctx context.Context, env *cli.Env, vertices string) error {
	if c != deleteVertices {
		return nil
	}
	return env.Confirm(ctx,
		fmt.Sprintf("delete all edges and counters of %s in the cluster at %s", vertices, env.Conn.Addr))
}

const vertexSetHelp = `

For many vertices, pass several arguments or --vertices-file, which is much faster than one command for
each. If the command is interrupted, repeat it. It exits with code 3 if it had to skip vertices that are
being deleted or cleared. It warns about vertices that have no edges, because their IDs may be mistyped.`

func newVertexChangeCommand(env *cli.Env, change vertexChange, short, long string) *cobra.Command {
	var wait bool
	var file string
	cmd := &cobra.Command{
		Use:   string(change) + " [VERTEX...]",
		Short: short,
		Long:  long + vertexSetHelp,
		Example: fmt.Sprintf("  liana vertex %[1]s user:42\n  liana vertex %[1]s --vertices-file bots.txt --wait",
			change),
		Args: cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 && file == "" {
				return change.runForOne(cmd.Context(), env, args[0], wait)
			}

			vertices, err := ReadVertices(args, file)
			if err != nil {
				return err
			}
			if len(vertices) == 0 {
				return cli.Usagef("name the vertices with VERTEX or --vertices-file")
			}
			return change.runForSet(cmd.Context(), env, vertices, wait)
		},
	}
	AddVerticesFileFlag(cmd, &file)
	cmd.Flags().BoolVar(&wait, "wait", false, jobWaitHelp)
	return cmd
}

func (c vertexChange) runForOne(ctx context.Context, env *cli.Env, name string, await bool) error {
	if _, err := ParseVertexArg(name); err != nil {
		return err
	}

	finalState := "active"
	if c == deleteVertices {
		finalState = "deleted"
	}

	return runVertexCall(ctx, env, name, "", await, finalState,
		func(ctx context.Context, g lianav1.GraphClient, v *lianav1.Vertex) (*lianav1.VertexJob, error) {
			if err := c.confirm(ctx, env, cli.FormatVertex(v)); err != nil {
				return nil, err
			}

			job, err := c.start(ctx, g, v, nil)
			if c == unhideVertices && job.GetState() == lianav1.VertexState_VERTEX_ACTIVE {
				// The server forgets a finished deletion.
				env.Logf("%s is not hidden, so there is nothing to unhide; if it was deleted, "+
					"recover it from a backup as described in docs/backup.md", cli.FormatVertex(v))
			} else if err == nil && job.GetTotal() == 0 {
				env.Logf("warning: %s has no edges to %s; if you expected some, check its ID", cli.FormatVertex(v), c)
			}
			return job, err
		})
}

func newVertexHiddenCommand(env *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "hidden",
		Short: "List the hidden vertices",
		Long: `Print the vertices that are hidden or being hidden, one per line. "liana vertex unhide" can read
the output as its file. With -o json, each line is an object that also has the time and the API key of the job.

The command needs the admin role if the cluster has API keys.`,
		Example: "  liana vertex hidden > hidden.txt\n  liana vertex hidden -o json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			out := bufio.NewWriter(env.Stdout)
			return cli.Receive(cmd.Context(), cmp.Or(env.StallTimeout, time.Minute),
				env.Admin().ListHiddenVertices, new(lianav1.ListHiddenVerticesRequest),
				func(resp *lianav1.ListHiddenVerticesResponse) (err error) {
					for _, hidden := range resp.GetVertices() {
						line := []byte(FormatVertexLine(hidden.GetVertex()))
						if env.Out.JSON {
							if line, err = cli.MarshalJSON(hidden); err != nil {
								return err
							}
						}
						fmt.Fprintf(out, "%s\n", line)
					}
					return out.Flush()
				})
		},
	}
}

const vertexDeleteHelp = `Start a background job that deletes a vertex's incoming edges, outgoing edges and counters.
New edges to or from the vertex are rejected until the job finishes.

If standard input is a terminal, the command asks for confirmation unless you add --yes. Only a
backup can bring the data back (see docs/backup.md), so use "liana vertex hide" if you may need it again.

The deleted data remains in the change log (7 days by default), in backups and elsewhere.
See docs/backup.md.`

func NewJobsCommand(env *cli.Env) *cobra.Command {
	var finished bool
	cmd := &cobra.Command{
		Use:   "jobs",
		Short: "List running or finished background jobs",
		Long: "List running background jobs: vertices that are being deleted, hidden or unhidden, lists that\n" +
			"are being cleared, bulk loads, and derived counters that are being backfilled.",
		Example: "  liana vertex jobs\n  liana vertex jobs --finished",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if finished {
				return PrintCall(cmd.Context(), env, env.Activity().ListFinishedJobs,
					new(lianav1.ListFinishedJobsRequest), printFinishedJobs)
			}
			return PrintCall(cmd.Context(), env, env.Graph().ListJobs, new(lianav1.ListJobsRequest), printJobs)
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
	for _, name := range resp.GetLoadingTypes() {
		fmt.Fprintf(w, "edge type %s\tloading\t\t\n", name)
	}
	for _, b := range resp.GetBackfills() {
		fmt.Fprintf(w, "%s %s\tbackfilling\t\t%.0f%%\n", b.GetVertexType(), b.GetMetric(), 100*b.GetDone())
	}
}
