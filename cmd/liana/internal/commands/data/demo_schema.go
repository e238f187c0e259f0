package data

import (
	"context"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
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

// maxTrialEdges is the most edges that a cluster may hold to count as new. It allows for those of a guide's commands.
const maxTrialEdges = 1000

// applyDemoSchema gives demoSchema to a new cluster. If the cluster must keep another schema, it returns the reason.
func applyDemoSchema(ctx context.Context, env *cli.Env) (obstacle string, err error) {
	defer func() {
		if status.Code(err) == codes.PermissionDenied {
			obstacle, err = "the API key cannot change the schema", nil
		}
	}()

	current, err := env.FetchSchema(ctx)
	switch {
	case err != nil || isSchema(current, demoSchema):
		return "", err
	case !isSchema(current, graph.DefaultSchema().YAML()):
		return "the cluster has its own schema", nil
	}

	totals, err := env.Graph().GetTotals(ctx, new(lianav1.GetTotalsRequest))
	if err != nil {
		return "", err
	}
	if obstacle := describeUse(totals); obstacle != "" {
		return obstacle, nil
	}

	_, err = env.Admin().PutSchema(ctx, &lianav1.PutSchemaRequest{Yaml: demoSchema, IfVersion: current.Version})
	if err != nil {
		return "", err
	}

	env.Logf(`added rankings, periods and views_received to the schema; "liana schema get" prints it`)
	return "", nil
}

// describeUse returns "" if the totals are those of a new cluster, and otherwise the reason why they are not.
func describeUse(totals *lianav1.GetTotalsResponse) string {
	for _, t := range totals.GetMetrics() {
		// The periods of a metric that has values would be complete only from tomorrow on.
		if t.GetMetric() == "views" && t.GetSum() != 0 {
			return "the cluster has counted views"
		}
	}

	var edges int64
	for _, t := range totals.GetEdges() {
		edges += t.GetCount()
	}
	if edges > maxTrialEdges {
		return fmt.Sprintf("the cluster already holds %d edges", edges)
	}
	return ""
}

// isSchema reports whether s declares the same as text, apart from numeric IDs.
func isSchema(s *graph.Schema, text string) bool {
	other, err := graph.ParseSchema([]byte(text))
	return err == nil && len(s.DiffByName(other)) == 0
}
