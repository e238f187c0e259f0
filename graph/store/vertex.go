package store

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/pointread"
)

// VertexJobs starts a background operation on each vertex, and returns the states of the vertices. If the operation
// is graph.VertexGet, it only reads the states. A deletion replaces any other job. Other operations fail with
// graph.ErrDeleting or graph.ErrVertexBusy if they conflict with a running job. A retry with the same IDs
// (see package dedupe) returns the original results. An error means that nothing was changed.
func (s *Store) VertexJobs(ctx context.Context, reqs []graph.JobRequest) ([]graph.JobResult, error) {
	if err := s.meta.ValidateJobRequests(reqs); err != nil {
		return nil, err
	}
	if reqs[0].Op.IsRead() {
		return s.Reader.getVertexJobs(ctx, reqs)
	}
	return s.Writer.startVertexJobs(ctx, reqs)
}

// MarkDelay returns the time after which all nodes know of a new vertex job.
func (s *Store) MarkDelay() time.Duration {
	if !s.jobs.hasPeers() {
		return 0
	}
	return s.jobs.markDelay
}

func (w *Writer) startVertexJobs(ctx context.Context, reqs []graph.JobRequest) ([]graph.JobResult, error) {
	if err := w.admit(ctx, reqs[0].Op == graph.VertexDelete || reqs[0].Op == graph.VertexClear); err != nil {
		return nil, err
	}

	results := make([]graph.JobResult, len(reqs))
	byShard := map[uint32][]int{}
	for i := range reqs {
		id := w.meta.ShardOf(graph.SlotOf(reqs[i].Vertex))
		byShard[id] = append(byShard[id], i)
	}

	var shards sync.WaitGroup
	for id, indexes := range byShard { // any order: the shards are independent
		shards.Go(func() { w.startOnShard(ctx, id, reqs, indexes, results) })
	}
	shards.Wait()
	return results, nil
}

// startOnShard sets the results of the requests at the given indexes. It proposes one command at a time, so that
// the writes of other clients can come between them.
func (w *Writer) startOnShard(
	ctx context.Context, id uint32, reqs []graph.JobRequest, indexes []int, results []graph.JobResult,
) {
	for len(indexes) > 0 {
		now := time.Now()
		cmds := make([]codec.MarkCommand, min(len(indexes), maxJobsPerCommand))
		for j := range cmds {
			cmds[j] = codec.MarkCommand(reqs[indexes[j]])
			cmds[j].ID.CheckAge(now)
		}

		b := shardBatch{shard: id}
		b.propose(ctx, w.replicas, func() []byte { return codec.EncodeMarks(cmds...) })
		res, err := b.wait(ctx, w.replicas)
		if err != nil {
			for _, i := range indexes {
				results[i].Err = err
			}
			return
		}

		applied := res.([]codec.MarkResult)
		for j, r := range applied {
			if r.NotOwned {
				r.Rejected = w.errNotOwned(id, graph.SlotOf(cmds[j].Vertex))
			}
			results[indexes[j]] = graph.JobResult{Job: r.Job, Err: r.Rejected}
		}
		indexes = indexes[len(applied):]
	}
}

func (r *Reader) getVertexJobs(ctx context.Context, reqs []graph.JobRequest) ([]graph.JobResult, error) {
	tx := r.newReadTxn(graph.ReadOptions{Level: graph.Linearizable}, nil)
	defer tx.close()

	results := make([]graph.JobResult, len(reqs))
	failures := map[uint32]error{} // A shard that has failed is not tried again, because that can take long.

	var rows pointread.Reader
	defer rows.Close()
	for _, next := range inSlotOrder(reqs, func(req graph.JobRequest) graph.Slot { return graph.SlotOf(req.Vertex) }) {
		i, id := next.index, r.meta.ShardOf(next.slot)
		if failures[id] == nil {
			results[i].Job, failures[id] = r.getVertexJob(ctx, tx, &rows, &reqs[i])
		}
		results[i].Err = failures[id]
	}
	return results, nil
}

func (r *Reader) getVertexJob(
	ctx context.Context, tx *readTxn, rows *pointread.Reader, req *graph.JobRequest,
) (graph.VertexJob, error) {
	vertex, c := req.Vertex, req.Clear
	v, err := tx.vertexView(ctx, vertex)
	if err != nil {
		return graph.VertexJob{}, err
	}

	if req.Op == graph.VertexGetDeletion {
		rows.Use(v.Snapshot)
		deletedAt, err := codec.ReadDeletion(rows, vertex)
		return graph.VertexJob{Vertex: vertex, StartTime: deletedAt}, err
	}

	mark, err := v.Mark(vertex)
	if c.Type == 0 {
		return mark.Describe(vertex), err
	}

	def, ok := r.meta.Schema().EdgeTypeByID(c.Type)
	if !ok {
		return graph.VertexJob{}, graph.ErrSchemaChanged
	}

	isDisjoint := c.Until <= mark.Clear.Since || mark.Clear.Until <= c.Since
	if c.Until != 0 && isDisjoint {
		mark.Clear = graph.Clear{}
	}
	return mark.DescribeClear(vertex, def), err
}

// maxMarksBytes limits the filters in one result of VertexStates. The caller requests the others again.
const maxMarksBytes = 4 * graph.MaxVertexFilterBytes

// VertexStates sets states[i] to the graph.Mutation.DstState of vertices[i], or to VertexNotLocal if this node does
// not lead its shard. It returns the marks of those shards that it has read and that are in wantMarks.
func (r *Reader) VertexStates(
	ctx context.Context, vertices []graph.Vertex, wantMarks []uint32, states []graph.VertexState,
) (marks []graph.ShardMarks, err error) {
	tx := r.newReadTxn(graph.ReadOptions{Level: graph.Linearizable}, nil)
	defer tx.close()

	wantMarks = slices.Clone(wantMarks)
	marksBytes := 0
	for i, vertex := range vertices {
		rep := r.replicas.Get(r.meta.ShardOf(graph.SlotOf(vertex)))
		if rep == nil || !rep.Leads() || r.checkLevel(ctx, rep, graph.MinimizeLatency, 0) != nil {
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
		states[i] = mark.StateAsDestination(v.Schema)
	}
	return marks, nil
}

// ShardJobs returns the background jobs of a shard that this node leads.
func (r *Reader) ShardJobs(_ context.Context, id uint32) (graph.ShardJobs, error) {
	var out graph.ShardJobs
	v, err := r.replicas.CurrentView(id)
	if err != nil {
		return out, err
	}
	defer v.Release()
	if !r.replicas.IsLeader(id) {
		return out, r.replicas.WithLeaderHint(id, fmt.Errorf("shard %d: list jobs: %w", id, kv.ErrNotLeader))
	}
	for _, job := range v.Jobs[:min(len(v.Jobs), graph.MaxBatch)] {
		out.Vertices = append(out.Vertices, job.Describe(job.Vertex))
	}
	out.Backfills, out.Purge = v.BackfillProgress(), v.PurgeProgress()
	if v.Load.InProgress() {
		out.Loading = v.Load.Types
	}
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

// LocalVertexState is like VertexStates for the local replica. It returns VertexActive if the state is unknown.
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
			return mark.StateAsDestination(v.Schema)
		}
	}
	return graph.VertexActive
}
