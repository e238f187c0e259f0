// Package fence keeps the source of a finished migration from changing Liana.
//
// Once the application writes only to Liana, its old tables are frozen. A repair from them would delete every new
// edge, and an import would bring back every deleted one. Revoking the API key of the migration does not prevent
// that, because operators have keys of their own, and a cluster may have none.
//
// A fence consists of ordinary counters, whose values are the time at which it was raised. The server does not
// interpret them, but it replicates them and backs them up like any other data. One counter names the source, and
// one names each of its edge types. The fence therefore holds if either the source or an edge type is renamed.
//
// A command checks the fence after it has read the source, and before it writes. What it then writes was read while
// the application still wrote to the source.
package fence

import (
	"context"
	"fmt"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/datasource"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// keyPrefix starts the key of every counter of a fence.
const keyPrefix = "liana:migrated:"

// Fence is the fence of one source.
type Fence struct {
	client lianav1.CountersClient
	source string
	refs   []*lianav1.CounterRef
}

// New returns the fence of the source that has a name in the migration file, and holds some kinds of edges.
func New(client lianav1.CountersClient, source string, variants []datasource.Variant) *Fence {
	f := &Fence{client: client, source: source, refs: []*lianav1.CounterRef{{Key: keyPrefix + "source:" + source}}}
	for _, v := range variants {
		f.refs = append(f.refs, &lianav1.CounterRef{Key: keyPrefix + "edges:" + v.EdgeType + ":" + v.DstType})
	}
	return f
}

// Raise makes Check fail from now on. It is safe to repeat.
func (f *Fence) Raise(ctx context.Context) error {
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
	resp, err := f.client.BatchGet(ctx, &lianav1.BatchGetCountersRequest{
		Counters:    f.refs,
		Consistency: &lianav1.Consistency{Level: lianav1.ReadLevel_LINEARIZABLE},
	})
	if err != nil {
		return cli.Annotate(err, "checking that the migration has not finished")
	}

	for _, counter := range resp.GetCounters() {
		if counter.GetExists() {
			return fmt.Errorf("the migration of %s finished at %s, so its source may no longer change Liana; only if "+
				"the application has never stopped writing to that source, run `liana migrate finish FILE %[1]s "+
				"--revert`", f.source, cli.FormatTime(counter.GetValue()))
		}
	}
	return nil
}
