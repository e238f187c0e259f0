package undo

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/archive"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// batchSize keeps a request well below gRPC's limit of 4 MiB.
const batchSize = 1000

// These are the keys of Summary.Skipped.
const (
	reasonExists    = "added again by a user or an earlier undo"
	reasonDeleted   = "added again, and then deleted or hidden"
	reasonNewer     = "superseded by a later write"
	reasonExpired   = "expired"
	reasonOtherJob  = "covered by another deletion or clear (see --ignore-other-jobs)"
	reasonDropped   = "of a type that was dropped later"
	reasonLostID    = "of a vertex whose string ID is lost"
	reasonRecovered = "increased by an earlier undo"
)

// A pass goes through the lost data once, to write it or for a preview.
type pass struct {
	*Undo
	preview bool
	result  Summary
	seen    map[string]bool // the edges of the history that the pass has handled
	batch   []*lianav1.Edge
	bar     *cli.Progress
}

func formatEdge(e *lianav1.Edge) string {
	return cli.FormatVertex(e.GetSrc()) + " " + cli.Escape(e.GetType()) + " " + cli.FormatVertex(e.GetDst())
}

func (p *pass) skip(reason, name string) {
	s := p.result.Skipped[reason]
	s.Count++
	if len(s.Examples) < p.Examples {
		s.Examples = append(s.Examples, name)
	}
	p.result.Skipped[reason] = s
}

func (p *pass) reject(name, reason string) {
	p.result.Rejected++
	p.Console.Logf("cannot write %s: %s", name, reason)
}

func (p *pass) recoverEdges(ctx context.Context) error {
	if err := p.history.catchUp(ctx); err != nil {
		return err
	}

	err := p.edges(ctx, func(stored archive.Edge) error {
		e, err := p.edge(stored)
		if err != nil {
			return err
		}

		_, declared := p.live.EdgeTypeByID(stored.Type.ID)
		switch {
		case !declared && p.mistake.Kind != DroppedType:
			p.skip(reasonDropped, formatEdge(e))
		case e.Src.Id == "" || e.Dst.Id == "":
			p.skip(reasonLostID, formatEdge(e))
		case p.mistake.deletedSilently(stored) || p.history.edges[p.history.edgeKey(e)].hit:
			return p.add(ctx, e, stored.Hidden)
		}
		return ctx.Err()
	})
	if err != nil {
		return err
	}

	for _, key := range slices.Collect(maps.Keys(p.history.edges)) {
		if past := p.history.edges[key]; past.hit && past.version != nil && !p.seen[key] {
			if err := p.add(ctx, past.version, false); err != nil {
				return err
			}
		}
	}
	return p.flush(ctx)
}

// add appends the version of e that the mistake deleted to the batch, unless the edge must stay as it is.
func (p *pass) add(ctx context.Context, e *lianav1.Edge, hidden bool) error {
	key := p.history.edgeKey(e)
	past, changed := p.history.edges[key]
	if past.hit {
		p.seen[key] = true
	}

	e = cmp.Or(past.version, e)
	if reason := p.reasonToSkip(e, past, changed); reason != "" {
		p.skip(reason, formatEdge(e))
		return nil
	}

	if def, ok := p.live.EdgeType(e.Type); ok {
		if i := def.IndexUnknownLabel(e.Labels, nil); i >= 0 { // The server would reject the whole batch.
			p.reject(formatEdge(e), def.UnknownLabelError("labels", e.Labels[i]).Error())
			return nil
		}
		if def.ConflictWindow > 0 && p.mistake.Kind != DroppedType {
			e = proto.CloneOf(e)
			e.Time = max(e.Time, p.mistake.End) + 1
			p.result.Retimed++
		}
	}
	if hidden {
		p.result.Unhidden++
	}

	p.batch = append(p.batch, e)
	if len(p.batch) < batchSize {
		return nil
	}
	return p.flush(ctx)
}

func (p *pass) reasonToSkip(e *lianav1.Edge, past edgeHistory, changed bool) string {
	switch {
	case e.ExpireAt != 0 && e.ExpireAt <= time.Now().UnixMicro():
		return reasonExpired
	case past.deletedByUser:
		return reasonDeleted
	case changed && !past.lost:
		return reasonExists
	case p.otherJobCovers(e, e.Src, graph.Out) || p.otherJobCovers(e, e.Dst, graph.In):
		return reasonOtherJob
	}
	return ""
}

// otherJobCovers reports whether a job of v has deleted e, or would have without the mistake. dir is the
// direction of e as seen from v.
func (p *pass) otherJobCovers(e *lianav1.Edge, v *lianav1.Vertex, dir graph.Direction) bool {
	return slices.ContainsFunc(p.otherJobs[cli.FormatVertex(v)], func(j job) bool {
		if !j.Job.Clearing {
			return j.end >= p.mistake.Start || e.Time <= j.end
		}
		def, ok := p.live.EdgeTypeByID(j.Clear.Type)
		if !ok || def.Name != e.Type || e.Time >= j.Clear.Before {
			return false
		}
		return def.Symmetric || j.Clear.Dir == dir
	})
}

// flush writes the batch. It decides again about each edge that has changed since the history was read.
func (p *pass) flush(ctx context.Context) error {
	const maxAttempts = 100
	batch := p.batch
	p.batch = nil
	p.bar.Update(p.result.Edges, -1)

	if p.preview {
		p.result.Edges += uint64(len(batch))
		return ctx.Err()
	}

	for attempt := 0; len(batch) > 0; attempt++ {
		if attempt == maxAttempts {
			return errors.New("the undo cannot keep up with the cluster's changes; repeat it when the load is lower")
		}

		added, outdated, err := p.write(ctx, batch)
		if err != nil {
			return err
		}
		p.result.Edges += uint64(len(added))

		if err := p.history.catchUp(ctx); err != nil {
			return err
		}
		for _, e := range added {
			// Otherwise the history of a dropped type would grow with its edges.
			delete(p.history.edges, p.history.edgeKey(e))
		}

		batch = nil
		for _, e := range outdated {
			past, changed := p.history.edges[p.history.edgeKey(e)]
			if reason := p.reasonToSkip(e, past, changed); reason != "" {
				p.skip(reason, formatEdge(e))
			} else {
				batch = append(batch, e)
			}
		}
	}
	return nil
}

// write adds the edges, except for those whose history is outdated. It counts the edges that it does not return.
func (p *pass) write(ctx context.Context, edges []*lianav1.Edge) (added, outdated []*lianav1.Edge, err error) {
	request := &lianav1.MutateEdgesRequest{
		Allow1970:      true,
		AllowOld:       true,
		UnchangedSince: p.history.watch.GetResumeToken(),
	}
	for _, e := range edges {
		request.Mutations = append(request.Mutations, &lianav1.Mutation{
			Op:         lianav1.MutationOp_ADD,
			Type:       e.Type,
			SrcType:    e.Src.GetType(),
			SrcId:      e.Src.GetId(),
			DstType:    e.Dst.GetType(),
			DstId:      e.Dst.GetId(),
			Time:       e.Time,
			Properties: e.Properties,
			Labels:     e.Labels,
			ExpireAt:   e.ExpireAt,
		})
	}

	resp, err := p.Graph.MutateEdges(ctx, request)
	for _, failure := range resp.GetErrors() {
		switch {
		case failure.Reason == "CONDITION_FAILED":
			outdated = append(outdated, edges[failure.Index])
		case resp.Outcomes[failure.Index] != lianav1.Outcome_INVERSE_PENDING:
			p.reject(formatEdge(edges[failure.Index]), failure.Message)
		}
	}

	for i, outcome := range resp.GetOutcomes() {
		switch outcome {
		case lianav1.Outcome_CHANGED, lianav1.Outcome_INVERSE_PENDING:
			added = append(added, edges[i])
		case lianav1.Outcome_UNCHANGED:
			p.skip(reasonNewer, formatEdge(edges[i]))
		}
	}
	return added, outdated, err
}

// recoverCounters adds the lost values to the live ones, so that later increments remain.
func (p *pass) recoverCounters(ctx context.Context) error {
	deletesVertex := func(j job) bool { return !j.Job.Clearing }
	var batch []*lianav1.Increment
	err := p.counters(ctx, func(inc *lianav1.Increment) error {
		switch v := inc.Counter.Vertex; {
		case v.Id == "":
			p.skip(reasonLostID, cli.FormatCounter(inc.Counter))
		case slices.ContainsFunc(p.otherJobs[cli.FormatVertex(v)], deletesVertex):
			p.skip(reasonOtherJob, cli.FormatCounter(inc.Counter))
		default:
			batch = append(batch, inc)
		}

		if len(batch) < batchSize {
			return nil
		}
		err := p.increment(ctx, batch)
		batch = nil
		return err
	})
	if err != nil {
		return err
	}
	return p.increment(ctx, batch)
}

func (p *pass) increment(ctx context.Context, batch []*lianav1.Increment) error {
	if p.preview || len(batch) == 0 {
		p.result.Counters += uint64(len(batch))
		return nil
	}

	resp, err := p.Counters.IncrByBatch(ctx, &lianav1.IncrByBatchRequest{Increments: batch})
	for i, result := range resp.GetResults() {
		name := cli.FormatCounter(batch[i].Counter)
		switch {
		case result.ErrorReason == "CONDITION_FAILED": // The counter has the receipt.
			p.skip(reasonRecovered, name)
		case result.ErrorReason != "":
			p.reject(name, result.ErrorMessage)
		case !result.Changed:
			p.reject(name, "the sum would be outside the metric's min and max in the schema")
		default:
			p.result.Counters++
		}
	}
	return err
}
