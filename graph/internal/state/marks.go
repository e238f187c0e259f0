package state

import (
	"bytes"
	"fmt"
	"maps"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
)

// markSet holds a mark (vertex state and job progress) for each vertex that is hidden or is being
// deleted, hidden, unhidden or cleared. Marks are keyed by the vertex's slot, not by shard, so a shard
// split does not have to move them.
type markSet struct {
	byVertex map[graph.Vertex]codec.Mark
	dirty    map[graph.Vertex]struct{}
	filter   markFilter
	jobs     runningJobs
	// deletions holds the times for the unwritten codec.DeletionRow of each vertex. These vertices are in dirty.
	deletions map[graph.Vertex]int64
}

// runningJobs indexes the marks that have a running job, because hidden vertices can be numerous.
type runningJobs struct {
	count    int
	byCaller view.JobShares
	shared   []*codec.RunningJob       // in key order; never modified, because views refer to it
	changed  map[graph.Vertex]struct{} // vertices for which shared may be out of date
}

func newMarkSet() *markSet {
	return &markSet{
		byVertex:  map[graph.Vertex]codec.Mark{},
		deletions: map[graph.Vertex]int64{},
		dirty:     map[graph.Vertex]struct{}{},
		jobs:      runningJobs{byCaller: view.JobShares{}},
	}
}

// add counts the job of a mark that is stored (delta 1) or removed (delta -1), if it has one.
func (j *runningJobs) add(v graph.Vertex, mark *codec.Mark, delta int) {
	if !mark.Running() {
		return
	}

	j.count += delta
	j.byCaller[mark.Caller] += delta
	if j.byCaller[mark.Caller] == 0 {
		delete(j.byCaller, mark.Caller)
	}

	if j.changed == nil {
		j.changed = map[graph.Vertex]struct{}{}
	}
	j.changed[v] = struct{}{}
}

func (ms *markSet) state(v graph.Vertex) graph.VertexState {
	if len(ms.byVertex) == 0 {
		return graph.VertexActive
	}
	return ms.byVertex[v].State
}

// lastDeletion returns the time at which the last deletion of v started, or 0.
func (ms *markSet) lastDeletion(store kv.Reader, v graph.Vertex) (int64, error) {
	if time, ok := ms.deletions[v]; ok {
		return time, nil
	}
	return codec.ReadDeletion(store, v)
}

// set records the state and job progress of a vertex. Passing the zero Mark deletes the record.
func (ms *markSet) set(v graph.Vertex, mark codec.Mark) {
	old, marked := ms.byVertex[v]
	ms.jobs.add(v, &old, -1)
	ms.jobs.add(v, &mark, 1)

	ms.dirty[v] = struct{}{}
	if mark.State == graph.VertexActive && !mark.Clearing() {
		delete(ms.byVertex, v)
		return
	}

	if !marked {
		ms.filter.pending = append(ms.filter.pending, v)
	}
	ms.byVertex[v] = mark
}

// markFilter is a filter of the marked vertices, which lets most writes skip the lookup of a vertex's state. It
// differs between replicas, so it must not affect the state.
type markFilter struct {
	shared   graph.VertexFilter // never modified, because views refer to it
	added    int                // vertices in shared, including those that have lost their marks
	capacity int                // vertices that shared is sized for
	pending  []graph.Vertex     // vertices that shared may lack
}

// shareFilter returns a filter that contains all marked vertices. The caller must not modify it.
func (ms *markSet) shareFilter() graph.VertexFilter {
	const minCapacity = 64
	f := &ms.filter
	marked := len(ms.byVertex)
	f.added += len(f.pending)

	// The filter is rebuilt only after the marks have doubled or halved, so each change pays for a few vertices.
	switch {
	case marked == 0:
		*f = markFilter{}
	case f.added > f.capacity || f.added > 2*marked:
		f.added = marked
		f.capacity = max(2*marked, minCapacity)
		f.shared = graph.NewVertexFilter(f.capacity)
		for v := range ms.byVertex { // any order: the result is a set
			f.shared.Add(v)
		}
	case len(f.pending) > 0:
		f.shared = slices.Clone(f.shared)
		for _, v := range f.pending {
			f.shared.Add(v)
		}
	}

	f.pending = nil
	return f.shared
}

// shareJobs returns the running jobs in key order. The caller must not modify them. It copies only a pointer for
// each job that has not changed since the previous call.
func (ms *markSet) shareJobs() []*codec.RunningJob {
	if len(ms.jobs.changed) == 0 {
		return ms.jobs.shared
	}

	old := ms.jobs.shared
	merged := make([]*codec.RunningJob, 0, ms.jobs.count)
	for _, v := range slices.SortedFunc(maps.Keys(ms.jobs.changed), compareVertices) {
		i, found := slices.BinarySearchFunc(old, v, func(job *codec.RunningJob, v graph.Vertex) int {
			return compareVertices(job.Vertex, v)
		})
		merged = append(merged, old[:i]...)
		if found {
			i++
		}
		old = old[i:]

		if mark := ms.byVertex[v]; mark.Running() {
			merged = append(merged, &codec.RunningJob{Vertex: v, Mark: mark})
		}
	}

	ms.jobs.shared = append(merged, old...)
	ms.jobs.changed = nil
	return ms.jobs.shared
}

func compareVertices(a, b graph.Vertex) int { return codec.PrefixOf(a).Compare(codec.PrefixOf(b)) }

func (ms *markSet) write(b kv.Batch) (err error) {
	for v := range ms.dirty { // any order: the keys are distinct
		if mark, ok := ms.byVertex[v]; ok {
			err = b.Set(codec.MarkKey(nil, v), mark.Encode())
		} else {
			err = b.Delete(codec.MarkKey(nil, v))
		}
		if err != nil {
			return err
		}
	}
	clear(ms.dirty)

	for v, time := range ms.deletions { // any order: the keys are distinct
		row := codec.DeletionRow(v, time)
		if err := b.Set(row.Key, row.Value); err != nil {
			return err
		}
	}
	clear(ms.deletions)
	return nil
}

func (ms *markSet) load(r kv.Reader, own *graph.ShardDescriptor) error {
	it, err := r.NewIter(codec.DataSpan(own))
	if err != nil {
		return err
	}
	defer it.Close()

	for slot, ok := own.First, it.First(); ok && slot <= own.Last; slot++ {
		prefix := codec.MarkPrefix(slot)
		if bytes.Compare(it.Key(), prefix) < 0 { // Empty slots need no seek.
			ok = it.SeekGE(prefix)
		}

		for ; ok; ok = it.Next() {
			v, isMark := codec.ParseMarkKey(it.Key())
			if !isMark || graph.SlotOf(v) != slot {
				break
			}

			row, err := it.Value()
			if err != nil {
				return err
			}
			mark, err := codec.DecodeMark(row)
			if err != nil {
				return fmt.Errorf("decoding the state of vertex %v: %w", v, err)
			}
			ms.set(v, mark)
		}
	}

	clear(ms.dirty)
	return it.Error()
}

// retain drops the in-memory marks of vertices outside the shard's slots. Another shard now owns their rows.
func (ms *markSet) retain(own *graph.ShardDescriptor) {
	for v, mark := range ms.byVertex { // any order: the marks are independent
		if !own.Owns(graph.SlotOf(v)) {
			delete(ms.byVertex, v)
			ms.jobs.add(v, &mark, -1)
		}
	}
}
