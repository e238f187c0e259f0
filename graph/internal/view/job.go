package view

import (
	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// NextJobStep returns the step that continues one of the view's jobs with at most limit edges. It fails if the job
// has reached an unreadable list of incoming edges.
func (v *View) NextJobStep(job *codec.RunningJob, limit int) (codec.JobStep, error) {
	limit = min(limit, codec.MaxStepEdges)
	step := codec.JobStep{Vertex: job.Vertex, Job: job.Job, From: job.Cursor, Edges: uint64(limit)}

	for _, l := range job.ListsToScan(v.Schema, job.Vertex) {
		if len(step.Incoming) == limit {
			break
		}
		if !l.IsInverse() || !job.Cursor.HasNotPassed(l) || !v.Totals.Has(l.Type, l.Dir) {
			continue
		}
		if err := v.addIncoming(&step, l, job.Query(l)); err != nil {
			return step, v.ListError(err, l)
		}
	}
	return step, v.Validate()
}

func (v *View) addIncoming(step *codec.JobStep, l graph.ListKey, q edgelist.Query) error {
	list, err := edgelist.Open(v.BackgroundPages(v.Snapshot, l))
	if err != nil {
		return err
	}

	it := list.Iter(q)
	for uint64(len(step.Incoming)) < step.Edges && it.Next() {
		e := it.Edge()
		edge := codec.JobEdge{Type: l.Type, Dir: l.Dir, Neighbor: e.Neighbor, Time: e.Time}
		step.Incoming = append(step.Incoming, edge)
	}
	return it.Err()
}
