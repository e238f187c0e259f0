package resp

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/admission"
	"github.com/lianadb/liana/graph/calltrace"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/server/internal/batching"
)

const (
	// maxMemberEdits is the size of the largest write that joins a group. A larger one would gain little, and admission
	// control does not count it as a small write.
	maxMemberEdits = 16
	// maxGroupEdits is the size at which a group takes no more writes.
	maxGroupEdits = 512
)

// writeGroups lets the connections whose commands arrive together share one call of the backend, and thus one
// admission, one command of the log and one wait. The edits of a connection stay adjacent and in order.
type writeGroups struct {
	mu   sync.Mutex
	open []*writeGroup // those that others may still join

	buffers sync.Pool // holds *[]graph.CounterEdit
}

// groupKey has what the writes of a group must have in common. The context of any of them is then good for all, and a
// slow shard delays only the writes that need it.
type groupKey struct {
	caller        any
	schemaVersion uint64
	shard         uint32
	deadline      time.Time
}

// A writeGroup is sent to the backend by the connection that has started it.
type writeGroup struct {
	key     groupKey
	members int
	edits   *[]graph.CounterEdit

	done    sync.WaitGroup // ends when the following fields are final
	results []graph.EditResult
	err     error
}

// editCounters applies the edits of one connection, which were planned with the given version of the schema. Apart from
// its deadline, ctx must end only when the server stops.
func (gs *writeGroups) editCounters(
	ctx context.Context, backend Backend, schemaVersion uint64, es []graph.CounterEdit,
) ([]graph.EditResult, error) {
	alone := func() ([]graph.EditResult, error) {
		return backend.EditCounters(graph.WithSchemaVersion(ctx, schemaVersion), es)
	}

	// A sampled write is alone so that its trace has all its steps.
	shard, ok := onlyShard(backend.Owners(), es)
	if !ok || calltrace.IsSampled(ctx) {
		return alone()
	}

	key := groupKey{caller: ctx.Value(admission.CallerKey{}), schemaVersion: schemaVersion, shard: shard}
	key.deadline, _ = ctx.Deadline()
	g, offset := gs.join(key, es)
	if offset == 0 {
		gs.send(ctx, backend, g)
	} else {
		_, step := calltrace.Start(ctx, "shared write")
		g.done.Wait()
		step.End()
	}

	if g.err != nil {
		if g.members > 1 && batching.MayConcernOneWrite(g.err) {
			return alone()
		}
		return nil, g.err
	}

	results := g.results[offset:][:len(es)]
	isOwn := func(r graph.EditResult) bool { return !batching.MayConcernAnotherWrite(r.Err) }
	if g.members > 1 && !slices.ContainsFunc(results, isOwn) {
		return alone()
	}
	return results, nil
}

// onlyShard returns the shard of all edits. It returns false if they have several, or are too many to join a group.
func onlyShard(owners graph.Owners, es []graph.CounterEdit) (shard uint32, ok bool) {
	if len(es) > maxMemberEdits {
		return 0, false
	}
	if len(owners) == 1 {
		return owners[0].Shard, true
	}

	shard = owners.OfSlot(es[0].Counter.Slot()).Shard
	for i := 1; i < len(es); i++ {
		if owners.OfSlot(es[i].Counter.Slot()).Shard != shard {
			return 0, false
		}
	}
	return shard, true
}

// join adds edits to an open group or to a new one, and returns their offset in it.
func (gs *writeGroups) join(key groupKey, es []graph.CounterEdit) (g *writeGroup, offset int) {
	gs.mu.Lock()
	defer gs.mu.Unlock()

	i := slices.IndexFunc(gs.open, func(g *writeGroup) bool { return g.key == key && len(*g.edits) < maxGroupEdits })
	if i >= 0 {
		g = gs.open[i]
	} else {
		g = gs.startLocked(key)
	}

	offset = len(*g.edits)
	*g.edits = append(*g.edits, es...)
	g.members++
	return g, offset
}

func (gs *writeGroups) startLocked(key groupKey) *writeGroup {
	edits, ok := gs.buffers.Get().(*[]graph.CounterEdit)
	if !ok {
		edits = new([]graph.CounterEdit)
	}

	g := &writeGroup{key: key, edits: edits}
	g.done.Add(1)
	gs.open = append(gs.open, g)
	return g
}

// send lets the other connections that are ready join g, and applies its edits.
func (gs *writeGroups) send(ctx context.Context, backend Backend, g *writeGroup) {
	defer g.done.Done()
	runtime.Gosched()

	gs.mu.Lock()
	gs.open = slices.DeleteFunc(gs.open, func(other *writeGroup) bool { return other == g })
	gs.mu.Unlock()

	edits := *g.edits
	for i := range edits {
		edits[i].Single = true
	}

	g.err = kv.ErrOutcomeUnknown // The error remains if the backend panics, which closes only this connection.
	g.results, g.err = backend.EditCounters(graph.WithSchemaVersion(ctx, g.key.schemaVersion), edits)

	clear(edits)
	*g.edits = edits[:0]
	gs.buffers.Put(g.edits)
}
