package api

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// These limit the periods that one request reads.
const (
	maxFeedPeriods = 1_000_000
	// maxGetPeriods allows all periods of all metrics of a vertex, and keeps their series below gRPC's limit of 4 MiB.
	maxGetPeriods = 200_000
)

// periodsLookup returns a lookup of a window of the metric def, which belongs to v. kind is LookupPeriods or
// LookupSeries. It also returns the range that the result covers.
func (b *lookupBatch) periodsLookup(
	kind graph.LookupKind, v graph.Vertex, def *graph.MetricDef, window *pb.Window,
) (q graph.Lookup, covered *pb.PeriodRange, err error) {
	w, err := decodeWindow(window)
	if err != nil {
		return q, nil, err
	}

	// All windows of a request use one time, so that they agree on the current period.
	if b.now == 0 {
		b.now = b.owner.now().UnixMicro()
	}

	q = graph.Lookup{Kind: kind, List: graph.ListKey{Vertex: v}, Metric: def.ID}
	if q.Periods, err = def.ResolveWindow(w, b.now); err != nil {
		return q, nil, err
	}

	return q, &pb.PeriodRange{
		Since: q.Periods.Since.Micros(),
		Until: q.Periods.Until.Micros(),
		Step:  def.Periods.Step.Microseconds(),
	}, nil
}

// estimatePeriods returns about how many periods r has. Those of a time zone can be a little longer or shorter than the
// step.
func estimatePeriods(r *pb.PeriodRange) int { return int((r.Until - r.Since + r.Step/2) / r.Step) }

// checkPeriodReads limits the periods that a request reads. field is the list in the request that makes it large.
func checkPeriodReads(field string, periods, limit int) error {
	if periods <= limit {
		return nil
	}
	return graph.Invalidf(field, fmt.Sprintf("at most %d periods in total", limit),
		"the request reads at least %d periods; split it, or shorten its windows", periods)
}

// addMetricWindows adds the lookups of the field metric_windows, and sets p.ranges.
func (p *feedPage) addMetricWindows(windows []*pb.MetricWindow) error {
	periods := 0
	for i, w := range windows {
		r, err := p.addMetricWindow(i, w)
		if err != nil {
			return graph.PrefixField(elementPath("metric_windows", i), err)
		}
		p.ranges = append(p.ranges, r)

		periods += estimatePeriods(r) * len(p.vertices)
		if err := checkPeriodReads("metric_windows", periods, maxFeedPeriods); err != nil {
			return err
		}
	}
	return nil
}

// addMetricWindow adds a column for each requested vertex type that has the metric. If none has it, any other type
// provides the range.
func (p *feedPage) addMetricWindow(column int, w *pb.MetricWindow) (covered *pb.PeriodRange, _ error) {
	refs := p.sc.metricsNamed(w.GetMetric())
	if len(refs) == 0 {
		return nil, unknownNameError("metric", w.GetMetric(), "metric", p.sc.allMetricNames())
	}

	isAbsent := func(c graph.CounterRef) bool { return !slices.Contains(p.types, c.Vertex.Type) }
	if requested := slices.DeleteFunc(slices.Clone(refs), isAbsent); len(requested) > 0 {
		refs = requested
	} else {
		hasPeriods := func(c graph.CounterRef) bool { return p.sc.PeriodsOf(c.Vertex.Type, c.Metric) != nil }
		refs = refs[max(slices.IndexFunc(refs, hasPeriods), 0):][:1]
	}

	for _, ref := range refs {
		def, _ := p.sc.MetricByID(ref.Vertex.Type, ref.Metric)
		q, r, err := p.batch.periodsLookup(graph.LookupPeriods, ref.Vertex, def, w.GetWindow())
		if err != nil {
			return nil, err
		}
		if covered != nil && !proto.Equal(r, covered) {
			return nil, graph.Invalidf("metric", "vertex types whose periods agree",
				"the window of %q covers another range for each vertex type; read the types separately", def.Name)
		}

		covered = r
		if group := slices.Index(p.types, ref.Vertex.Type); group >= 0 {
			target := feedTarget{kind: q.Kind, group: group, column: p.shape.Counts + p.shape.Metrics + column}
			p.addStep(&feedStep{feedTarget: target, lookup: q}, 0)
		}
	}
	return covered, nil
}
