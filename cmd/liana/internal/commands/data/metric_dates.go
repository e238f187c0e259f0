package data

import (
	"context"
	"slices"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// resolveMetricDates replaces each flag that is a date with the time at which that date starts for the named metrics
// of the vertices. No names select all metrics. The server reports those that are unknown or have no periods.
func resolveMetricDates(
	ctx context.Context, env *cli.Env, vertices []*lianav1.Vertex, metrics []string, flags ...*string,
) error {
	if !slices.ContainsFunc(flags, func(flag *string) bool { return cli.IsDate(*flag) }) {
		return nil
	}
	schema, err := env.FetchSchema(ctx)
	if err != nil {
		return err
	}

	var offsets []time.Duration
	for _, v := range vertices {
		vertexType, ok := schema.VertexType(v.GetType())
		if !ok {
			continue
		}
		for _, def := range schema.Metrics(vertexType) {
			isSelected := len(metrics) == 0 || slices.Contains(metrics, def.Name)
			if isSelected && def.Periods != nil && !slices.Contains(offsets, def.Periods.Offset) {
				offsets = append(offsets, def.Periods.Offset)
			}
		}
	}

	if len(offsets) == 0 {
		return nil
	}
	if len(offsets) > 1 {
		return cli.Usagef("a date is ambiguous, because the metrics differ in their utc_offset; read them " +
			"separately, or give a time with a zone, such as 2026-01-31T00:00:00+08:00")
	}

	for _, flag := range flags {
		*flag = cli.DateAtOffset(*flag, offsets[0])
	}
	return nil
}
