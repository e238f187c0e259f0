package undo

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/restore"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// This file reconstructs the vertex jobs from the history. A shard stores only the state of a vertex's current job,
// and logs each new state as a change. A jobSet turns those changes into a list of jobs with a start and an end. The
// package comment says how an undo uses them.

// ledgerKey is the free-form counter whose receipts record which incidents have been undone. The counter itself is
// deleted again, but its receipts remain. A receipt starts with the time of its incident and a hyphen.
const ledgerKey = "liana:undo"

// A job deletes a vertex or clears one of its lists.
type job struct {
	restore.Job

	// name identifies the job in receipts. It does not reveal the vertex, which may be erased later.
	name string

	// start and end are commit times in microseconds. end is forever while the job runs.
	start, end int64
	// startPosition and endPosition are the positions of the same two changes. startPosition is zero if the job
	// started before the backup.
	startPosition, endPosition graph.Position

	// before is the state of the vertex before the job. It is nil if the vertex has had no change since the backup.
	before *graph.VertexState

	// joined is true if the request found a running job of the same kind. The two then end together.
	joined bool
	// empty is true if the job found nothing to delete, or joined another one.
	empty bool
	// selected is true if the job belongs to the incident that this undo reverses.
	selected bool
}

// isRunning reports whether the history that has been read so far lacks the end of the job.
func (j *job) isRunning() bool { return j.end == forever }

// tombstoneTime returns the time of the job's deletes for a type that resolves conflicts by time.
func (j *job) tombstoneTime() int64 {
	if j.Clearing {
		return j.Clear.Until - 1
	}
	return j.StartTime
}

// distance returns how far a commit time lies outside the job's period.
func (j *job) distance(t int64) int64 { return max(0, j.start-t, t-j.end) }

// A jobSet holds the deletions and clears in a history, and knows which of them have been undone.
type jobSet struct {
	base *base
	// byVertex holds the jobs in order. It also has an entry for a vertex with only other kinds of jobs.
	byVertex map[graph.Vertex][]*job
	// states holds the state that the last change has left each vertex in.
	states map[graph.Vertex]graph.VertexState
	// ledger holds the commit time of each receipt of ledgerKey.
	ledger map[string]int64
	// applied holds the position of the last change in each slot, because the history is read twice.
	applied [graph.NumSlots]graph.Position
}

func newJobSet(b *base) *jobSet {
	return &jobSet{
		base:     b,
		byVertex: map[graph.Vertex][]*job{},
		states:   map[graph.Vertex]graph.VertexState{},
		ledger:   map[string]int64{},
	}
}

// isUndone reports whether this undo or another one has selected j.
func (s *jobSet) isUndone(j *job) bool { return j.selected || s.ledger[j.name] != 0 }

// apply updates the set with the next change of the history. It ignores the changes that do not concern jobs.
func (s *jobSet) apply(ctx context.Context, c *restore.Change) error {
	switch {
	case c.IsReceiptOf(ledgerKey):
		s.ledger[c.Receipt] = c.CommitTime

	case c.Kind == restore.MetricChanged:
		// A deletion that has removed a metric is not empty, even if it found no edges.
		j, _ := s.removerOf(c)
		if j != nil {
			j.empty = false
		}

	case c.Kind == restore.JobChanged && c.Position > s.applied[c.Slot]:
		s.applied[c.Slot] = c.Position
		return s.applyJob(ctx, c)
	}
	return nil
}

// applyJob records a new state of a vertex's job.
func (s *jobSet) applyJob(ctx context.Context, c *restore.Change) error {
	// The first change of a vertex may belong to a job that started before the history does.
	v := c.Job.Vertex
	if _, known := s.byVertex[v]; !known {
		s.byVertex[v] = nil
		if err := s.addEarlier(ctx, c); err != nil {
			return err
		}
	}

	before, hasChanged := s.states[v]
	s.states[v] = c.Job.State

	// A vertex has one job at a time, so any change ends the running one, unless it continues or joins that.
	joined := false
	for _, j := range s.byVertex[v] {
		if !j.isRunning() {
			continue
		}

		switch {
		case !c.Job.Running || c.Job.StartTime != j.StartTime:
			// The job has finished, or another one has replaced it.
			j.end = c.CommitTime
			j.endPosition = c.Position
		case c.Job.ID == j.ID:
			// The change only repeats the state of a known job.
			return nil
		default:
			// A later request has kept the job's start time, but has an ID of its own.
			joined = true
		}
	}

	if j := s.add(c.Job, c.CommitTime, c.Position); j != nil {
		j.joined = joined
		j.empty = joined || j.Total == 0
		if hasChanged {
			j.before = &before
		}
	}
	return nil
}

// stateBefore returns the state that the vertex of j had when j started.
func (s *jobSet) stateBefore(ctx context.Context, j *job) (graph.VertexState, error) {
	if j.before != nil {
		return *j.before, nil
	}

	stored, err := s.base.rows.Job(ctx, j.Vertex)
	if err != nil {
		return 0, &backupError{s.base.Name, err}
	}
	return stored.State, nil
}

// addEarlier adds the job that was running at the time of the backup, if there was one. first is the first change
// of the vertex's jobs, which is then either the end of that job or a copy of its state.
func (s *jobSet) addEarlier(ctx context.Context, first *restore.Change) (err error) {
	state := first.Job
	switch {
	case !state.Running:
		// The end of a job does not say what the job was, so its state comes from the backup.
		state, err = s.base.rows.Job(ctx, state.Vertex)
		if err != nil {
			return &backupError{s.base.Name, err}
		}

	case graph.Position(state.ID) > s.base.rows.ShardOf(first.Slot).Position:
		// A job's ID is the position of its start, so this job started after the backup.
		return nil
	}

	s.add(state, min(state.StartTime, s.base.Time()), 0)
	return nil
}

// add appends a job that started at the given commit time and position, and returns it. It adds nothing and
// returns nil unless state is that of a running deletion or clear.
func (s *jobSet) add(state *restore.Job, start int64, position graph.Position) *job {
	if state.State != graph.VertexDeleting && !state.Clearing {
		return nil
	}

	j := &job{
		Job:           *state,
		name:          fmt.Sprintf("%d-%d-%d", state.StartTime, graph.SlotOf(state.Vertex), state.ID),
		start:         start,
		end:           forever,
		startPosition: position,
	}
	s.byVertex[j.Vertex] = append(s.byVertex[j.Vertex], j)
	return j
}

// removerOf returns the deletion that can have removed the metric in c, or nil. A deletion removes the metrics in
// the Raft log entry that starts it, in the one that ends it, and in each failed attempt to end it.
//
// step identifies that entry. It is the position of the job's start or end, or that of c for a failed attempt.
func (s *jobSet) removerOf(c *restore.Change) (remover *job, step graph.Position) {
	if c.Cause != graph.CauseJob {
		return nil, 0
	}

	// If several deletions match, the last one wins.
	for _, j := range s.byVertex[c.Counter.Vertex] {
		// A clear removes no metrics, and a request that joined a deletion leaves them to that deletion.
		if j.Clearing || j.joined || c.Position < j.startPosition {
			continue
		}

		// The changes of one entry have the same commit time.
		ended := !j.isRunning() && c.Position > j.endPosition
		switch {
		case ended && c.CommitTime == j.end:
			remover, step = j, j.endPosition
		case c.CommitTime == j.start:
			remover, step = j, j.startPosition
		case !ended:
			remover, step = j, c.Position
		}
	}
	return remover, step
}

// earliestRelated returns the time from which an undo of jobs that started at t needs the history. An earlier undo
// may have left data for this one, because these jobs covered it.
func (s *jobSet) earliestRelated(t int64) int64 {
	// That earlier undo may depend on a still earlier one, so the search repeats until it finds no more.
	for moved := true; moved; {
		moved = false
		for name, undoneAt := range s.ledger { // any order: computes a minimum
			start, ok := startOfJob(name)
			if ok && start < t && undoneAt >= t-repeatWindow {
				t = start
				moved = true
			}
		}
	}
	return t
}

// startOfJob returns the start time in the name of an incident in the ledger. ok is false unless the incident is a job.
func startOfJob(name string) (start int64, ok bool) {
	text, kind, _ := strings.Cut(name, "-")
	start, err := strconv.ParseInt(text, 10, 64)
	return start, err == nil && kind != dropSuffix
}

// recordUndone adds the names of incidents to the ledger.
func recordUndone(ctx context.Context, counters lianav1.CountersClient, names []string) error {
	ref := &lianav1.CounterRef{Key: ledgerKey}
	req := &lianav1.BatchIncrByRequest{Cause: lianav1.Cause_UNDO}

	// The counter expires in case the command is killed before the delete. The receipts must not expire with it.
	expireAt := time.Now().Add(time.Hour).UnixMicro()
	req.Increments = append(req.Increments, &lianav1.Increment{Counter: ref, ExpireAt: expireAt})
	for _, name := range names {
		req.Increments = append(req.Increments, &lianav1.Increment{Counter: ref, Delta: 1, Receipt: name})
	}

	resp, err := counters.BatchIncrBy(ctx, req)
	if err != nil {
		return err
	}

	// A failed condition means that an earlier run has already stored the receipt.
	for _, failure := range resp.Errors {
		if failure.Reason != conditionFailed {
			return fmt.Errorf("cannot record the undo in the counter %s: %s", ledgerKey, failure.Message)
		}
	}

	_, err = counters.Delete(ctx, &lianav1.DeleteCounterRequest{Counter: ref, Cause: lianav1.Cause_UNDO})
	return err
}
