package data

import (
	"context"
	"fmt"
	"slices"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/export"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// demoSchema extends the default schema, which has no periods or rankings because they make writes slower.
const demoSchema = `
vertices:
  - name: user
    metrics:
      - {name: likes_received, derived: {sum: like, over: published}, periods: {step: 1d, keep: 90d}}
      - {name: views_received, derived: {sum: views, over: published}, periods: {step: 1d, keep: 90d}}
  - name: note
    metrics: [{name: views, periods: {step: 1d, keep: 90d}}, {name: replies}, {name: shares}]
  - name: comment
rankings:
  - {name: most_liked, count: liked_by, window: 7d}
  - {name: most_viewed, metric: views, window: 7d}
  - {name: top_authors, metric: likes_received, window: 30d}
edges:
  - {name: like, from: user, to: [note, comment], inverse: liked_by}
  - {name: favorite, from: user, to: note, inverse: favorited_by}
  - {name: follow, from: user, to: user, inverse: followed_by}
  - {name: published, from: user, to: note, inverse: published_by}
`

// prepareDemoCluster gives demoSchema to the cluster. It fails if the cluster has anything other than sample data.
func prepareDemoCluster(ctx context.Context, env *cli.Env, data *demoData) error {
	current, err := env.FetchSchema(ctx)
	if err != nil {
		return err
	}

	hasDemoSchema := isSchema(current, demoSchema)
	if !hasDemoSchema && !isSchema(current, graph.DefaultSchema().YAML()) {
		return notEmptyError(env, "its own schema")
	}
	if err := checkOnlySampleData(ctx, env, data); err != nil {
		return err
	}
	if hasDemoSchema {
		return nil
	}

	_, err = env.Admin().PutSchema(ctx, &lianav1.PutSchemaRequest{Yaml: demoSchema, IfVersion: current.Version})
	if err != nil {
		return err
	}

	env.Logf(`added rankings, periods and views_received to the schema; "liana schema get" prints it`)
	return nil
}

func notEmptyError(env *cli.Env, found string) error {
	return fmt.Errorf("sample data goes only into an empty cluster, but the one at %s has %s; "+
		"start another server with a new data directory", env.Conn.Addr, found)
}

// checkOnlySampleData returns an error unless the cluster is empty, apart from what an earlier run has written and
// the edges that the README and the quick start add before the demo.
func checkOnlySampleData(ctx context.Context, env *cli.Env, data *demoData) error {
	unwritten := make(map[string]bool)
	for _, m := range slices.Concat(data.likes, data.otherEdges) {
		unwritten[fmt.Sprintf("user:%s %s %s:%s", m.SrcId, m.Type, m.DstType, m.DstId)] = true
	}

	reader := export.NewReader(env, export.Filter{})
	_, err := reader.Edges(ctx, "", export.IncludeHidden, func(e *lianav1.Edge) error {
		name := cli.FormatEdge(e)
		if !unwritten[name] && name != "user:42 like note:7" && name != "user:1 follow user:42" {
			return notEmptyError(env, "the edge "+name)
		}
		delete(unwritten, name)
		return nil
	})
	if err != nil {
		return err
	}

	// An application may well count the views of the same IDs. The demo writes its counters after all of its edges.
	counters := make(map[string]bool)
	for _, increment := range data.increments {
		counters[cli.FormatCounter(increment.Counter)] = len(unwritten) == 0
	}

	_, err = reader.Counters(ctx, func(c *lianav1.ExportedCounter) error {
		name := cli.FormatCounter(&lianav1.CounterRef{
			Vertex: c.Vertex, Metric: c.Metric, Key: c.Key, BinaryKey: c.BinaryKey,
		})
		isDerived := c.GetVertex().GetType() == "user" // Both schemas derive all metrics of users.
		if !isDerived && !counters[name] {
			return notEmptyError(env, "the counter "+name)
		}
		return nil
	})
	return err
}

// isSchema reports whether s declares the same as text, apart from numeric IDs.
func isSchema(s *graph.Schema, text string) bool {
	other, err := graph.ParseSchema([]byte(text))
	return err == nil && len(s.DiffByName(other)) == 0
}
