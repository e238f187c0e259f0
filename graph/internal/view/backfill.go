package view

import (
	"slices"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
)

// NextBackfill plans the next step of computing a newly defined counter from existing edges. It
// returns false if no work remains. A step scans at most maxScanned vertices, and stops early once
// maxSums of them contribute to the counter.
func (v *View) NextBackfill(maxSums, maxScanned int) (s codec.BackfillStep, ok bool, err error) {
	if len(v.Backfills) == 0 || v.Descriptor == nil {
		return s, false, nil
	}

	f := v.Backfills[0]
	s = codec.BackfillStep{DerivedName: f.DerivedName, From: f.UpTo, To: codec.AfterSlot(v.Descriptor.Last)}
	def, known := v.Schema.EdgeTypeByID(codec.FindDerivedCounter(v.Schema, f.DerivedName).Over)
	if !known {
		return s, false, nil
	}

	from := f.UpTo.ClampTo(v.Descriptor)
	it, err := v.Snapshot.NewIter(kv.Span{Lower: from[:], Upper: codec.UpperBound(s.To)})
	if err != nil {
		return s, false, err
	}
	defer it.Close()

	w := codec.VertexScanner{Iter: it, Type: def}
	sums := 0
	scanned := 0
	for ok := w.SeekAfter(from); ok; ok = w.Next() {
		if w.HasInEdges {
			sums++
		}
		scanned++
		if sums == maxSums || scanned == maxScanned {
			s.To = codec.PrefixOf(w.Vertex)
			break
		}
	}

	return s, true, it.Error()
}

// BackfillProgress returns the progress of each new counter that is still being computed from
// existing edges.
func (v *View) BackfillProgress() []graph.Backfill {
	if v.Descriptor == nil {
		return nil
	}

	var out []graph.Backfill
	for _, f := range v.Backfills {
		done := max(0, float64(f.UpTo.Slot())-float64(v.Descriptor.First))
		b := graph.Backfill{
			Vertex: f.Vertex,
			Metric: f.Metric,
			Done:   done / (float64(v.Descriptor.Last-v.Descriptor.First) + 1),
		}

		// A metric is backfilled separately for each destination vertex type. Report the progress of
		// the slowest.
		if n := len(out) - 1; n >= 0 && out[n].Vertex == b.Vertex && out[n].Metric == b.Metric {
			out[n].Done = min(out[n].Done, b.Done)
		} else {
			out = append(out, b)
		}
	}

	// The last amounts of a backfill may still wait in fan-outs.
	for _, f := range v.FanOuts {
		name := f.Key.Counter
		isListed := func(b graph.Backfill) bool { return b.Vertex == name.Vertex && b.Metric == name.Metric }
		isIdle := f.IsWaiting() && f.Collected().IsZero()
		if !isIdle && v.Schema.IsIncomplete(name.Vertex, name.Metric) && !slices.ContainsFunc(out, isListed) {
			slots := float64(v.Descriptor.Last-v.Descriptor.First) + 1
			out = append(out, graph.Backfill{Vertex: name.Vertex, Metric: name.Metric, Done: 1 - 1/slots})
		}
	}

	return out
}
