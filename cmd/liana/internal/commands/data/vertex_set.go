package data

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// maxNamedVertices limits the vertices that a command names for one reason, except in JSON.
const maxNamedVertices = 10

// setSummary is the result of a change to a set of vertices.
type setSummary struct {
	Vertices int `json:"vertices"`
	// Unchanged counts the vertices that were already in the requested state.
	Unchanged  int               `json:"unchanged"`
	Rejected   map[string]string `json:"rejected"` // reasons by vertex
	Running    int               `json:"running"`
	TotalEdges uint64            `json:"total_edges"`
	// WithoutEdges names the vertices that had no edges to change. Their IDs may be mistyped.
	WithoutEdges []string `json:"without_edges"`
	// StartedAfter is the value of --after for an undo. It is empty if no job has started.
	StartedAfter string `json:"started_after"`
}

// A setJob follows the jobs of a set of vertices.
type setJob struct {
	setSummary
	graph      lianav1.GraphClient
	bar        *cli.Progress
	sent       int
	unfinished []*lianav1.Vertex
	startTime  int64
}

func (c vertexChange) runForSet(ctx context.Context, env *cli.Env, vertices []*lianav1.Vertex, await bool) error {
	env.UseBulkMode()
	schema, err := env.FetchSchema(ctx)
	if err != nil {
		return err
	}
	if vertices, err = canonicalSet(schema, vertices); err != nil {
		return err
	}

	named := cli.FormatVertex(vertices[0])
	if len(vertices) > 1 {
		named = fmt.Sprintf("%d vertices, such as %s,", len(vertices), named)
	}
	if err := c.confirm(ctx, env, named); err != nil {
		return err
	}

	if err := env.History().Advance(ctx); err != nil {
		return err
	}
	job := &setJob{
		setSummary: setSummary{Vertices: len(vertices), Rejected: map[string]string{}, WithoutEdges: []string{}},
		graph:      env.Graph(),
		bar:        env.NewProgress("edges"),
	}
	err = job.run(ctx, c, vertices, await)
	job.bar.Clear()
	if err != nil {
		env.Logf("the jobs of at least %d of the %d vertices were accepted and continue; repeat the command to finish",
			job.sent-len(job.Rejected), len(vertices))
		return err
	}

	// A job that the cluster has lost looks like one that has finished.
	if err := env.History().Advance(ctx); err != nil {
		return err
	}
	return job.report(env, c)
}

// canonicalSet removes duplicates. It validates all vertices, so that a bad one cannot stop a change halfway.
func canonicalSet(schema *graph.Schema, vertices []*lianav1.Vertex) (set []*lianav1.Vertex, _ error) {
	seen := map[[2]string]bool{}
	for _, v := range vertices {
		t, ok := schema.VertexType(v.Type)
		if !ok {
			return nil, cli.Usagef("%s: the vertex type is unknown; see `liana schema get`",
				cli.Escape(cli.FormatVertex(v)))
		}
		id, err := cli.CanonicalID(v.Id, schema.StringIDs(t))
		if err != nil {
			return nil, cli.Usagef("%s: %v", cli.FormatVertex(v), err)
		}

		if key := [2]string{v.Type, id}; !seen[key] {
			seen[key] = true
			set = append(set, &lianav1.Vertex{Type: v.Type, Id: id})
		}
	}
	return set, nil
}

func (j *setJob) run(ctx context.Context, change vertexChange, vertices []*lianav1.Vertex, await bool) error {
	for batch := range slices.Chunk(vertices, graph.MaxBatch) {
		// A shard has room for two batches of one API key.
		if err := j.waitUntilAtMost(ctx, graph.MaxBatch); err != nil {
			return err
		}

		started, err := change.start(ctx, j.graph, nil, lianav1.NewVertexBatch(batch...))
		if err != nil {
			return err
		}
		j.record(batch, started)
	}

	if !await {
		return nil
	}
	return j.waitUntilAtMost(ctx, 0)
}

func (j *setJob) record(batch []*lianav1.Vertex, started *lianav1.VertexJob) {
	j.sent += len(batch)
	j.Unchanged += len(batch) - len(started.Unfinished) - len(started.Rejected)
	j.TotalEdges += started.Total
	if started.StartTime != 0 && (j.startTime == 0 || started.StartTime < j.startTime) {
		j.startTime = started.StartTime
	}

	for _, i := range started.Unfinished {
		j.unfinished = append(j.unfinished, batch[i])
	}
	for _, i := range started.WithoutEdges {
		j.WithoutEdges = append(j.WithoutEdges, cmdutil.FormatVertexLine(batch[i]))
	}
	for _, r := range started.Rejected {
		j.Rejected[cli.FormatVertex(batch[r.Index])] = r.Reason
	}
}

// waitUntilAtMost polls the unfinished vertices until at most n remain.
func (j *setJob) waitUntilAtMost(ctx context.Context, n int) error {
	for poll := 1; len(j.unfinished) > n; poll++ {
		if err := awaitNextPoll(ctx, j.graph, poll); err != nil {
			return err
		}

		var unfinished []*lianav1.Vertex
		var edgesLeft uint64
		for batch := range slices.Chunk(j.unfinished, graph.MaxBatch) {
			req := &lianav1.GetVertexJobRequest{Vertices: lianav1.NewVertexBatch(batch...)}
			job, err := j.graph.GetVertexJob(ctx, req)
			if err != nil {
				return err
			}

			for _, i := range job.Unfinished {
				unfinished = append(unfinished, batch[i])
			}
			edgesLeft += job.Total - min(job.Done, job.Total)
		}
		j.unfinished = unfinished

		done := j.TotalEdges - min(edgesLeft, j.TotalEdges)
		j.bar.Update(done, cli.Fraction(done, j.TotalEdges)*float64(j.sent)/float64(j.Vertices))
	}
	return nil
}

func (j *setJob) report(env *cli.Env, change vertexChange) error {
	j.Running = len(j.unfinished)
	if j.startTime != 0 {
		j.StartedAfter = cli.FormatTime(j.startTime - 1)
	}

	err := env.Out.Value(j.setSummary, func(w io.Writer) {
		fmt.Fprintln(w, "VERTICES\tUNCHANGED\tREJECTED\tRUNNING\tTOTAL EDGES\tSTARTED AFTER")
		fmt.Fprintf(w, "%d\t%d\t%d\t%d\t%d\t%s\n",
			j.Vertices, j.Unchanged, len(j.Rejected), j.Running, j.TotalEdges, j.StartedAfter)
	})
	if err != nil {
		return err
	}

	if n := len(j.WithoutEdges); n > 0 {
		advice := "if you expected some, check their IDs"
		if change == unhideVertices {
			advice = "they may not have been hidden"
		}
		env.Logf("warning: %d of the %d vertices had no edges to %s; %s (-o json lists all): %s",
			n, j.Vertices, change, advice, strings.Join(j.WithoutEdges[:min(n, maxNamedVertices)], " "))
	}
	if len(j.Rejected) == 0 {
		return nil
	}

	rejected := slices.Sorted(maps.Keys(j.Rejected))
	for _, v := range rejected[:min(len(rejected), maxNamedVertices)] {
		env.Logf("skipped %s: %s", v, j.Rejected[v])
	}
	return &cli.ExitError{
		Code: cli.ExitPartial,
		Err:  fmt.Errorf("%d of the vertices had another job; repeat the command when it has finished", len(rejected)),
	}
}
