package store

import (
	"context"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/kv/background"
	"github.com/lianadb/liana/kv/wait"
)

const (
	jobIdleInterval    = 100 * time.Millisecond // delay between passes if there are no jobs
	jobBlockedInterval = 20 * time.Millisecond  // delay between passes if all jobs wait for other shards
	jobStepTimeout     = 5 * time.Second
	// fanOutInterval is how long the changes of a metric are collected before they are sent to derived counters.
	fanOutInterval = time.Second

	// jobFloor is the rate in edges per second to which jobs slow down for callers.
	jobFloor = 5_000
	// longListShare is the part of the time that the jobs of a long list of vertices may take beside callers. The
	// alternative is batches of deletes, which do not rest at all.
	longListShare = 0.8

	// These are the sizes of steps beside callers.
	smallJobStep      = 32  // edges of one vertex
	smallBackfillStep = 128 // vertices whose amounts or values are sent
	smallPurgeStep    = 128 // lists and rows that are deleted
	// largeStep is the size of those steps without callers. All feature levels apply a job step of this size in full.
	largeStep = codec.MaxStepEdges

	// A step of many vertices processes about sharedStepFactor times as many edges as a step of one, up to
	// maxSharedStep. It counts toward the rate limit only once, because its vertices share a Raft entry and a write to
	// the store.
	sharedStepFactor = 32
	maxSharedStep    = smallJobStep * sharedStepFactor
	vertexStepEdges  = 2 // what opening the lists of a vertex counts toward that total

	minStepsPerSecond   = 20   // at a low rate limit, steps get smaller instead of less frequent
	maxJobsPerCommand   = 256  // jobs that one command starts or ends
	backfillScanFactor  = 16   // maximum vertices that a backfill step scans for each one that it may send
	fanOutStepEdges     = 32   // what one step of a fan-out counts toward the rate limit
	purgeScansPerStep   = 8192 // maximum rows that one purge step scans
	discardScansPerStep = 8192 // maximum rows that one step of aborting a bulk load scans

	// markDelayMargin is added to the time for which other nodes may miss a new vertex job. It covers
	// the time until followers learn of a commit, and differences between the speeds of clocks.
	markDelayMargin = 250 * time.Millisecond
)

// jobWorker runs the background jobs of the shards that this node leads, such as deleting a vertex
// or computing a new derived counter. Each step is a Raft command that includes its starting
// cursor, so a lost or repeated step is harmless. A new leader needs none of the worker's state.
type jobWorker struct {
	replicas  *replica.Set
	policy    background.Policy
	hasPeers  func() bool
	markDelay time.Duration // time after which all nodes know of a new vertex job
	log       *slog.Logger

	pace    background.Pace // of the current pass
	pass    int             // counts loop iterations, to select a shard's jobs round-robin
	waits   map[jobID]*jobWait
	barrier outboxBarrier
	trimmer periodTrimmer
	sweeper idSweeper
	// fanOutsStarted is when the waiting fan-outs of each shard were last started.
	fanOutsStarted map[uint32]time.Time
	// hasLongList is true if the current pass has found more than maxJobsPerCommand jobs in a shard.
	hasLongList bool
}

type jobID struct {
	shard uint32
	job   uint64
}

// jobWait holds what a vertex job must wait for before it may end. A new leader starts the waits again.
type jobWait struct {
	since time.Time // when the worker first saw the job
	pass  int       // the last pass in which it saw the job
	// edgeTime covers the tombstones of the job. Once it has ended, all shards must assign later times.
	edgeTime int64
	// round is the barrier round that a deletion or clear waits for, or 0. It is valid while the job's
	// codec.Mark.LastRequest equals lastRequest.
	round       int
	lastRequest graph.Position
}

func newJobWorker(cfg *Config, meta *graph.Metadata, replicas *replica.Set, transport *replica.Transport) *jobWorker {
	w := &jobWorker{
		replicas:       replicas,
		policy:         background.Policy{Callers: cfg.Callers, Floor: jobFloor, Limit: int64(cfg.JobEdgesPerSecond)},
		log:            cfg.Logger,
		waits:          map[jobID]*jobWait{},
		hasPeers:       cfg.HasPeers,
		markDelay:      max(graph.MarksTTL, cfg.MaxStaleness) + markDelayMargin,
		barrier:        outboxBarrier{meta: meta, execute: transport.Execute, now: time.Now},
		trimmer:        periodTrimmer{meta: meta, searches: map[uint32]*periodSearch{}},
		fanOutsStarted: map[uint32]time.Time{},
	}
	w.sweeper = idSweeper{meta: meta, barrier: &w.barrier, sweeps: map[uint32]*idSweep{}}
	return w
}

func (w *jobWorker) run(ctx context.Context) {
	for ; ; w.pass++ {
		// Advance the barrier first. The views of this pass then show the effects of all rounds that have finished.
		w.barrier.advance(ctx)

		start := time.Now()
		edges := 0
		pending := false
		w.hasLongList = false
		w.pace = paceFor(w.policy, longestBacklog(w.replicas.All()...))
		for _, r := range w.replicas.All() {
			r.Views.Checkpoint.Expire()
			n, more := w.step(ctx, r)
			edges += n
			pending = pending || more
		}

		// Forget the jobs that this pass did not see.
		maps.DeleteFunc(w.waits, func(_ jobID, wait *jobWait) bool { return wait.pass != w.pass })

		delay := jobIdleInterval
		switch {
		case edges > 0:
			if w.hasLongList {
				w.pace.Share = max(w.pace.Share, longListShare)
			}
			delay = w.pace.Rest(edges, time.Since(start))
		case pending:
			delay = jobBlockedInterval
		}

		if wait.Sleep(ctx, delay) != nil {
			return
		}
	}
}

// step does a little of each kind of background work on a shard: deleting the rows of dropped types, expired periods
// and an aborted bulk load, erasing unused string IDs, the fan-outs and one backfill of derived counters, and some
// vertex jobs. It returns the number of edges to charge to the rate limit, and whether work remains.
func (w *jobWorker) step(ctx context.Context, r *replica.Replica) (edges int, more bool) {
	if r.Group() == nil || !r.Views.IsLeader() {
		return 0, false
	}

	v, err := r.Views.Acquire()
	if err != nil {
		return 0, false // The replica is closed.
	}
	defer v.Release()

	if v.Restoring {
		return 0, false
	}

	if edges, err = w.trimmer.step(ctx, r, v); err != nil {
		w.log.Error("failed to delete expired periods", "shard", r.ID, "error", err)
	}

	swept, err := w.sweeper.step(ctx, r, v)
	if err != nil {
		w.log.Error("failed to erase unused string IDs", "shard", r.ID, "error", err)
	}

	edges += swept + w.purge(ctx, r, v) + w.discardLoad(ctx, r, v) + w.announce(ctx, r, v)
	if len(v.Backfills)+len(v.FanOuts)+len(v.Jobs) == 0 {
		return edges, false
	}

	for _, job := range v.Jobs {
		id := jobID{r.ID, job.Job}
		if w.waits[id] == nil {
			w.waits[id] = &jobWait{since: time.Now(), edgeTime: v.EdgeTime}
		}
		w.waits[id].pass = w.pass
	}

	if backlogOf(w.replicas, r) > maxJobBacklogBytes {
		return edges, true
	}

	edges += w.continueFanOuts(ctx, r, v.FanOuts)

	sums := w.pace.Step(smallBackfillStep, largeStep)
	backfill, ok, err := v.NextBackfill(sums, sums*backfillScanFactor)
	if err != nil {
		w.log.Error("failed to backfill a derived counter", "shard", r.ID, "error", err)
	} else if ok && applyStep(ctx, r, backfill.Encode()) {
		edges += sums
	}

	if len(v.Jobs) == 0 {
		return edges, ok
	}

	w.hasLongList = w.hasLongList || len(v.Jobs) > maxJobsPerCommand

	return edges + w.advanceJobs(ctx, r, v), true
}

// stepSize returns the size of a step that has the given size beside callers, unless the rate limit is low.
func (w *jobWorker) stepSize(small int) int {
	if w.pace.Rate > 0 {
		small = min(small, max(1, int(w.pace.Rate/minStepsPerSecond)))
	}
	return w.pace.Step(small, largeStep)
}

// announce logs some values of a derived counter that has become complete. It returns the number of edges to charge to
// the rate limit.
func (w *jobWorker) announce(ctx context.Context, r *replica.Replica, v *view.View) int {
	if len(v.Announcements) == 0 || v.Descriptor == nil {
		return 0
	}

	values := w.pace.Step(smallBackfillStep, largeStep)
	step, err := v.NextAnnouncement(values, values*backfillScanFactor)
	if err != nil {
		w.log.Error("failed to log the values of a derived counter", "shard", r.ID, "error", err)
		return 0
	}
	if !applyStep(ctx, r, step.Encode()) {
		return 0
	}
	return 1 + len(step.IDs)
}

// continueFanOuts makes a step of one running fan-out, and starts the waiting ones if that is due. It returns the
// number of edges to charge to the rate limit.
func (w *jobWorker) continueFanOuts(ctx context.Context, r *replica.Replica, all codec.FanOuts) (edges int) {
	running := slices.DeleteFunc(slices.Clone(all), codec.FanOut.IsWaiting)
	if n := len(running); n > 0 && applyStep(ctx, r, codec.EncodeFanOutStep(running[w.pass%n].Key)) {
		edges += fanOutStepEdges
	}

	isDue := len(running) < len(all) && time.Since(w.fanOutsStarted[r.ID]) >= fanOutInterval
	if isDue && applyStep(ctx, r, codec.EncodeFanOutStep(codec.FanOutKey{})) {
		w.fanOutsStarted[r.ID] = time.Now()
	}
	return edges
}

// advanceJobs ends some of a shard's vertex jobs and continues others. It returns the number of edges to charge to
// the rate limit.
func (w *jobWorker) advanceJobs(ctx context.Context, r *replica.Replica, v *view.View) int {
	// Each pass starts at another job, so that none has to wait for the others to finish.
	first := rand.IntN(len(v.Jobs))
	jobs := slices.Concat(v.Jobs[first:], v.Jobs[:first])
	n := w.stepSize(smallJobStep)

	var steps []codec.JobStep
	for _, job := range chooseScans(jobs, n) {
		// An unreadable list is a fault of the replica, which status reports. The job waits for its repair.
		if step, err := v.NextJobStep(job, n); err == nil {
			steps = append(steps, step)
		}
	}

	// The shard would refuse the ends, and a repair can take hours.
	var ends []codec.JobEnd
	if !v.Recoveries.NeedsRepair() {
		ends = w.chooseEnds(r.ID, jobs)
	}

	// The worker waits only for the last command, so that all of them can share a round of Raft.
	if len(ends) > 0 {
		// First propose removing acknowledged records from the outbox. That is how the state machine
		// learns that other shards have applied the jobs' updates.
		_, _ = r.Propose(r.Outbox.Trim().Encode())
	}

	if len(steps) > 0 {
		if len(ends) > 0 {
			_, _ = r.Propose(codec.EncodeJobEnds(ends...))
		}
		if applyStep(ctx, r, codec.EncodeJobSteps(steps...)) {
			return n
		}
		return 0
	}

	if len(ends) > 0 && applyStep(ctx, r, codec.EncodeJobEnds(ends...)) && len(ends) == maxJobsPerCommand {
		// More jobs are ready, so the next pass follows at the pace of steps. It must not if the shard has refused
		// all ends, which it does for as long as another shard is unreachable.
		if v := r.Views.Peek(); v != nil && len(v.Jobs) < len(jobs) {
			return n
		}
	}
	return 0
}

// chooseScans returns the first jobs that are still scanning, for steps of at most n edges. All callers get the same
// share of the command, so that one caller's long list does not delay the jobs of others.
func chooseScans(jobs []*codec.RunningJob, n int) (chosen []*codec.RunningJob) {
	used := map[string]int{} // edges by caller
	for _, job := range jobs {
		if !job.Scanned {
			used[job.Caller] = 0
		}
	}

	limit := min(n*sharedStepFactor, maxSharedStep)
	total := 0
	for _, job := range jobs {
		if total >= limit {
			break
		}
		if job.Scanned || used[job.Caller]*len(used) >= limit {
			continue
		}

		edges := uint64(n)
		if job.Done == 0 || job.Done < job.Total { // Otherwise edges have arrived, and their number is unknown.
			edges = min(edges, job.Total-job.Done)
		}
		used[job.Caller] += int(edges) + vertexStepEdges
		total += int(edges) + vertexStepEdges
		chosen = append(chosen, job)
	}
	return chosen
}

// purge deletes a batch of rows whose types were dropped from the schema. It returns the number of
// edges to charge to the rate limit.
func (w *jobWorker) purge(ctx context.Context, r *replica.Replica, v *view.View) int {
	if v.Purge == nil {
		return 0
	}
	step, err := v.NextPurge(w.stepSize(smallPurgeStep), purgeScansPerStep)
	if err != nil {
		w.log.Error("failed to delete the data of dropped types", "shard", r.ID, "error", err)
	} else if applyStep(ctx, r, step.Encode()) {
		return max(1, len(step.Keys))
	}
	return 0
}

// discardLoad deletes a batch of the rows of a bulk load that is aborting. It charges only one edge to the rate
// limit, because the edge type rejects writes until all rows are gone.
func (w *jobWorker) discardLoad(ctx context.Context, r *replica.Replica, v *view.View) int {
	if v.Load == nil || v.Load.Phase != graph.UploadAborting {
		return 0
	}
	step, err := v.NextDiscard(discardScansPerStep)
	if err != nil {
		w.log.Error("failed to delete the data of an aborted bulk load", "shard", r.ID, "error", err)
	} else if applyStep(ctx, r, step.Encode()) {
		return 1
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

// chooseEnds returns the ends of the first jobs that have scanned all their edge lists and may end.
func (w *jobWorker) chooseEnds(shard uint32, jobs []*codec.RunningJob) (ends []codec.JobEnd) {
	for _, job := range jobs {
		if job.Scanned && w.canEnd(job, w.waits[jobID{shard, job.Job}]) && len(ends) < maxJobsPerCommand {
			ends = append(ends, codec.JobEnd{Vertex: job.Vertex, Job: job.Job})
		}
	}
	return ends
}

// canEnd reports whether a vertex job that has scanned all its lists may finish.
//
// Other nodes reject new edges to the vertex based on a follower or a cached answer, so that writes
// need no round trip. A job that hides or deletes the vertex waits until those have expired.
//
// A deletion then waits for two barrier rounds. The first delivers the job's records, and the edges
// that were added before all nodes knew of the job. The second delivers the records that those
// caused. Afterward no outbox, and so no backup, has a record about the vertex. An edge that
// arrives late causes another request, which starts the two rounds again.
//
// A clear rejects no writes, so it waits only for barrier rounds. It needs a third one, which delivers
// the updates of derived counters.
func (w *jobWorker) canEnd(job *codec.RunningJob, wait *jobWait) bool {
	rounds := 2
	switch {
	case job.Clearing():
		rounds = 3
	case job.State != graph.VertexUnhiding && w.hasPeers() && time.Since(wait.since) < w.markDelay:
		return false
	case job.State != graph.VertexDeleting:
		return true // A late edge to a hidden vertex is hidden on arrival.
	}
	if wait.round == 0 || wait.lastRequest != job.LastRequest {
		w.barrier.announce(wait.edgeTime)
		wait.round = w.barrier.request(rounds)
		wait.lastRequest = job.LastRequest
	}
	return w.barrier.finished >= wait.round
}
