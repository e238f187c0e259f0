// Package cutover keeps the source of a finished migration from changing Liana.
//
// Once the application writes only to Liana, its old tables are frozen. A repair from them would delete every new
// edge, and an import would bring back every deleted one. Revoking the API key of the migration does not prevent
// that, because operators have keys of their own, and a cluster may have none.
//
// A [Marker] records the cutover. It consists of ordinary counters, whose values are the time at which it was set.
// The server does not interpret them, but it replicates them and backs them up like any other data. Each edge type
// and each metric of a source has one counter for its name and one for its numeric ID. The marker therefore holds
// if the type is renamed, and if it is dropped and recovered.
//
// A command checks the marker after it has read the source, and before it writes. What it then writes was read while
// the application still wrote to the source.
package cutover

import (
	"context"
	"fmt"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/shellword"
)

// keyPrefix starts the key of every counter of a marker.
const keyPrefix = "liana:migrated:"

// A Marker records that the migration of one source has finished.
type Marker struct {
	client lianav1.CountersClient
	source string
	refs   []*lianav1.CounterRef
	// unknown names an edge type or a metric that the migration file uses and the schema lacks. It is empty if the
	// schema has them all.
	unknown string
}

// New returns the marker for the contents of a source. name is that of the source in its migration file.
func New(client lianav1.CountersClient, schema *graph.Schema, name string, contents datasource.Contents) *Marker {
	m := &Marker{client: client, source: name}
	for _, v := range contents.Variants {
		m.add("edges:%s:%s", v.EdgeType, v.DstType)
		if def := findVariant(schema, v); def != nil {
			m.add("edge-id:%d", def.ID)
		} else {
			m.unknown = v.String()
		}
	}

	for _, metric := range contents.Metrics {
		m.add("metric:%s:%s", metric.VertexType, metric.Name)
		vertexType, _ := schema.VertexType(metric.VertexType)
		if def, ok := schema.Metric(vertexType, metric.Name); ok {
			m.add("metric-id:%d:%d", vertexType, def.ID)
		} else {
			m.unknown = fmt.Sprintf("metric %s of a %s", metric.Name, metric.VertexType)
		}
	}

	for _, prefix := range contents.KeyPrefixes {
		m.add("keys:%x", prefix) // A prefix need not be valid UTF-8.
	}
	return m
}

func (m *Marker) add(format string, args ...any) {
	m.refs = append(m.refs, &lianav1.CounterRef{Key: keyPrefix + fmt.Sprintf(format, args...)})
}

func findVariant(schema *graph.Schema, v datasource.Variant) *graph.EdgeTypeDef {
	for _, def := range schema.EdgeTypes() {
		if def.Name == v.EdgeType && schema.VertexTypeName(def.To) == v.DstType {
			return def
		}
	}
	return nil
}

// Set makes Check fail from now on. It is safe to repeat.
func (m *Marker) Set(ctx context.Context) error {
	// Marking another cluster by mistake would leave the right one open.
	if m.unknown != "" {
		return fmt.Errorf("the schema has no %s; check --addr and the migration file", m.unknown)
	}

	for _, ref := range m.refs {
		req := &lianav1.SetCounterRequest{Counter: ref, Value: time.Now().UnixMicro(), Cause: lianav1.Cause_IMPORT}
		if _, err := m.client.Set(ctx, req); err != nil {
			return err
		}
	}
	return nil
}

// Clear undoes Set. It is safe to repeat.
func (m *Marker) Clear(ctx context.Context) error {
	for _, ref := range m.refs {
		req := &lianav1.DeleteCounterRequest{Counter: ref, Cause: lianav1.Cause_IMPORT}
		if _, err := m.client.Delete(ctx, req); err != nil {
			return err
		}
	}
	return nil
}

// Check returns an error if the marker is set, or if that cannot be determined.
func (m *Marker) Check(ctx context.Context) error {
	if len(m.refs) == 0 {
		return nil
	}

	resp, err := m.client.BatchGet(ctx, &lianav1.BatchGetCountersRequest{
		Counters:    m.refs,
		Consistency: &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE},
	})
	if err != nil {
		return cli.Annotate(err, "checking that the migration has not finished")
	}

	for _, counter := range resp.GetCounters() {
		if counter.GetExists() {
			return fmt.Errorf("the migration of the data in %s finished at %s, so that source may no longer change "+
				"Liana; only if the application has never stopped writing to it, run "+
				"`liana migrate finish FILE %s --revert`",
				m.source, cli.FormatTime(counter.GetValue()), shellword.Quote(m.source))
		}
	}
	return nil
}

// GuardedTarget returns the cluster as a target that refuses a source once the migration of its contents has finished.
func GuardedTarget(
	ctx context.Context, env *cli.Env, name string, contents datasource.Contents,
) (datasource.Target, error) {
	target := datasource.NewTarget(env)
	schema, err := cli.FetchSchema(ctx, target.Admin)
	if err != nil {
		return target, err
	}

	target.Guard = New(target.Counters, schema, name, contents).Check
	return target, nil
}
