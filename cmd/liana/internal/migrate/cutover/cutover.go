// Package cutover keeps the source of a finished migration from changing Liana.
//
// Once the application writes only to Liana, its old tables are frozen. A repair from them would delete every new
// edge, and an import would bring back every deleted one. Revoking the API key of the migration does not prevent
// that, because operators have keys of their own, and a cluster may have none.
//
// A fence consists of ordinary counters, whose values are the time at which it was raised. The server does not
// interpret them, but it replicates them and backs them up like any other data. Each edge type and each metric of a
// source has one counter for its name and one for its numeric ID. The fence therefore holds if the type is renamed,
// and if it is dropped and recovered.
//
// A command checks the fence after it has read the source, and before it writes. What it then writes was read while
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
)

// keyPrefix starts the key of every counter of a fence.
const keyPrefix = "liana:migrated:"

// Fence is the fence of one source.
type Fence struct {
	client lianav1.CountersClient
	source string
	refs   []*lianav1.CounterRef
	// unknown describes an edge type or a metric of the source that the schema lacks, if there is one.
	unknown string
}

// New returns the fence for the contents of a source. name is that of the source in its migration file.
func New(client lianav1.CountersClient, schema *graph.Schema, name string, contents datasource.Contents) *Fence {
	f := &Fence{client: client, source: name}
	for _, v := range contents.Variants {
		f.add("edges:%s:%s", v.EdgeType, v.DstType)
		if def := findVariant(schema, v); def != nil {
			f.add("edge-id:%d", def.ID)
		} else {
			f.unknown = v.String()
		}
	}

	for _, m := range contents.Metrics {
		f.add("metric:%s:%s", m.VertexType, m.Name)
		vertexType, _ := schema.VertexType(m.VertexType)
		if def, ok := schema.Metric(vertexType, m.Name); ok {
			f.add("metric-id:%d:%d", vertexType, def.ID)
		} else {
			f.unknown = fmt.Sprintf("metric %s of a %s", m.Name, m.VertexType)
		}
	}

	for _, prefix := range contents.KeyPrefixes {
		f.add("keys:%x", prefix) // A prefix need not be valid UTF-8.
	}
	return f
}

func (f *Fence) add(format string, args ...any) {
	f.refs = append(f.refs, &lianav1.CounterRef{Key: keyPrefix + fmt.Sprintf(format, args...)})
}

func findVariant(schema *graph.Schema, v datasource.Variant) *graph.EdgeTypeDef {
	for _, def := range schema.EdgeTypes() {
		if def.Name == v.EdgeType && schema.VertexTypeName(def.To) == v.DstType {
			return def
		}
	}
	return nil
}

// Raise makes Check fail from now on. It is safe to repeat.
func (f *Fence) Raise(ctx context.Context) error {
	// Fencing another cluster by mistake would leave the right one open.
	if f.unknown != "" {
		return fmt.Errorf("the schema has no %s; check --addr and the migration file", f.unknown)
	}

	for _, ref := range f.refs {
		req := &lianav1.SetCounterRequest{Counter: ref, Value: time.Now().UnixMicro(), Cause: lianav1.Cause_IMPORT}
		if _, err := f.client.Set(ctx, req); err != nil {
			return err
		}
	}
	return nil
}

// Lower undoes Raise. It is safe to repeat.
func (f *Fence) Lower(ctx context.Context) error {
	for _, ref := range f.refs {
		req := &lianav1.DeleteCounterRequest{Counter: ref, Cause: lianav1.Cause_IMPORT}
		if _, err := f.client.Delete(ctx, req); err != nil {
			return err
		}
	}
	return nil
}

// Check returns an error if the fence is raised, or if that cannot be determined.
func (f *Fence) Check(ctx context.Context) error {
	if len(f.refs) == 0 {
		return nil
	}

	resp, err := f.client.BatchGet(ctx, &lianav1.BatchGetCountersRequest{
		Counters:    f.refs,
		Consistency: &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE},
	})
	if err != nil {
		return cli.Annotate(err, "checking that the migration has not finished")
	}

	for _, counter := range resp.GetCounters() {
		if counter.GetExists() {
			return fmt.Errorf("the migration of the data in %s finished at %s, so that source may no longer change "+
				"Liana; only if the application has never stopped writing to it, run "+
				"`liana migrate finish FILE %[1]s --revert`", f.source, cli.FormatTime(counter.GetValue()))
		}
	}
	return nil
}
