package store

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
)

// VertexJob starts a background operation on a vertex and returns the vertex's state. If req.Op is
// graph.VertexGet, it only reads the state. A deletion replaces any other job. Other operations fail with
// graph.ErrDeleting or graph.ErrVertexBusy if they conflict with a running job. A retry with the same ID
// (see package dedupe) returns the original result.
func (s *Store) VertexJob(ctx context.Context, req graph.JobRequest) (graph.VertexJob, error) {
	if err := s.meta.ValidateJobRequest(req); err != nil {
		return graph.VertexJob{}, err
	}
	if req.Op == graph.VertexGet {
		return s.Reader.getVertexJob(ctx, req.Vertex, req.Clear.Type)
	}
	return s.Writer.startVertexJob(ctx, req)
}

func (w *Writer) startVertexJob(ctx context.Context, req graph.JobRequest) (graph.VertexJob, error) {
	if err := w.checkListsReadable(req.Vertex); err != nil {
		return graph.VertexJob{}, err
	}
	slot := graph.SlotOf(req.Vertex)
	if err := w.admit(ctx, req.Op == graph.VertexDelete || req.Op == graph.VertexClear); err != nil {
		return graph.VertexJob{}, err
	}

	req.ID.CheckAge(time.Now())
	b := shardBatch{shard: w.meta.ShardOf(slot)}
	b.propose(ctx, w.replicas, codec.MarkCommand(req).Encode)
	res, err := b.wait(ctx, w.replicas)
	if err != nil {
		return graph.VertexJob{}, err
	}

	result := res.(codec.MarkResult)
	if result.NotOwned {
		return graph.VertexJob{}, w.errNotOwned(b.shard, slot)
	}
	return result.Job, result.Rejected
}

// checkListsReadable returns an error if any edge list of the vertex is corrupt. A job must not start in
// that case, because reading the list would make the replica fail, again after every restart.
func (w *Writer) checkListsReadable(vertex graph.Vertex) error {
	id := w.meta.ShardOf(graph.SlotOf(vertex))
	v, err := w.replicas.CurrentView(id)
	if err != nil {
		return w.replicas.WithLeaderHint(id, err)
	}
	defer v.Release()
	if _, err := v.Counts(vertex); err != nil {
		return fmt.Errorf("shard %d: the vertex has an unreadable list; run liana check --repair first: %w", id, err)
	}
	return nil
}

func (r *Reader) getVertexJob(ctx context.Context, vertex graph.Vertex, t graph.EdgeType) (graph.VertexJob, error) {
	tx, err := r.newReadTxn(graph.ReadOptions{Level: graph.Linearizable}, nil)
	if err != nil {
		return graph.VertexJob{}, err
	}
	defer tx.close()

	v, err := tx.vertexView(ctx, vertex)
	if err != nil {
		return graph.VertexJob{}, err
	}

	mark, err := v.Mark(vertex)
	if t == 0 {
		return mark.Describe(vertex), err
	}

	def, ok := r.meta.Schema().EdgeTypeByID(t)
	if !ok {
		return graph.VertexJob{}, graph.ErrSchemaChanged
	}
	return mark.DescribeClear(vertex, def), err
}

// maxMarksBytes limits the filters in one result of VertexStates. The caller requests the others again.
const maxMarksBytes = 4 * graph.MaxVertexFilterBytes

// VertexStates sets states[i] to the state of vertices[i], or to VertexNotLocal if this node does
// not lead its shard. It returns the marks of those shards that it has read and that are in wantMarks.
func (r *Reader) VertexStates(
	ctx context.Context, vertices []graph.Vertex, wantMarks []uint32, states []graph.VertexState,
) (marks []graph.ShardMarks, err error) {
	tx, err := r.newReadTxn(graph.ReadOptions{Level: graph.Linearizable}, nil)
	if err != nil {
		return nil, err
	}
	defer tx.close()

	wantMarks = slices.Clone(wantMarks)
	marksBytes := 0
	for i, vertex := range vertices {
		rep := r.replicas.Get(r.meta.ShardOf(graph.SlotOf(vertex)))
		if rep == nil || !rep.Views.IsLeader() || r.checkLevel(ctx, rep, graph.MinimizeLatency, 0) != nil {
			states[i] = graph.VertexNotLocal
			continue
		}

		latest := rep.Views.Peek()
		wanted := slices.Index(wantMarks, rep.ID)
		if latest != nil && wanted >= 0 && marksBytes < maxMarksBytes {
			marks = append(marks, graph.ShardMarks{Shard: rep.ID, Filter: latest.Marked})
			marksBytes += len(latest.Marked)
			wantMarks = slices.Delete(wantMarks, wanted, wanted+1)
		}

		if r.LocalVertexState(vertex) == graph.VertexActive {
			continue
		}
		// Confirm the state with a linearizable read. Otherwise a write could be rejected because of a
		// vertex job that has already ended.
		v, err := tx.vertexView(ctx, vertex)
		if err != nil {
			return nil, err
		}
		mark, err := v.Mark(vertex)
		if err != nil {
			return nil, err
		}
		states[i] = mark.State
	}
	return marks, nil
}

// ShardJobs returns the vertex jobs and backfills of a shard that this node leads.
func (r *Reader) ShardJobs(_ context.Context, id uint32) (graph.ShardJobs, error) {
	out := graph.ShardJobs{Shard: id}
	v, err := r.replicas.CurrentView(id)
	if err != nil {
		return out, err
	}
	defer v.Release()
	if !r.replicas.IsLeader(id) {
		return out, r.replicas.WithLeaderHint(id, fmt.Errorf("shard %d: list jobs: %w", id, kv.ErrNotLeader))
	}
	for _, job := range v.Jobs {
		out.Vertices = append(out.Vertices, job.Describe(job.Vertex))
	}
	out.Backfills, out.Purge = v.BackfillProgress(), v.PurgeProgress()
	return out, nil
}

// maxDataProbeRows limits the rows that ShardMayLoseData visits.
const maxDataProbeRows = 100_000

// ShardMayLoseData reports whether switching to the next schema might delete data from a shard that
// this node leads. To be safe, it returns true if the shard's slots no longer match the descriptor
// or the shard is too large to search.
func (r *Reader) ShardMayLoseData(ctx context.Context, shard graph.ShardDescriptor, next *graph.Schema) (bool, error) {
	rep, err := r.replicas.Lookup(shard.Shard)
	if err != nil {
		return true, err
	}
	if err := rep.ReadIndex(ctx); err != nil {
		return true, r.replicas.WithLeaderHint(shard.Shard, err)
	}
	v, err := rep.AcquireFlushed()
	if err != nil {
		return true, err
	}
	defer v.Release()
	if v.Schema == nil || !v.Serves(shard.First) || !v.Serves(shard.Last) {
		return true, nil
	}
	return v.MayLoseData(next, maxDataProbeRows)
}

// localView acquires a possibly stale view of the vertex's shard. It returns nil if there is none.
func (r *Reader) localView(vertex graph.Vertex) *view.View {
	if rep := r.replicas.Get(r.meta.ShardOf(graph.SlotOf(vertex))); rep != nil {
		if v, err := rep.Views.Acquire(); err == nil {
			return v
		}
	}
	return nil
}

// LocalVertexState returns the state of a vertex in the local replica, or VertexActive if it is unknown.
func (r *Reader) LocalVertexState(vertex graph.Vertex) graph.VertexState {
	// Every add gets here, and acquiring a view would make all cores write to its reference count.
	rep := r.replicas.Get(r.meta.ShardOf(graph.SlotOf(vertex)))
	if rep == nil {
		return graph.VertexActive
	}
	if latest := rep.Views.Peek(); latest == nil || !latest.Marked.MayContain(vertex) {
		return graph.VertexActive
	}

	if v := r.localView(vertex); v != nil {
		defer v.Release()
		if mark, err := v.Mark(vertex); err == nil {
			return mark.State
		}
	}
	return graph.VertexActive
}
