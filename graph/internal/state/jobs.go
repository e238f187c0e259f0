package state

import (
	"cmp"
	"fmt"
	"math"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv/dedupe"
)

// maxStepRows limits the receipts and quotas of a deleted vertex that one command removes.
const maxStepRows = 4096

// jobRunner applies the Raft commands of background jobs that delete, hide or unhide all edges of a vertex,
// or that clear one of its lists.
//
// CmdMark starts a job. CmdJobStep commands then scan each of the vertex's edge lists once. A step
// changes outgoing edges directly. For an incoming edge, it sends a request to the source vertex's
// shard. Each step includes its starting cursor, so a duplicate step is detected and ignored.
// CmdJobEnd finishes the job once all lists are scanned and other shards have applied its records.
//
// A job waits while its result is not final. The leader proposes no step for a list of incoming edges that it cannot
// read, and no job ends while the shard needs a repair.
//
// Each of these commands lists many vertices, which share its Raft entry and its write to the store. Their
// jobs are otherwise independent, so a split or a later request can separate them.
type jobRunner struct {
	meta     *metadata
	log      *changeLog
	streams  *streamSet
	lists    *listSet
	marks    *markSet
	counters *counterSet
	edges    *edgeWriter
	work     *workBudget
}

// applyMarks applies the leading commands that fit in the work budget, and returns one result for each of those.
// The proposer must submit the others again.
func (jr *jobRunner) applyMarks(cmds codec.MarkCommands) (results []codec.MarkResult, _ error) {
	for i, cmd := range cmds {
		if !jr.work.allows(i) {
			break
		}

		res, err := jr.applyMark(cmd)
		if err != nil {
			return nil, err
		}
		results = append(results, res)
	}
	return results, nil
}

// applyMark starts a job, or returns the saved result if the command is a retry. The result is saved even if the
// command changes nothing, because a delayed attempt could otherwise take effect in a later state of the vertex.
func (jr *jobRunner) applyMark(cmd codec.MarkCommand) (codec.MarkResult, error) {
	schema := jr.meta.schema
	slot := graph.SlotOf(cmd.Vertex)
	_, isEdgeType := schema.EdgeTypeByID(cmd.Clear.Type)
	clearsUnknownType := cmd.Op == graph.VertexClear && !isEdgeType
	if !schema.HasVertexType(cmd.Vertex.Type) || clearsUnknownType || !jr.meta.serves(slot) {
		return codec.MarkResult{NotOwned: true}, nil
	}
	if !cmd.ID.IsSet() {
		return jr.start(cmd)
	}

	req := dedupe.NewRequest(uint16(slot), cmd.ID, cmd.Args())
	status, saved, err := jr.counters.requests.Find(req, jr.meta.clock)
	if err != nil {
		return codec.MarkResult{}, err
	}
	switch status {
	case dedupe.Reused:
		return codec.MarkResult{Rejected: graph.ErrRequestIDReused}, nil
	case dedupe.TooOld:
		return codec.MarkResult{Rejected: graph.ErrIDTooOld}, nil
	case dedupe.Expired:
		return codec.MarkResult{Rejected: graph.ErrCallExpired}, nil
	case dedupe.Retry:
		return codec.DecodeMarkResult(cmd.Vertex, saved)
	}

	res, err := jr.start(cmd)
	if err != nil {
		return res, err
	}
	if encoded, final := codec.EncodeMarkResult(res); final {
		jr.counters.requests.Save(req, jr.meta.clock, encoded)
	}
	return res, nil
}

// start starts a job that deletes, hides, unhides or clears the edges of a vertex. It starts none
// if the vertex is already in the requested state, or will be when its current job finishes.
func (jr *jobRunner) start(cmd codec.MarkCommand) (res codec.MarkResult, err error) {
	v := cmd.Vertex
	clearing := cmd.Op == graph.VertexClear
	def, _ := jr.meta.schema.EdgeTypeByID(cmd.Clear.Type)
	if clearing && def.Symmetric {
		cmd.Clear.Dir = graph.Out
	}

	old := jr.marks.byVertex[v]
	next, rejected := nextVertexState(old.State, cmd.Op)
	switch {
	case cmd.Op == graph.VertexDelete && old.State == graph.VertexDeleting:
		jr.logRedundantRequest(cmd, old)
		return codec.MarkResult{Job: old.Describe(v)}, nil
	case rejected != nil, next == old.State && !clearing:
		return codec.MarkResult{Job: old.Describe(v), Rejected: rejected}, nil
	case !old.Running(), next == graph.VertexDeleting, !clearing && !old.Clearing(): // The new job replaces any other.
	case !clearing || !def.HasVariant(old.Clear.Type),
		cmd.Clear.Dir != old.Clear.Dir || cmd.Clear.Since != old.Clear.Since:
		return codec.MarkResult{Job: old.Describe(v), Rejected: graph.ErrVertexBusy}, nil
	case cmd.Clear.Until != 0 && cmd.Clear.Until <= old.Clear.Until:
		jr.logRedundantRequest(cmd, old)
		return codec.MarkResult{Job: old.Describe(v)}, nil
	}

	if jr.meta.loadConnects(v.Type) {
		return codec.MarkResult{Rejected: graph.ErrLoading}, nil
	}
	if !old.Running() {
		if rejected := jr.checkShare(cmd.Caller); rejected != nil {
			return codec.MarkResult{Rejected: rejected}, nil
		}
	}

	if old.Clearing() {
		jr.setAndLog(v, old) // See logRedundantRequest.
	}

	now := jr.log.clock.next(jr.meta.clock.Now)
	mark := codec.Mark{
		State:       next,
		Job:         uint64(jr.log.reserve()),
		StartTime:   now,
		LastRequest: old.LastRequest,
		Caller:      cmd.Caller,
	}

	switch {
	case clearing:
		err = jr.startClear(v, cmd.Clear, &old, &mark)
	case next == graph.VertexDeleting:
		if _, err := jr.counters.removeVertex(v, maxStepRows); err != nil { // applyEnd removes the rest.
			return res, err
		}
		jr.recordDeletion(v, &mark)
		err = jr.rememberJob(v, &mark, mark.StartTime)
	}
	if err != nil {
		return res, err
	}

	n, _, err := jr.countEdges(v, &mark) // The total only describes the progress.
	mark.Total = mark.Done + n
	jr.setAndLog(v, mark)
	return codec.MarkResult{Job: mark.Describe(v)}, err
}

// recordDeletion stores the lasting record of a deletion that starts. The change log omits it, because a replay
// derives it from the mark.
func (jr *jobRunner) recordDeletion(v graph.Vertex, mark *codec.Mark) {
	if jr.meta.featureLevel >= graph.DeletionRecordLevel {
		jr.marks.deletions[v] = mark.StartTime
	}
}

// logRedundantRequest logs a deletion or clear whose work the running job already does. An undo of that job must
// keep the data deleted for this caller. The record has a job ID of its own, and the StartTime of the running job.
//
// The running job is logged again first, because an undo may read the log only from after its start.
func (jr *jobRunner) logRedundantRequest(cmd codec.MarkCommand, running codec.Mark) {
	jr.setAndLog(cmd.Vertex, running)

	request := running
	request.Job = uint64(jr.log.reserve())
	request.Caller = cmd.Caller
	request.Clear.Until = cmd.Clear.Until
	jr.log.appendState(codec.MarkKey(nil, cmd.Vertex), request.Encode())
}

// checkShare returns graph.ErrTooManyJobs, with the name of the caller that has the most jobs, if caller may
// not start another one.
func (jr *jobRunner) checkShare(caller string) error {
	jobs := &jr.marks.jobs
	if view.JobFits(jobs.count, jobs.byCaller[caller]) {
		return nil
	}
	return fmt.Errorf("shard %d: %s: %w", jr.meta.own.Shard, jobs.byCaller.Describe(), graph.ErrTooManyJobs)
}

// setAndLog sets the mark of a vertex at the start or end of a job. The steps in between are not logged,
// because a job that is restored from the change archive scans its lists again.
func (jr *jobRunner) setAndLog(v graph.Vertex, mark codec.Mark) {
	jr.marks.set(v, mark)
	var row []byte
	if _, ok := jr.marks.byVertex[v]; ok {
		row = mark.Encode()
	}
	jr.log.appendState(codec.MarkKey(nil, v), row)

	// Rankings omit hidden vertices. One that has missed this record must know that the slot has changed.
	jr.log.touch(graph.SlotOf(v))
}

// startClear completes the mark of a clear job. If the list is already being cleared, the new job
// continues the old one with a later bound.
func (jr *jobRunner) startClear(v graph.Vertex, c graph.Clear, old, mark *codec.Mark) error {
	mark.Clear = c
	until := cmp.Or(c.Until, mark.StartTime+1)
	mark.Clear.Until = max(until, old.Clear.Until)
	if old.Clearing() {
		mark.StartTime = old.StartTime
		mark.Done = old.Done
	}
	if err := jr.rememberJob(v, mark, until-1); err != nil {
		return err
	}
	if c.Until != 0 {
		return nil
	}
	// The clock of another shard, or of a client, may have been ahead of this shard's.
	return jr.clearFutureEdges(v, mark)
}

// clearFutureEdges deletes the existing edges whose time is beyond the bound of a new clear job. Raising
// the bound would also delete edges that are added later, so it does that only if there are too many.
func (jr *jobRunner) clearFutureEdges(v graph.Vertex, mark *codec.Mark) error {
	remaining := codec.MaxStepEdges
	for _, l := range mark.ListsToScan(jr.meta.schema, v) {
		since := max(mark.Clear.Since, mark.Clear.Until)
		q := edgelist.Query{Order: edgelist.ByTime, Descending: true, Since: since, Until: math.MaxInt64}
		edges, err := jr.readEdges(l, q, remaining+1)
		if err != nil {
			if err := jr.lists.tolerate(l, err); err != nil {
				return err
			}
			continue // A higher bound would delete the edges that are added while the job waits for the repair.
		}

		for _, e := range edges {
			if remaining == 0 {
				mark.Clear.Until = e.Time + 1
				break
			}
			if err := jr.processEdge(l, e.ID, deleteRequest(codec.DeleteAtTime, e.Time)); err != nil {
				return err
			}
			remaining--
			mark.Done++
			mark.LastRequest = jr.log.pos
		}
	}

	return nil
}

// rememberJob leaves a tombstone for each list from which a job deletes the edges up to the given time.
func (jr *jobRunner) rememberJob(v graph.Vertex, mark *codec.Mark, time int64) error {
	for _, l := range mark.ListsToScan(jr.meta.schema, v) {
		if l.Dir.IsHidden() {
			continue
		}
		def, _ := jr.meta.schema.EdgeTypeByID(l.Type)

		var err error
		if mark.Clear.Since == 0 {
			err = jr.edges.rememberDelete(def, l, codec.AllNeighbors, time)
		} else {
			// The period ends now at the latest, so that it cannot cover the writes that have no time.
			end := min(time, jr.log.clock.last) + 1
			err = jr.edges.rememberPeriod(def, l, clearedPeriod{since: mark.Clear.Since, until: end})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// countEdges returns the number of edges that a job would process if it scanned its lists now. If exact is false, a
// list was unreadable, and counts with the length in its head.
func (jr *jobRunner) countEdges(v graph.Vertex, mark *codec.Mark) (total uint64, exact bool, _ error) {
	exact = true
	for _, key := range mark.ListsToScan(jr.meta.schema, v) {
		jr.work.charge(seekWork)
		n, err := jr.countList(key, mark)
		if err := jr.lists.tolerate(key, err); err != nil {
			return 0, false, err
		}

		total += n
		exact = exact && err == nil
	}
	return total, exact, nil
}

// countList returns the length in the list's head together with an error from another page.
func (jr *jobRunner) countList(key graph.ListKey, mark *codec.Mark) (uint64, error) {
	l, err := jr.lists.open(key)
	if err != nil {
		return 0, err
	}

	inHead := l.w.Count()
	if _, err := jr.lists.openExact(key); err != nil {
		return inHead, err
	}
	if !mark.Clearing() {
		return l.w.Count(), nil
	}

	n, err := l.w.CountWindow(mark.Clear.Since, mark.Clear.Until)
	if err != nil {
		return inHead, l.wrap(err)
	}
	return n, nil
}

func nextVertexState(s graph.VertexState, op graph.VertexOp) (graph.VertexState, error) {
	switch {
	case op == graph.VertexDelete:
		return graph.VertexDeleting, nil
	case s == graph.VertexDeleting:
		return s, graph.ErrDeleting
	case op == graph.VertexHide && !s.HidesEdges():
		return graph.VertexHiding, nil
	case op == graph.VertexUnhide && s.HidesEdges():
		return graph.VertexUnhiding, nil
	}
	return s, nil
}

func (jr *jobRunner) applyStep(step codec.JobStep) (err error) {
	mark, ok := jr.marks.byVertex[step.Vertex]
	if !ok || mark.Job != step.Job || mark.Cursor != step.From || mark.Scanned || !mark.Running() {
		return nil
	}

	limit := int(min(step.Edges, codec.MaxStepEdges))
	start := jr.log.pos
	done := 0
	mark.Scanned = true
	for _, l := range mark.ListsToScan(jr.meta.schema, step.Vertex) {
		if !mark.Cursor.HasNotPassed(l) {
			continue
		}

		if mark.Cursor.Type != l.Type || mark.Cursor.Dir != l.Dir {
			mark.Cursor = codec.JobCursor{Type: l.Type, Dir: l.Dir}
		}
		edges, err := jr.nextEdges(&step, &mark, l, limit-done)
		if err != nil {
			return err
		}

		for _, e := range edges {
			if !jr.work.allows(done) {
				mark.Scanned = false
				break
			}
			done++
			if err := jr.processEdge(l, e.ID, jobRequest(&mark, e.Time)); err != nil {
				return fmt.Errorf("list %v, neighbor %d: %w", l, e.ID, err)
			}
			mark.Cursor.Next = e.ID + 1
			mark.Cursor.Time = e.Time
			mark.Done++
		}

		if done == limit || !mark.Scanned {
			mark.Scanned = false
			break
		}
	}

	if jr.log.pos > start {
		mark.LastRequest = jr.log.pos
	}
	if mark.Scanned {
		mark.Cursor = codec.JobCursor{} // It would keep the ID of a neighbor, which may be deleted later.
	}
	jr.marks.set(step.Vertex, mark)
	return nil
}

// nextEdges returns the first limit edges of l that a step has yet to process. The leader has read the inverse edges
// earlier, but after the job's start. An edge that has arrived since is handled as one that arrives behind the cursor.
func (jr *jobRunner) nextEdges(
	step *codec.JobStep, mark *codec.Mark, l graph.ListKey, limit int,
) (edges []edgelist.Key, _ error) {
	if !l.IsInverse() {
		return jr.readEdges(l, mark.Query(l), limit)
	}

	for _, e := range step.Incoming {
		if e.Type == l.Type && e.Dir == l.Dir && len(edges) < limit {
			edges = append(edges, edgelist.Key{Time: e.Time, ID: e.Neighbor})
		}
	}
	return edges, nil
}

// readEdges returns the neighbors and times of the first limit edges that q selects.
func (jr *jobRunner) readEdges(key graph.ListKey, q edgelist.Query, limit int) (edges []edgelist.Key, err error) {
	l, err := jr.lists.open(key)
	if err != nil {
		return nil, err
	}
	it := l.w.Iter(q)
	for len(edges) < limit && it.Next() {
		edges = append(edges, edgelist.Key{Time: it.Edge().Time, ID: it.Edge().Neighbor})
	}
	return edges, l.wrap(it.Err())
}

// jobRequest returns the change that a job makes to an edge with the given time.
func jobRequest(mark *codec.Mark, edgeTime int64) codec.Record {
	switch {
	case mark.Clear.Since != 0:
		// The edge may get a time outside the period before the request arrives.
		return deleteRequest(codec.DeleteAtTime, edgeTime)
	case mark.Clearing():
		return deleteRequest(codec.DeleteUpToTime, mark.Clear.Until-1)
	case mark.State == graph.VertexDeleting:
		return deleteRequest(codec.DeleteAnyTime, mark.StartTime)
	case mark.State == graph.VertexHiding:
		return codec.Record{Kind: codec.RecRequestHide}
	}
	return codec.Record{Kind: codec.RecRequestShow}
}

func (jr *jobRunner) processEdge(l graph.ListKey, neighbor uint64, request codec.Record) error {
	jr.work.charge(1)
	def, _ := jr.meta.schema.EdgeTypeByID(l.Type)
	// For a symmetric edge type, the vertex with the smaller ID stores the authoritative copy of the edge.
	symmetricInverse := def.Symmetric && l.Dir == graph.Out && l.Vertex.ID >= neighbor
	if l.IsInverse() || symmetricInverse {
		return jr.edges.request(request, l, neighbor)
	}
	return jr.edges.changeOnBehalfOf(codec.HiddenBySource, &request, forwardEdge{def, l.Vertex.ID, neighbor})
}

// applyEnd ends a vertex's job if the work is complete. A delete job is complete only if the vertex
// has no edges left, and a hide job only if it has no visible ones.
func (jr *jobRunner) applyEnd(cmd codec.JobEnd) error {
	mark, ok := jr.marks.byVertex[cmd.Vertex]
	if !ok || mark.Job != cmd.Job || !mark.Running() || !mark.Scanned || !jr.streams.trimmedUpTo(mark.LastRequest) {
		return nil
	}
	if jr.meta.recoveries.NeedsRepair() || !jr.work.allows(0) {
		return nil // The leader repeats the command until the job has ended.
	}
	if mark.Clearing() {
		return jr.endClear(cmd.Vertex, mark)
	}

	for _, l := range mark.ListsToScan(jr.meta.schema, cmd.Vertex) {
		if mark.State != graph.VertexDeleting && l.Dir > graph.In {
			continue
		}
		jr.work.charge(seekWork)
		n, err := jr.lists.count(l)
		if err != nil {
			return jr.lists.tolerate(l, err)
		}
		if n > 0 {
			return nil
		}
	}

	finished := graph.FinishedJob{Vertex: cmd.Vertex, StartTime: mark.StartTime, Edges: mark.Done, Caller: mark.Caller}
	switch mark.State {
	case graph.VertexHiding:
		finished.Kind = graph.JobHideVertex
		mark.State = graph.VertexHidden
	case graph.VertexDeleting:
		removed, err := jr.counters.removeVertex(cmd.Vertex, maxStepRows)
		if err != nil {
			return err
		}
		if !removed {
			return nil
		}
		jr.logEnd(cmd.Vertex, mark)
		finished.Kind = graph.JobDeleteVertex
		mark = codec.Mark{}
	default:
		finished.Kind = graph.JobUnhideVertex
		mark = codec.Mark{}
	}

	jr.setAndLog(cmd.Vertex, mark)
	jr.log.reportFinished(finished, jr.meta.clock.Now)
	return nil
}

// restartScans makes all running jobs scan their lists again.
func (jr *jobRunner) restartScans() {
	for _, job := range jr.marks.shareJobs() {
		mark := job.Mark
		mark.Scanned = false
		mark.Cursor = codec.JobCursor{}
		jr.marks.set(job.Vertex, mark)
	}
}

// logEnd lets a repair repeat the deletions of a job that has ended, in case the shards of the forward edges lose them.
func (jr *jobRunner) logEnd(v graph.Vertex, mark codec.Mark) {
	jr.log.appendInternal(codec.Record{
		Kind:  codec.RecJobEnded,
		List:  graph.ListKey{Vertex: v},
		Key:   string(codec.MarkKey(nil, v)),
		Props: mark.Encode(),
	})
}

// endClear ends a clear job, unless edges that it covers have been added, hidden or unhidden behind its
// cursor. It then scans the lists again. Writes therefore need not check for a clear job.
func (jr *jobRunner) endClear(v graph.Vertex, mark codec.Mark) error {
	n, exact, err := jr.countEdges(v, &mark)
	if err != nil {
		return err
	}
	if !exact {
		return nil
	}

	if mark.Scanned = n == 0; mark.Scanned {
		jr.logEnd(v, mark)
		finished := graph.FinishedJob{
			Kind:      graph.JobClearEdges,
			Cleared:   mark.Clear,
			Vertex:    v,
			StartTime: mark.StartTime,
			Edges:     mark.Done,
			Caller:    mark.Caller,
		}
		jr.log.reportFinished(finished, jr.meta.clock.Now)
		mark.Clear = graph.Clear{}
		mark.Caller = "" // If the vertex is hidden, this caller must not appear to have hidden it.
	}

	jr.setAndLog(v, mark)
	return nil
}
