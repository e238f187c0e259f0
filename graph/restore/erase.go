package restore

import (
	"context"
	"fmt"
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// maxNewJobs is the number of deletions that one command starts.
const maxNewJobs = 256

// A Deletion is a request to delete a vertex.
type Deletion struct {
	Vertex graph.Vertex
	Time   int64  // the start of the job in Unix microseconds
	Caller string // the API key
}

// Deletion returns the deletion that c starts or joins, or false if c is another change.
func (c *Change) Deletion() (Deletion, bool) {
	if c.Kind != JobChanged || !c.Job.Running || c.Job.State != graph.VertexDeleting {
		return Deletion{}, false
	}
	return Deletion{Vertex: c.Job.Vertex, Time: c.Job.StartTime, Caller: c.Job.Caller}, true
}

// Erase deletes vertices as a cluster would at the given time, in Unix microseconds. It ignores the vertices whose
// types are not in the schema. It runs all jobs of the archive to their end, because a shard has room for only so many.
// A job that must wait for a repair is left to the restored cluster.
func (a *Archive) Erase(ctx context.Context, now int64, deletions []Deletion) error {
	n := newNetwork()
	defer n.close()
	if err := n.start(ctx, a, 0); err != nil {
		return err
	}

	pending := map[uint32][]codec.MarkCommand{}
	for id, r := range n.replicas { // any order: the shards are independent
		r.mu.Lock()
		r.now = max(r.now, now)
		r.mu.Unlock()

		v := r.machine.Views().Peek()
		for _, d := range deletions {
			if v.Descriptor.Owns(graph.SlotOf(d.Vertex)) && v.Schema.HasVertexType(d.Vertex.Type) {
				cmd := codec.MarkCommand{Op: graph.VertexDelete, Vertex: d.Vertex, Caller: d.Caller}
				pending[id] = append(pending[id], cmd)
			}
		}
	}

	for progressed := true; progressed; {
		progressed = false
		err := n.forEachShard(func(id uint32, r *replica) error {
			started, err := n.startJobs(r, pending[id])
			if err != nil {
				return err
			}
			pending[id] = pending[id][started:]

			advanced, err := n.advanceJobs(r)
			progressed = progressed || started > 0 || advanced
			return err
		})
		if err != nil {
			return err
		}
		if err := n.waitUntilDelivered(ctx); err != nil {
			return err
		}
	}

	for id, cmds := range pending { // any order: each is an error
		if len(cmds) > 0 {
			return fmt.Errorf("shard %d has no room for %d more deletions, because its jobs wait for the repair "+
				"after a recovery; restore a backup from before the recovery or from after the repair", id, len(cmds))
		}
	}
	return nil
}

// startJobs starts the first of the given jobs, and returns their number. r.mu must be held.
func (n *network) startJobs(r *replica, cmds []codec.MarkCommand) (started int, _ error) {
	if len(cmds) == 0 {
		return 0, nil
	}

	result, err := n.apply(r, codec.EncodeMarks(cmds[:min(len(cmds), maxNewJobs)]...))
	if err != nil {
		return 0, err
	}

	// It is harmless to repeat the deletions that follow a rejected one.
	results := result.([]codec.MarkResult)
	if i := slices.IndexFunc(results, func(res codec.MarkResult) bool { return res.Rejected != nil }); i >= 0 {
		return i, nil
	}
	return len(results), nil
}

// advanceJobs continues or ends each job of a shard, and reports whether that has changed anything. The outboxes must
// have been delivered since the previous call. r.mu must be held.
func (n *network) advanceJobs(r *replica) (advanced bool, _ error) {
	// The shard ends a job only after it has learned that the job's records were delivered.
	if _, err := n.apply(r, r.outbox.Trim().Encode()); err != nil {
		return false, err
	}

	v, err := r.machine.Views().Acquire()
	if err != nil {
		return false, err
	}
	defer v.Release()

	var steps []codec.JobStep
	var ends []codec.JobEnd
	for _, job := range v.Jobs[:min(len(v.Jobs), maxNewJobs)] {
		if job.Scanned {
			ends = append(ends, codec.JobEnd{Vertex: job.Vertex, Job: job.Job})
			continue
		}

		step, err := v.NextJobStep(job, codec.MaxStepEdges)
		if err != nil {
			return false, err
		}
		steps = append(steps, step)
	}

	for _, cmd := range [][]byte{codec.EncodeJobEnds(ends...), codec.EncodeJobSteps(steps...)} {
		if _, err := n.apply(r, cmd); err != nil {
			return false, err
		}
	}
	return len(steps) > 0 || r.machine.Views().Peek().Position != v.Position, nil
}
