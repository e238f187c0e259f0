package e2e

import (
	"cmp"
	"context"
	"fmt"
	"math/rand"
	"slices"
	"sync"
	"time"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// An outage interrupts the jobs of popular notes. Their likes come from fans on all shards, so a promotion can lose
// any part of a job.

const (
	// jobEdgesPerSecond makes the scan of a popular note last about as long as a job's other waits. The job then
	// ends soon after its last change, so a promotion can lose that change and keep the end.
	jobEdgesPerSecond = 40
	fans              = 32
	notesPerOutage    = 12
	// jobLeadTime is how long before an outage the first job may start.
	jobLeadTime = 2400 * time.Millisecond

	// No client uses these IDs.
	firstFan         = 1 << 42
	firstPopularNote = 1 << 42
)

type jobKind string

const (
	hideJob   jobKind = "hide"
	unhideJob jobKind = "unhide"
	deleteJob jobKind = "delete"
	clearJob  jobKind = "clear"
)

// A popular note's counter shows whether its job has survived a promotion, because it is in the same shard.
const (
	visitsAfterDelete = iota
	visitsBeforeJob
	visitsAfterClear
)

// popularNote is a note that gets one job.
type popularNote struct {
	vertexName
	edges  []taggedEdge // including the hidden ones
	erased []taggedEdge
	hidden bool

	job          jobKind
	acknowledged time.Time // zero if the outcome is unknown
}

func fan(i int) vertexName { return vertexName{"user", firstFan + uint64(i)} }

// erases reports whether the note's job deletes e.
func (n *popularNote) erases(e taggedEdge) bool {
	if n.job == clearJob {
		return e.kind == "like"
	}
	return n.job == deleteJob
}

// addPopularNotes creates up to notesPerOutage notes for random ones of the given jobs, and gives the standby time
// to copy them.
func (r *regionRun) addPopularNotes(count int, jobs ...jobKind) (notes []*popularNote, _ error) {
	for i := range count {
		n := &popularNote{
			vertexName: vertexName{"note", firstPopularNote + uint64(len(r.notes))},
			job:        drawFrom(r.rng, jobs...),
		}
		n.hidden = n.job == unhideJob

		n.edges = []taggedEdge{{fan(i), userEdge{"publish", n.vertexName}, fmt.Sprint(n)}}
		for j := range fans {
			tag := withRandomLabel(r.rng, fmt.Sprintf("%d/%d", n.id, j))
			n.edges = append(n.edges, taggedEdge{fan(j), userEdge{"like", n.vertexName}, tag})
		}

		if err := r.retry(r.rng, n.create); err != nil {
			return nil, fmt.Errorf("creating %v: %w", n, err)
		}
		notes = append(notes, n)
		r.notes = append(r.notes, n)
	}

	for _, n := range notes {
		if !n.hidden {
			continue
		}

		err := r.retry(r.rng, func(ctx context.Context, d *daemon) error {
			_, err := d.graph.HideVertex(ctx, &pb.HideVertexRequest{Vertex: n.ref()})
			return err
		})
		if err != nil {
			return nil, fmt.Errorf("hiding %v: %w", n, err)
		}
	}

	time.Sleep(maxLoss)
	return notes, nil
}

func (n *popularNote) create(ctx context.Context, d *daemon) error {
	return cmp.Or(addTaggedEdges(ctx, d, n.edges...), n.setVisits(ctx, d, visitsBeforeJob))
}

func (n *popularNote) setVisits(ctx context.Context, d *daemon, value int64) error {
	counter := &pb.CounterRef{Vertex: n.ref(), Metric: "visits"}
	_, err := d.counters.Set(ctx, &pb.SetCounterRequest{Counter: counter, Value: value})
	return err
}

// addTaggedEdges adds edges to notes. It is safe to repeat.
func addTaggedEdges(ctx context.Context, d *daemon, edges ...taggedEdge) error {
	req := new(pb.MutateEdgesRequest)
	for _, e := range edges {
		req.Mutations = append(req.Mutations, &pb.Mutation{
			Op:         pb.MutationOp_ADD,
			Type:       e.kind,
			SrcId:      e.src.publicID(),
			DstId:      e.dst.publicID(),
			Properties: map[string]string{"tag": e.tag},
			Labels:     labelsOf(e.tag),
		})
	}

	resp, err := d.graph.MutateEdges(ctx, req)
	if len(resp.GetErrors()) > 0 {
		return fmt.Errorf("%w: %v", errTransient, resp.GetErrors()[0])
	}
	return err
}

// startJobs starts the job of each note at a random time around an outage, which is due after the given time.
func (r *regionRun) startJobs(notes []*popularNote, site []*clusterNode, due time.Duration) (interrupt func()) {
	ctx, cancel := context.WithCancel(r.ctx)
	var running sync.WaitGroup
	for _, n := range notes {
		d := r.runningNode(site)
		spread := 3000
		if (n.job == deleteJob || n.job == clearJob) && r.rng.Intn(3) > 0 { // Such a job ends just before the outage.
			spread = 1200
		}

		delay := due - jobLeadTime + time.Duration(r.rng.Intn(spread))*time.Millisecond
		running.Go(func() {
			time.Sleep(delay)
			err := n.startJob(ctx, d)
			r.logf("  %s %v: error %v", n.job, n, err)
			if err == nil {
				n.acknowledged = time.Now()
			}
		})
	}

	return func() {
		cancel()
		running.Wait()
	}
}

func (n *popularNote) startJob(ctx context.Context, d *daemon) (err error) {
	switch n.job {
	case hideJob:
		_, err = d.graph.HideVertex(ctx, &pb.HideVertexRequest{Vertex: n.ref()})
	case unhideJob:
		_, err = d.graph.UnhideVertex(ctx, &pb.UnhideVertexRequest{Vertex: n.ref()})
	case deleteJob:
		_, err = d.graph.DeleteVertex(ctx, &pb.DeleteVertexRequest{Vertex: n.ref()})
	case clearJob:
		req := &pb.ClearEdgesRequest{Vertex: n.ref(), Type: "like", Direction: pb.Direction_IN}
		if _, err := d.graph.ClearEdges(ctx, req); err != nil {
			return err
		}
		return n.setVisits(ctx, d, visitsAfterClear)
	}
	return err
}

// resolveJob finds out whether a promotion has kept the job of a note. If so, all of it must take effect. A lost
// job that deletes edges may have deleted any of them, and any other lost job must leave no trace.
func (r *regionRun) resolveJob(n *popularNote, window lossWindow) error {
	var job *pb.VertexJob
	var visits int64
	err := r.retry(r.rng, func(ctx context.Context, d *daemon) (err error) {
		if job, err = d.graph.GetVertexJob(ctx, &pb.GetVertexJobRequest{Vertex: n.ref()}); err != nil {
			return err
		}
		visits, err = readMetric(ctx, d, n.vertexName, "visits", &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE})
		return err
	})
	if err != nil {
		return fmt.Errorf("reading %v: %w", n, err)
	}

	hidden := job.GetState() == pb.VertexState_VERTEX_HIDING || job.GetState() == pb.VertexState_VERTEX_HIDDEN
	survived := hidden != n.hidden || visits != visitsBeforeJob
	n.hidden = hidden
	r.logf("  the %s of %v survived: %t; %v", n.job, n, survived, job)

	if survived {
		r.count("job that survived a promotion")
		n.erased = slices.DeleteFunc(slices.Clone(n.edges), func(e taggedEdge) bool { return !n.erases(e) })
		n.edges = slices.DeleteFunc(n.edges, n.erases)
		return nil
	}

	if window.mustKeep(n.acknowledged) {
		return fmt.Errorf("the %s of %v was lost, although it is older than the bound", n.job, n)
	}
	r.count("job that a promotion lost")
	for _, e := range n.edges {
		if n.erases(e) {
			r.uncertain[e.tag] = true
		}
	}
	return nil
}

// watchJobs requires that a job which ends after a promotion leaves no edge that a repair could bring back. It returns
// when no job is running, or when ctx ends.
func (r *regionRun) watchJobs(ctx context.Context, rng *rand.Rand, notes []*popularNote) error {
	req := &pb.GetVertexJobRequest{Vertices: &pb.VertexBatch{Types: []string{"note"}}}
	for _, n := range notes {
		req.Vertices.Ids = append(req.Vertices.Ids, n.publicID())
	}

	var running []uint32
	for ; ctx.Err() == nil; time.Sleep(250 * time.Millisecond) {
		d := r.drawNode(rng)
		if d == nil {
			continue
		}

		call, cancel := context.WithTimeout(ctx, time.Second)
		jobs, err := d.graph.GetVertexJob(call, req)
		cancel()
		if isTransient(err) {
			continue
		} else if err != nil {
			return err
		}

		ended := map[vertexName]jobKind{}
		for _, i := range running {
			if n := notes[i]; !slices.Contains(jobs.GetUnfinished(), i) && n.job != unhideJob {
				r.count("job that ended after a promotion")
				ended[n.vertexName] = n.job
			}
		}
		if err := r.checkNoLikes(rng, ended); err != nil {
			return err
		}

		if running = jobs.GetUnfinished(); len(running) == 0 {
			break
		}
	}
	return nil
}

// checkNoLikes returns an error if a fan has a visible like of one of the notes.
func (r *regionRun) checkNoLikes(rng *rand.Rand, notes map[vertexName]jobKind) error {
	for i := 0; i < fans && len(notes) > 0; i++ {
		err := r.retry(rng, func(ctx context.Context, d *daemon) error {
			linearizable := &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE}
			likes, err := listAllEdges(ctx, d, fan(i), "like", pb.Direction_OUT, linearizable)
			for _, e := range likes {
				if job, ok := notes[vertexOf(e.GetDst())]; ok {
					return fmt.Errorf("a %s job has ended, but has left the edge %s", job, edgeLineOf(e))
				}
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// checkJobAtDamagedList starts a job at a list of incoming edges that no replica can read. The shard must keep its
// quorum, and the job must wait until the list is repaired.
func (r *regionRun) checkJobAtDamagedList() error {
	defer r.record("damaged list")()
	notes, err := r.addPopularNotes(1, deleteJob, clearJob)
	if err != nil {
		return err
	}

	n := notes[0]
	r.cluster.overwriteListEverywhere(graph.Vertex{Type: 2, ID: n.id}, graph.In, []byte("not a list"))
	if err := r.waitFor("the start of a job at a damaged list", n.startJob); err != nil {
		return err
	}
	time.Sleep(5 * time.Second)

	err = r.waitFor("a job that waits at a damaged list", func(ctx context.Context, d *daemon) error {
		job, err := d.graph.GetVertexJob(ctx, &pb.GetVertexJobRequest{Vertex: n.ref()})
		isRunning := job.GetClearing() || job.GetState() == pb.VertexState_VERTEX_DELETING
		return cmp.Or(err, checkOneOf(job, isRunning, true))
	})
	if err != nil {
		return err
	}

	// The first check repairs the list, and the second one must find nothing after the job has ended.
	for _, req := range []*pb.CheckRequest{{Repair: true}, {Cluster: true}} {
		err := r.waitFor("a check of the damaged list", func(ctx context.Context, d *daemon) error {
			report, err := d.runCheck(ctx, req)
			return cmp.Or(err, checkOneOf(report, report.GetFaults()+report.GetSkipped(), 0))
		})
		if err := cmp.Or(err, r.waitFor("the end of the job", checkIdle)); err != nil {
			return err
		}
	}
	return r.checkNoLikes(r.rng, map[vertexName]jobKind{n.vertexName: n.job})
}
