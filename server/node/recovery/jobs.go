package recovery

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/replica"
	"github.com/lianadb/liana/graph/restore"
	"github.com/lianadb/liana/server/cluster"
)

// These are the kinds of a JobEvent. No sink.Event has them.
const (
	// JobLost means that the later epoch does not know the job.
	JobLost = "JOB_LOST"
	// JobPartlyLost means that it lacks only some effects. A repair from the change logs restores those, but a check
	// of all data cannot.
	JobPartlyLost = "JOB_PARTLY_LOST"
)

// JobEvent names a vertex job that a later epoch lacks, in whole or in part. Times are in Unix microseconds.
type JobEvent struct {
	ID         string `json:"id"`
	Kind       string `json:"kind"`
	CommitTime int64  `json:"commit_time"`
	Vertex     string `json:"vertex"`
	// Operation is DELETE, HIDE, UNHIDE or CLEAR. It is UNKNOWN if this node lacks the record of the job's start.
	Operation string `json:"operation"`

	// These fields select the edges of a CLEAR. Until is exclusive.
	Type      string `json:"type,omitempty"`
	Direction string `json:"direction,omitempty"`
	Since     int64  `json:"since,omitempty"`
	Until     int64  `json:"until,omitempty"`
}

// maxClockSkew allows for the difference between the clocks of two shards when their commit times are compared.
const maxClockSkew = time.Second

// loggedJob is what the change logs of this node say about a job.
type loggedJob struct {
	vertex     graph.Vertex
	start      *restore.Job // nil if no log has the start
	position   graph.Position
	commitTime int64 // of the record at position
	endTime    int64 // math.MaxInt64 until the job ends or another one replaces it

	isStartLost, isEndKept bool
}

func (j *loggedJob) isRunning() bool { return j.endTime == math.MaxInt64 }

// covers reports whether j already does the work of a record, which then repeats or joins it.
func (j *loggedJob) covers(record *restore.Job) bool {
	return j.isRunning() && j.start.StartTime == record.StartTime && j.start.Clear.Until >= record.Clear.Until
}

// lostEdgeChange is a lost change of a forward edge that a job may have made, or relied on.
type lostEdgeChange struct {
	src          graph.Vertex
	position     graph.Position
	commitTime   int64
	mayBeFromJob bool
}

// jobFinder finds the jobs that a recovery has lost. A job runs on the shard of its vertex, and the shards of its
// neighbors change its incoming edges. Each of those shards is cut at another moment, so there are three cases:
//
//   - The job's shard has lost its start. The job must be repeated.
//   - It has kept the start and lost the end. The job continues by itself.
//   - It has kept the end. The job is partly lost if another shard has lost one of its changes, or the deletion of
//     an edge that the job therefore did not find.
type jobFinder struct {
	jobs        map[graph.Vertex][]*loggedJob     // oldest first
	lostChanges map[graph.Vertex][]lostEdgeChange // by the destination of the edge
}

func newJobFinder() *jobFinder {
	return &jobFinder{jobs: map[graph.Vertex][]*loggedJob{}, lostChanges: map[graph.Vertex][]lostEdgeChange{}}
}

// add must be called with the changes of each vertex in order.
func (f *jobFinder) add(schema *graph.Schema, c *restore.Change, isLost bool) {
	if c.Kind == restore.JobChanged {
		f.addJobRecord(c, isLost)
		return
	}

	def, isEdge := schema.EdgeTypeByID(c.List.Type)
	if !isLost || !isEdge || c.List.Dir != graph.Out {
		return
	}

	// The log does not say what has deleted a hidden edge.
	mayBeFromJob := c.Cause == graph.CauseJob || c.Kind == restore.HiddenEdgeDeleted
	if mayBeFromJob || c.Kind == restore.EdgeDeleted {
		dst := graph.Vertex{Type: def.To, ID: c.Neighbor}
		change := lostEdgeChange{c.List.Vertex, c.Position, c.CommitTime, mayBeFromJob}
		f.lostChanges[dst] = append(f.lostChanges[dst], change)
	}
}

func (f *jobFinder) addJobRecord(c *restore.Change, isLost bool) {
	v := c.Job.Vertex
	var last *loggedJob
	if jobs := f.jobs[v]; len(jobs) > 0 {
		last = jobs[len(jobs)-1]
	}
	if last != nil && c.Job.Running && last.covers(c.Job) {
		return
	}

	next := &loggedJob{vertex: v, position: c.Position, commitTime: c.CommitTime, endTime: math.MaxInt64}
	if last == nil && !c.Job.Running { // The log no longer has the start.
		last = next
		f.jobs[v] = append(f.jobs[v], next)
	}
	if last != nil && last.isRunning() {
		last.endTime = c.CommitTime
		last.isEndKept = !isLost
	}

	if c.Job.Running {
		next.start = c.Job
		next.isStartLost = isLost
		f.jobs[v] = append(f.jobs[v], next)
	}
}

// lostJobs returns the jobs to repeat, oldest first. isLocal reports whether this node has the log of a vertex.
func (f *jobFinder) lostJobs(isLocal func(graph.Vertex) bool) (lost []*loggedJob) {
	for v, jobs := range f.jobs { // any order: the result is sorted
		first := slices.IndexFunc(jobs, func(j *loggedJob) bool {
			isPartlyLost := j.isEndKept && f.hasLostChangeDuring(v, j)
			return j.isStartLost || isPartlyLost
		})
		if first >= 0 { // A repeated job could undo a later one, so those are repeated too.
			lost = append(lost, jobs[first:]...)
		}
	}

	for v, changes := range f.lostChanges { // any order: the result is sorted
		first := slices.IndexFunc(changes, func(c lostEdgeChange) bool {
			return c.mayBeFromJob && !f.hasUnfinishedJob(c.src)
		})
		if first >= 0 && !isLocal(v) {
			c := changes[first]
			lost = append(lost, &loggedJob{vertex: v, position: c.position, commitTime: c.commitTime})
		}
	}

	slices.SortFunc(lost, func(a, b *loggedJob) int {
		return cmp.Or(cmp.Compare(a.commitTime, b.commitTime), cmp.Compare(a.position, b.position),
			cmp.Compare(a.vertex.Type, b.vertex.Type), cmp.Compare(a.vertex.ID, b.vertex.ID))
	})
	return lost
}

// hasLostChangeDuring reports whether an incoming edge of v has a lost change from before the end of a job. A job
// ends only after the other shards have made its changes.
func (f *jobFinder) hasLostChangeDuring(v graph.Vertex, j *loggedJob) bool {
	return slices.ContainsFunc(f.lostChanges[v], func(c lostEdgeChange) bool {
		return c.commitTime <= j.endTime+maxClockSkew.Microseconds()
	})
}

// hasUnfinishedJob reports whether v had a job at or after the cut, which explains the changes of its outgoing edges.
func (f *jobFinder) hasUnfinishedJob(v graph.Vertex) bool {
	return slices.ContainsFunc(f.jobs[v], func(j *loggedJob) bool { return !j.isEndKept })
}

// writeLostJobs prints the jobs that the epoch after end lacks. It reads the whole logs, because a job can start long
// before the cut.
func (d *Dir) writeLostJobs(
	ctx context.Context, logs map[uint32]*replica.StoredLog, end cluster.EpochEnd, names *stringIDs,
) error {
	finder := newJobFinder()
	var schema *graph.Schema                            // the newest one
	for _, id := range slices.Sorted(maps.Keys(logs)) { // A split gives the new shard a higher ID.
		log := logs[id]
		if log.Schema == nil {
			continue
		}
		if schema == nil || log.Schema.Version > schema.Version {
			schema = log.Schema
		}

		cut, isLossy := cutOf(end, id, log)
		err := log.ForEachRows(ctx, 0, func(rows [][]byte) error {
			return restore.ForEachChange(rows, func(c *restore.Change) error {
				finder.add(log.Schema, c, isLossy && c.Position > cut.After && c.CommitTime >= cut.Since)
				return nil
			})
		})
		if err != nil {
			return fmt.Errorf("shard %d: %w", id, err)
		}
	}

	local := slices.Collect(maps.Values(logs))
	jobs := finder.lostJobs(func(v graph.Vertex) bool {
		return slices.ContainsFunc(local, func(log *replica.StoredLog) bool { return log.Slots.Owns(graph.SlotOf(v)) })
	})

	texts := make([]string, len(jobs))
	wanted := make([]wantedID, len(jobs))
	for i, j := range jobs {
		wanted[i] = wantedID{j.vertex, &texts[i]}
	}
	if err := names.find(ctx, schema, wanted); err != nil {
		return err
	}

	events := make([]JobEvent, len(jobs))
	for i, j := range jobs {
		events[i] = j.describe(schema, texts[i])
	}
	return writeLines(d.out, events)
}

// describe returns the event of j. stringID is empty if the vertex has an integer ID.
func (j *loggedJob) describe(schema *graph.Schema, stringID string) JobEvent {
	e := JobEvent{
		ID:         fmt.Sprintf("job-%016x-%03x", j.position, uint16(graph.SlotOf(j.vertex))),
		Kind:       JobPartlyLost,
		CommitTime: j.commitTime,
		Vertex:     schema.VertexTypeName(j.vertex.Type) + ":" + cmp.Or(stringID, strconv.FormatUint(j.vertex.ID, 10)),
	}
	if j.isStartLost {
		e.Kind = JobLost
	}

	switch {
	case j.start == nil:
		e.Operation = "UNKNOWN"
	case j.start.Clearing:
		e.Operation = "CLEAR"
		if def, ok := schema.EdgeTypeByID(j.start.Clear.Type); ok {
			e.Type = def.Name
		}
		e.Direction = "OUT"
		if j.start.Clear.Dir == graph.In {
			e.Direction = "IN"
		}
		e.Since = j.start.Clear.Since
		e.Until = j.start.Clear.Until
	case j.start.State == graph.VertexDeleting:
		e.Operation = "DELETE"
	case j.start.State == graph.VertexHiding:
		e.Operation = "HIDE"
	default:
		e.Operation = "UNHIDE"
	}
	return e
}
