package migrate

import (
	"context"
	"errors"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/wait"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// unfinishedPollInterval is the time between the checks of an export that waits for a background job.
const unfinishedPollInterval = 500 * time.Millisecond

// exportFinalValues calls export once no background job is producing the values.
func exportFinalValues(
	ctx context.Context, env *cli.Env, values cli.Values, export func() (uint64, error),
) (rows uint64, _ error) {
	before, err := awaitFinalValues(ctx, env, values)
	if err != nil {
		return 0, err
	}
	if rows, err = export(); err != nil {
		return rows, err
	}

	after, err := env.FetchSchema(ctx)
	if err != nil {
		return rows, err
	}
	if len(values.Derived(after, after.DerivedAddedSince(before))) > 0 {
		return rows, errors.New("a derived counter was added or changed during the export, so its values may be " +
			"incomplete; run the command again")
	}
	return rows, nil
}

// awaitFinalValues returns the schema under which the values are final.
func awaitFinalValues(ctx context.Context, env *cli.Env, values cli.Values) (*graph.Schema, error) {
	for hasWaited := false; ; hasWaited = true {
		schema, err := env.FetchSchema(ctx)
		if err != nil {
			return nil, err
		}

		err = values.CheckFinished(ctx, env.Graph(), schema)
		if err == nil && hasWaited {
			err = awaitDeliveries(ctx, env, values, schema)
		}
		if !errors.Is(err, cli.ErrUnfinished) {
			return schema, err
		}

		if !hasWaited {
			env.Logf("waiting: %v", err)
		}
		if err := wait.Sleep(ctx, unfinishedPollInterval); err != nil {
			return nil, err
		}
	}
}

// awaitDeliveries waits until the last updates of a finished backfill have reached all shards. Any read with the
// token of a watch does that.
func awaitDeliveries(ctx context.Context, env *cli.Env, values cli.Values, schema *graph.Schema) error {
	derived := values.Derived(schema, schema.DerivedCounters())
	if len(derived) == 0 {
		return nil
	}

	consistency := &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE}
	err := cli.Receive(ctx, env.Conn.Timeout, env.Changes().Watch, &lianav1.WatchRequest{UntilCaughtUp: true},
		func(resp *lianav1.WatchResponse) error {
			if resp.GetToken() != "" {
				consistency.Token = resp.GetToken()
			}
			return nil
		})
	if err != nil {
		return err
	}

	metric, _ := schema.MetricByID(derived[0].Vertex, derived[0].Metric)
	vertexType := schema.VertexTypeName(derived[0].Vertex)
	_, err = env.Graph().GetVertices(ctx, &lianav1.GetVerticesRequest{
		Vertices:    &lianav1.VertexBatch{Types: []string{vertexType}, Ids: []string{"0"}},
		Metrics:     []string{metric.Name},
		Consistency: consistency,
	})
	return err
}
