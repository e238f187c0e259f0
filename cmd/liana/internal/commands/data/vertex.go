package data

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

const vertexDeleteHelp = `Start a background job that deletes a vertex's incoming edges, outgoing edges and counters.
New edges to or from the vertex are rejected until the job finishes.

The command asks for confirmation, so a script must add --yes. Only a backup can bring the data
back (see docs/backup.md), so use "liana vertex hide" if you may need it again.

The deleted data remains in the change log (7 days by default), in backups and elsewhere.
See docs/backup.md.`

const vertexHideHelp = `Start a background job that hides a vertex's edges from all lists and counts.
The vertex also leaves all rankings. Its counters keep their values.
New edges to or from the vertex are rejected until you unhide it with "liana vertex unhide".
An edge type with "conflicts" stores them as hidden instead.`

const vertexUnhideHelp = `Start a background job that makes a hidden vertex's edges visible again.
Edges to or from other hidden vertices stay hidden.

It does not bring back a deleted vertex. For that, see docs/backup.md.`

// NewVertexCommand returns the command "liana vertex".
func NewVertexCommand(env *cli.Env) *cobra.Command {
	deleteCmd := deleteVertices.newCommand(env, "Delete all edges and counters of vertices", vertexDeleteHelp)
	cmdutil.AddYesFlag(deleteCmd, env)

	return cmdutil.NewGroup("vertex", "Read, delete, hide and unhide vertices",
		newVertexGetCommand(env),
		deleteCmd,
		hideVertices.newCommand(env, "Hide the edges of vertices from all lists and counts", vertexHideHelp),
		unhideVertices.newCommand(env, "Unhide vertices, so that their edges are visible again", vertexUnhideHelp),
		newVertexHiddenCommand(env),
		newVertexStatusCommand(env))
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
	return env.RequireConfirmation(ctx,
		fmt.Sprintf("delete all edges and counters of %s in the cluster at %s", vertices, env.Conn.Addr))
}

const vertexSetHelp = `

For many vertices, pass several arguments or --vertices-file, which is much faster than one command for
each. If the command is interrupted, repeat it. It exits with code 3 if it had to skip vertices that are
being deleted or cleared. It warns about vertices that have no edges, because their IDs may be mistyped.`

func (c vertexChange) newCommand(env *cli.Env, short, long string) *cobra.Command {
	var wait bool
	var file string
	cmd := &cobra.Command{
		Use:     string(c) + " [VERTEX...]",
		Short:   short,
		Long:    long + vertexSetHelp,
		Example: fmt.Sprintf("  liana vertex %[1]s user:42\n  liana vertex %[1]s --vertices-file bots.txt --wait", c),
		Args:    cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 && file == "" {
				return c.runForOne(cmd.Context(), env, args[0], wait)
			}

			vertices, err := cmdutil.ReadVertices(args, file)
			if err != nil {
				return err
			}
			if len(vertices) == 0 {
				return cli.Usagef("name the vertices with VERTEX or --vertices-file")
			}
			return c.runForSet(cmd.Context(), env, vertices, wait)
		},
	}
	cmdutil.AddVerticesFileFlag(cmd, &file)
	cmd.Flags().BoolVar(&wait, "wait", false, jobWaitHelp)
	return cmd
}

// runForOne changes one vertex, and prints the status of its job.
func (c vertexChange) runForOne(ctx context.Context, env *cli.Env, arg string, await bool) error {
	v, err := cmdutil.ParseVertexArg(arg)
	if err != nil {
		return err
	}

	name := cli.FormatVertex(v)
	if err := c.confirm(ctx, env, name); err != nil {
		return err
	}

	if await {
		if err := env.History().Advance(ctx); err != nil {
			return err
		}
	}
	job, err := c.start(ctx, env.Graph(), v, nil)
	if err != nil {
		return err
	}

	if c == unhideVertices && job.GetState() == lianav1.VertexState_VERTEX_ACTIVE {
		// The server forgets a finished deletion, so a deleted vertex is active too.
		env.Logf("%s is not hidden, so there is nothing to unhide; if it was deleted, "+
			"recover it from a backup as described in docs/backup.md", name)
	} else if job.GetTotal() == 0 {
		env.Logf("warning: %s has no edges to %s; if you expected some, check its ID", name, c)
	}

	report := jobReport{vertex: v, finalState: "active", await: await}
	if c == deleteVertices {
		report.finalState = "deleted"
	}
	return report.print(ctx, env, job)
}

func newVertexStatusCommand(env *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:     "status VERTEX",
		Short:   "Show the state of a vertex and the progress of its background job",
		Example: "  liana vertex status user:42",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			v, err := cli.ParseVertex("VERTEX", args[0])
			if err != nil {
				return err
			}

			job, err := env.Graph().GetVertexJob(cmd.Context(), &lianav1.GetVertexJobRequest{Vertex: v})
			if err != nil {
				return err
			}
			return jobReport{vertex: v, finalState: "active"}.print(cmd.Context(), env, job)
		},
	}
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
			var encoder cli.JSONEncoder
			return cli.Receive(cmd.Context(), cmp.Or(env.StallTimeout, time.Minute),
				env.Admin().ListHiddenVertices, new(lianav1.ListHiddenVerticesRequest),
				func(resp *lianav1.ListHiddenVerticesResponse) (err error) {
					for _, hidden := range resp.GetVertices() {
						line := []byte(cmdutil.FormatVertexLine(hidden.GetVertex()))
						if env.Out.JSON {
							if line, err = encoder.Marshal(hidden); err != nil {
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
