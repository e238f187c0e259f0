package undo

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

const (
	// batchSize keeps a request well below gRPC's limit of 4 MiB.
	batchSize = 1000
	// roundSize is the number of edges that are written concurrently after one read of the history. Their changes
	// must leave room for those of users among the 32,768 records that unchanged_since can check.
	roundSize = 4 * batchSize

	conditionFailed = "CONDITION_FAILED"
)

// These are the keys of Summary.Skipped.
const (
	reasonExists    = "added again by a user or an earlier undo"
	reasonDeleted   = "added again, and then deleted or hidden"
	reasonNewer     = "superseded by a later write"
	reasonExpired   = "expired"
	reasonOtherJob  = "covered by another deletion or clear that has not been undone"
	reasonDropped   = "of a type that was dropped later"
	reasonLostID    = "of a vertex whose string ID is lost"
	reasonRecovered = "increased by an earlier undo"
	reasonPeriod    = "of a period that the metric no longer keeps"
)

// A pass goes through the lost data once, to write it or for a preview.
type pass struct {
	*Undo
	preview bool
	result  Summary

	bar         *cli.Progress
	done, total uint64 // edges; total is 0 if it is unknown
}

// A lostEdge is a version of an edge that the incident has deleted.
type lostEdge struct {
	key     edgeKey // in the live schema
	dropped edgeKey // in the schema before a drop
	version version
	named   *lianav1.Edge
	// time is the time that the edge is added with.
	time int64
}

// A lostValue is a value that the incident has removed from a counter, which is a total or a period.
type lostValue struct {
	counter   graph.CounterRef // in the live schema
	dropped   graph.Vertex     // in the schema before a drop
	lostAt    int64
	increment *lianav1.Increment
	// These are the periods of the metric before the incident, and now. Either may be nil.
	before, current *graph.Periods
}

// isKept reports whether the metric still has the counter of v.
func (v *lostValue) isKept() bool {
	if v.counter.Period == 0 {
		return true
	}
	return v.current.Continues(v.before) && v.current.IsReadable(v.counter.Period, time.Now().UnixMicro())
}

// newIncrement returns the increment that recovers a value that the named incident has removed. It changes only the
// period p, or only the total if p is 0.
func newIncrement(v *lianav1.Vertex, metric string, p graph.Period, value int64, incident string) *lianav1.Increment {
	ref := &lianav1.CounterRef{Vertex: v, Metric: metric}
	if p != 0 {
		ref.Period = new(p.Micros())
	}
	return &lianav1.Increment{Counter: ref, Delta: value, TotalOnly: p == 0, Receipt: receiptPrefix + incident}
}

func (p *pass) skip(reason, name string) {
	s := p.result.Skipped[reason]
	s.Count++
	if len(s.Examples) < p.opts.Examples {
		s.Examples = append(s.Examples, name)
	}
	p.result.Skipped[reason] = s
}

func (p *pass) reject(name, reason string) {
	p.result.Rejected++
	p.opts.Console.Logf("cannot write %s: %s", name, reason)
}

// recordIncident adds the incident to the ledger. It precedes the writes, so that of two concurrent undos that share
// an edge, at least one knows of the other.
func (p *pass) recordIncident(ctx context.Context) error {
	if p.preview {
		return nil
	}

	var names []string
	if p.incident.Kind == DroppedType {
		names = append(names, p.incident.dropName())
	}
	for _, j := range p.incident.selected {
		names = append(names, j.name)
	}
	names = slices.DeleteFunc(names, func(name string) bool { return p.history.jobs.ledger[name] != 0 })

	for batch := range slices.Chunk(names, batchSize) {
		if err := recordUndone(ctx, p.opts.Counters, batch); err != nil {
			return err
		}
	}
	return p.history.catchUp(ctx)
}

// recoverEdges adds the edges that the history allows. It decides again about each edge that has changed since the
// history was read.
func (p *pass) recoverEdges(ctx context.Context, edges []*lostEdge) error {
	const maxAttempts = 100
	p.done += uint64(len(edges))
	defer p.showProgress()

	for range maxAttempts {
		edges = slices.DeleteFunc(edges, func(e *lostEdge) bool { return !p.admit(e) })
		if p.preview || len(edges) == 0 {
			p.countAdded(edges)
			return ctx.Err()
		}

		added, outdated, err := p.write(ctx, edges)
		if err != nil {
			return err
		}
		if err := p.history.catchUp(ctx); err != nil {
			return err
		}

		p.countAdded(p.dropRaced(added))
		edges = outdated
	}
	return errors.New("the undo cannot keep up with the cluster's changes; repeat it when the load is lower")
}

func (p *pass) showProgress() { p.bar.Update(p.done, cli.Fraction(p.done, p.total)) }

// admit reports whether to add e, and sets its time. Otherwise it counts e as skipped or rejected.
func (p *pass) admit(e *lostEdge) bool {
	check := p.history.checkDeleted
	if p.incident.Kind == DroppedType {
		check = p.history.checkDropped
	}

	reason, covering := check(e)
	switch {
	case e.named.Src.Id == "" || e.named.Dst.Id == "":
		reason = reasonLostID
	case hasExpired(e.named.ExpireAt):
		reason = reasonExpired
	case p.history.anyInEffect(covering):
		reason = reasonOtherJob
	}
	if reason != "" {
		p.skip(reason, cli.FormatEdge(e.named))
		return false
	}

	e.time = e.named.Time
	def, declared := p.live.EdgeType(e.named.Type)
	if !declared { // This is the preview of a drop.
		return true
	}
	if i := def.IndexUnknownLabel(e.named.Labels, nil); i >= 0 { // A preview must report the edge too.
		p.reject(cli.FormatEdge(e.named), def.UnknownLabelError("labels", e.named.Labels[i]).Error())
		return false
	}

	if def.ConflictWindow > 0 {
		if p.incident.Kind == DeletedEdges {
			e.time = max(e.named.Time, p.incident.Until) + 1
		}
		for _, j := range covering {
			e.time = max(e.time, e.named.Time+1, min(j.end, p.history.log.time)+1, j.tombstoneTime()+1)
		}
		if e.time != e.named.Time {
			e.time = max(e.time, p.history.endOfClearedPeriods(e.key))
		}
	}
	return true
}

func (p *pass) countAdded(edges []*lostEdge) {
	for _, e := range edges {
		p.result.Edges++
		if e.time != e.named.Time {
			p.result.Retimed++
		}
		if e.version.hidden {
			p.result.Unhidden++
		}
		if p.incident.Kind == DroppedType {
			delete(p.history.edges, e.key) // Otherwise the history would grow with the edges of the type.
		}
	}
}

// dropRaced reports the added edges that a job missed because it ran between the decision and the write, and returns
// the others. The shard of an edge cannot check for that, because the job leaves no trace in it.
func (p *pass) dropRaced(added []*lostEdge) []*lostEdge {
	return slices.DeleteFunc(added, func(lost *lostEdge) bool {
		e := p.history.edges[lost.key]
		if e == nil || e.deleted != notDeleted || e.time != lost.time {
			return false
		}

		for _, j := range p.history.jobsOf(lost.key) {
			if !j.isRunning() && j.covers(&lost.version) && !p.history.jobs.isUndone(j) {
				e := lost.named
				p.reportRace(cli.FormatEdge(e),
					"liana edge delete", cli.ShellVertex(e.Src), e.Type, cli.ShellVertex(e.Dst))
				return true
			}
		}
		return false
	})
}

// reportRace advises a command, whose words are already quoted.
func (p *pass) reportRace(name string, command ...string) {
	p.result.Raced++
	p.opts.Console.Logf("%s was recovered just after another deletion or clear; remove it with `%s`",
		name, strings.Join(command, " "))
}

// write adds the edges, except for those whose history is outdated. It counts the edges that it does not return.
func (p *pass) write(ctx context.Context, edges []*lostEdge) (added, outdated []*lostEdge, err error) {
	batches := slices.Collect(slices.Chunk(edges, batchSize))
	responses := make([]*lianav1.MutateEdgesResponse, len(batches))
	token := p.history.log.token()

	var calls errgroup.Group
	for i, batch := range batches {
		calls.Go(func() (err error) {
			responses[i], err = p.opts.Graph.MutateEdges(ctx, addRequest(batch, token))
			return err
		})
	}
	if err := calls.Wait(); err != nil {
		return nil, nil, err
	}

	for i, resp := range responses {
		batch := batches[i]
		for _, failure := range resp.Errors {
			switch {
			case failure.Reason == conditionFailed:
				outdated = append(outdated, batch[failure.Index])
			case failure.Reason == "VERTEX_HIDDEN":
				p.reject(cli.FormatEdge(batch[failure.Index].named),
					"one of its vertices is hidden; to recover the edge, unhide that vertex and repeat the command")
			case resp.Outcomes[failure.Index] != lianav1.Outcome_INVERSE_PENDING:
				p.reject(cli.FormatEdge(batch[failure.Index].named), failure.Message)
			}
		}

		for j, outcome := range resp.Outcomes {
			switch outcome {
			case lianav1.Outcome_CHANGED, lianav1.Outcome_INVERSE_PENDING:
				added = append(added, batch[j])
			case lianav1.Outcome_UNCHANGED:
				p.skip(reasonNewer, cli.FormatEdge(batch[j].named))
			}
		}
	}
	return added, outdated, nil
}

func addRequest(edges []*lostEdge, unchangedSince string) *lianav1.MutateEdgesRequest {
	req := &lianav1.MutateEdgesRequest{
		Allow1970:      true,
		AllowOld:       true,
		UnchangedSince: unchangedSince,
		Cause:          lianav1.Cause_UNDO,
	}
	for _, lost := range edges {
		e := lost.named
		req.Mutations = append(req.Mutations, &lianav1.Mutation{
			Op:         lianav1.MutationOp_ADD,
			Type:       e.Type,
			SrcType:    e.Src.Type,
			SrcId:      e.Src.Id,
			DstType:    e.Dst.Type,
			DstId:      e.Dst.Id,
			Time:       lost.time,
			Properties: e.Properties,
			Labels:     e.Labels,
			ExpireAt:   e.ExpireAt,
		})
	}
	return req
}

// recoverCounters adds the lost values to the live ones, so that later increments remain.
func (p *pass) recoverCounters(ctx context.Context, values []*lostValue) error {
	values = slices.DeleteFunc(values, func(v *lostValue) bool { return !p.admitValue(v) })
	if p.preview || len(values) == 0 {
		p.result.Counters += uint64(len(values))
		return ctx.Err()
	}

	req := &lianav1.BatchIncrByRequest{Cause: lianav1.Cause_UNDO}
	for _, v := range values {
		req.Increments = append(req.Increments, v.increment)
	}
	resp, err := p.opts.Counters.BatchIncrBy(ctx, req)
	if err != nil {
		return err
	}
	if err := p.history.catchUp(ctx); err != nil {
		return err
	}

	for i, result := range resp.Results {
		name := cli.FormatCounter(values[i].increment.Counter)
		switch failure := resp.ErrorAt(i); {
		case failure.GetReason() == conditionFailed: // The counter has the receipt.
			p.skip(reasonRecovered, name)
		case failure != nil:
			p.reject(name, failure.Message)
		case !result.Changed:
			p.reject(name, "the sum would be outside the metric's min and max in the schema")
		case p.history.outlivedDeletion(values[i]):
			metric := values[i].increment.Counter
			p.reportRace(cli.FormatVertex(metric.Vertex)+" "+metric.Metric,
				"liana counter delete", cli.ShellVertex(metric.Vertex), metric.Metric)
		default:
			p.result.Counters++
		}
	}
	return nil
}

// admitValue reports whether to add v. Otherwise it counts v as skipped.
func (p *pass) admitValue(v *lostValue) bool {
	h := p.history
	inc := v.increment

	var reason string
	switch {
	case inc.Counter.Vertex.Id == "":
		reason = reasonLostID
	case !v.isKept():
		reason = reasonPeriod
	case h.receipts[receiptKey{v.counter, inc.Receipt}] != 0:
		reason = reasonRecovered
	case h.anyInEffect(h.deletionsSince(v.counter.Vertex, v.lostAt)),
		h.anyInEffect(h.deletionsSince(v.dropped, v.lostAt)):
		reason = reasonOtherJob
	default:
		return true
	}

	p.skip(reason, cli.FormatCounter(inc.Counter))
	return false
}

// outlivedDeletion reports whether a deletion ended between the decision to add v and the write.
func (h *history) outlivedDeletion(v *lostValue) bool {
	written := h.receipts[receiptKey{v.counter, v.increment.Receipt}]
	return slices.ContainsFunc(h.deletionsSince(v.counter.Vertex, v.lostAt), func(j *job) bool {
		return !j.isRunning() && j.endPosition < written && !h.jobs.isUndone(j)
	})
}
