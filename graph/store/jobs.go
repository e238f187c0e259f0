package store

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/graph/internal/wait"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv/shard"
)

const (
	jobIdleInterval    = 100 * time.Millisecond // delay between passes if there are no jobs
	jobBlockedInterval = 20 * time.Millisecond  // delay between passes if all jobs wait for other shards
	jobStepTimeout     = 5 * time.Second

	maxEdgesPerStep      = 32 // kept small, because client writes queue behind a job step
	minStepsPerSecond    = 20 // at a low rate limit, steps get smaller instead of less frequent
	maxJobEndsPerPass    = 64
	maxJobBacklogBytes   = 256 << 10 // jobs pause if an outbox backlog to or from their shard exceeds this
	backfillSumsPerStep  = 128       // maximum vertices whose edge counts one backfill step sends
	backfillScansPerStep = 2048      // maximum vertices that one backfill step scans
	purgeKeysPerStep     = 128       // maximum lists and rows that one purge step deletes
	purgeScansPerStep    = 8192      // maximum rows that one purge step scans

	// After a query to other shards fails, the job worker sends no queries for queryBackoffFactor times as
	// long as that query took. This limits the time lost, because each query blocks all jobs on the node.
	queryBackoffFactor = 9
)

// jobWorker runs the background jobs of the shards that this node leads, such as deleting a vertex
// or computing a new derived counter. Each step is a Raft command that includes its starting
// cursor, so a lost or repeated step is harmless. A new leader needs none of the worker's state.
type jobWorker struct {
	meta           *graph.Metadata
	replicas       *replica.Set
	transport      *replica.Transport
	edgesPerSecond int
	now            func() time.Time
	log            *slog.Logger

	pass      int // counts loop iterations, to select a shard's jobs round-robin
	fences    map[jobID]deleteFence
	nextQuery time.Time // earliest time to query other shards
}

type jobID struct {
	shard uint32
	job   uint64
}

// deleteFence lists the updates from other shards that must be applied before a vertex deletion may
// finish, as one sequence number per shard. Otherwise an edge that was acknowledged before the
// deletion started could arrive afterward and survive.
type deleteFence struct {
	routes *view.Routes // the shard's routing table when the positions were fetched
	ends   []codec.StreamPosition
}

func newJobWorker(cfg *Config, meta *graph.Metadata, replicas *replica.Set, transport *replica.Transport) *jobWorker {
	return &jobWorker{
		meta: meta, replicas: replicas, transport: transport,
		edgesPerSecond: cfg.JobEdgesPerSecond, now: cfg.Now, log: cfg.Logger, fences: map[jobID]deleteFence{},
	}
}

func (w *jobWorker) run(ctx context.Context) {
	for ; ; w.pass++ {
		start, edges, pending := time.Now(), 0, false
		for _, r := range w.replicas.All() {
			r.Views.Checkpoint.Expire()
			n, more := w.step(ctx, r)
			edges, pending = edges+n, pending || more
		}
		delay := jobIdleInterval
		switch elapsed := time.Since(start); {
		case edges > 0:
			// Stay below the rate limit, and work at most half of the time.
			delay = max(elapsed, time.Duration(edges)*time.Second/time.Duration(w.edgesPerSecond)-elapsed)
		case pending:
			delay = jobBlockedInterval
		}
		if wait.Sleep(ctx, delay) != nil {
			return
		}
	}
}

// step does a little of each kind of background work on a shard: deleting the rows of dropped
// types, one derived counter backfill and one vertex job. It returns the number of edges to charge
// to the rate limit, and whether work remains.
func (w *jobWorker) step(ctx context.Context, r *replica.Replica) (edges int, more bool) {
	if r.Group() == nil || !r.Views.IsLeader() {
		return 0, false
	}
	v, err := r.Views.Acquire()
	if err != nil {
		return 0, false // The replica is closed.
	}
	defer v.Release()
	edges = w.purge(ctx, r, v)
	if len(v.Backfills)+len(v.Jobs) == 0 {
		return edges, false
	}
	if w.isBacklogged(r) {
		return edges, true
	}
	backfill, ok, err := v.NextBackfill(backfillSumsPerStep, backfillScansPerStep)
	if err != nil {
		w.log.Error("failed to backfill a derived counter", "shard", r.ID, "error", err)
	} else if ok && applyStep(ctx, r, backfill.Encode()) {
		edges += backfillSumsPerStep
	}
	if len(v.Jobs) == 0 {
		return edges, ok
	}
	if scanning := w.endJobs(ctx, r, v.Jobs); len(scanning) > 0 {
		job := scanning[w.pass%len(scanning)]
		n := min(maxEdgesPerStep, max(1, w.edgesPerSecond/minStepsPerSecond))
		if applyStep(ctx, r, codec.JobStep{Vertex: job.Vertex, Job: job.Job, From: job.Cursor, Edges: uint64(n)}.Encode()) {
			edges += n
		}
	}
	return edges, true
}

// purge deletes a batch of rows whose types were dropped from the schema. It returns the number of
// edges to charge to the rate limit.
func (w *jobWorker) purge(ctx context.Context, r *replica.Replica, v *view.View) int {
	if v.Purge == nil || v.Restoring {
		return 0
	}
	step, err := v.NextPurge(min(purgeKeysPerStep, max(1, w.edgesPerSecond/minStepsPerSecond)), purgeScansPerStep)
	if err != nil {
		w.log.Error("failed to delete the data of dropped types", "shard", r.ID, "error", err)
	} else if applyStep(ctx, r, step.Encode()) {
		return max(1, len(step.Keys))
	}
	return 0
}

// applyStep proposes one step of a background job and reports whether it was applied. The worker's
// next pass retries a failed step.
func applyStep(ctx context.Context, r *replica.Replica, cmd []byte) bool {
	ctx, cancel := context.WithTimeout(ctx, jobStepTimeout)
	defer cancel()
	p, err := r.Propose(cmd)
	if err == nil {
		_, err = p.Wait(ctx)
	}
	return err == nil
}

// isBacklogged reports whether any queue of cross-shard updates on this node, to or from r's shard,
// exceeds maxJobBacklogBytes.
func (w *jobWorker) isBacklogged(r *replica.Replica) bool {
	for _, from := range w.replicas.All() {
		for _, stream := range from.Outbox.Streams() {
			if from != r && stream.To() != r.ID {
				continue
			}
			if bytes, _ := stream.Backlog(time.Now()); bytes > maxJobBacklogBytes {
				return true
			}
		}
	}
	return false
}

// endJobs proposes the completion of vertex jobs that have scanned all their edge lists. It returns
// the jobs that are still scanning.
func (w *jobWorker) endJobs(ctx context.Context, r *replica.Replica, jobs []codec.RunningJob) (scanning []codec.RunningJob) {
	var proposals []*shard.Proposal
	scanned := 0
	for i := range jobs {
		job := &jobs[i]
		if !job.Scanned {
			scanning = append(scanning, *job)
			continue
		}
		if scanned++; scanned > maxJobEndsPerPass || !w.canEnd(ctx, r, job) {
			continue
		}
		if len(proposals) == 0 {
			// First propose removing acknowledged records from the outbox. That is how the state machine
			// learns that other shards have applied the job's updates.
			_, _ = r.Propose(r.Outbox.Trim().Encode())
		}
		if p, err := r.Propose(codec.JobEnd{Vertex: job.Vertex, Job: job.Job}.Encode()); err == nil {
			proposals = append(proposals, p)
		}
	}
	// Wait, so that the next pass does not propose the same commands again.
	ctx, cancel := context.WithTimeout(ctx, jobStepTimeout)
	defer cancel()
	for _, p := range proposals {
		_, _ = p.Wait(ctx)
	}
	maps.DeleteFunc(w.fences, func(id jobID, _ deleteFence) bool {
		return id.shard == r.ID && !slices.ContainsFunc(jobs, func(job codec.RunningJob) bool { return job.Job == id.job })
	})
	return scanning
}

// canEnd reports whether a vertex job may finish. A deletion must first receive all updates that
// other shards have queued for the vertex.
//
// canEnd fetches the ends of those queues (see deleteFence) once the other shards have acknowledged
// the job's requests. It fetches them again after learning of a split, because the new child shard
// may not yet have received a request that appeared to be applied.
func (w *jobWorker) canEnd(ctx context.Context, r *replica.Replica, job *codec.RunningJob) bool {
	if job.State != graph.VertexDeleting {
		return true // Only deletions must wait. A late edge to a hidden vertex is hidden on arrival.
	}
	id, routes := jobID{r.ID, job.Job}, r.Views.Routes()
	if w.fences[id].routes != routes {
		if !r.Outbox.AckedUpTo(job.LastRequest) {
			return false
		}
		ends, ok := w.outboxEnds(ctx, r.ID, graph.SlotOf(job.Vertex))
		if !ok {
			return false
		}
		w.fences[id] = deleteFence{routes, ends}
	}
	return r.Views.HasReceived(w.fences[id].ends) && !routes.OlderThan(w.meta.Owners())
}

// outboxEnds calls Transport.OutboxEnds with a timeout, and backs off after a failure.
func (w *jobWorker) outboxEnds(ctx context.Context, id uint32, slot graph.Slot) ([]codec.StreamPosition, bool) {
	start := w.now()
	if start.Before(w.nextQuery) {
		return nil, false
	}
	ctx, cancel := context.WithTimeout(ctx, jobStepTimeout)
	defer cancel()
	ends, ok := w.transport.OutboxEnds(ctx, id, slot)
	if !ok {
		now := w.now()
		w.nextQuery = now.Add(queryBackoffFactor * now.Sub(start))
	}
	return ends, ok
}
