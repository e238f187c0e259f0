package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// The model stores no periods. It remembers each increment with its time, and adds up those that are in the range of a
// response. A response can include only periods that are kept, so the model never has to forget an increment.

const (
	// modelKeep is so short that the periods of some results of drawTime have expired.
	modelKeep = 24 * time.Hour
	// keepMargin is how much longer than modelKeep a period may be readable.
	keepMargin = 5 * time.Minute
)

// timeSpan holds the earliest and the latest value that a time may have, in Unix microseconds.
type timeSpan struct{ earliest, latest int64 }

// clusterTimeSince returns what the cluster's clock may have shown between start and now.
func clusterTimeSince(start time.Time) timeSpan {
	return timeSpan{start.Add(-clockTolerance()).UnixMicro(), time.Now().Add(clockTolerance()).UnixMicro()}
}

func (s timeSpan) minus(d time.Duration) timeSpan {
	return timeSpan{s.earliest - d.Microseconds(), s.latest - d.Microseconds()}
}

func (s timeSpan) atMost(t int64) timeSpan { return timeSpan{min(s.earliest, t), min(s.latest, t)} }

// incrementLog is an immutable list of the increments of a metric, newest first. The empty list is nil.
type incrementLog struct {
	delta    int64
	at       timeSpan
	previous *incrementLog
}

func (l *incrementLog) with(delta int64, at timeSpan) *incrementLog {
	return &incrementLog{delta, at, l}
}

func (l *incrementLog) withAll(other *incrementLog) *incrementLog {
	for ; other != nil; other = other.previous {
		l = l.with(other.delta, other.at)
	}
	return l
}

// sum returns the possible sums of the increments from since to just before until.
func (l *incrementLog) sum(since, until int64) (b countBounds) {
	for ; l != nil; l = l.previous {
		switch {
		case since <= l.at.earliest && l.at.latest < until:
			b.least += l.delta
			b.most += l.delta
		case since <= l.at.latest && l.at.earliest < until:
			b.least += min(l.delta, 0)
			b.most += max(l.delta, 0)
		}
	}
	return b
}

func (l *incrementLog) checkSum(got, since, until int64) error {
	if want := l.sum(since, until); got < want.least || got > want.most {
		return fmt.Errorf("from %v to %v: got %d, want %d to %d",
			time.UnixMicro(since).UTC(), time.UnixMicro(until).UTC(), got, want.least, want.most)
	}
	return nil
}

// checkCounter checks the sum of a window, and each period if the counter has them.
func (l *incrementLog) checkCounter(c modelCalendar, got *pb.Counter) error {
	r := got.GetRange()
	err := l.checkSum(got.GetValue(), r.GetSince(), r.GetUntil())
	start := r.GetSince()
	for _, value := range got.GetPeriods() {
		err = errors.Join(err, l.checkSum(value, start, c.endOf(start)))
		start = c.endOf(start)
	}
	return err
}

// checkAnyLog returns an error unless check accepts one of the logs, of which the first is the newest.
func checkAnyLog(n counterName, logs []*incrementLog, check func(*incrementLog) error) error {
	if slices.ContainsFunc(logs, func(l *incrementLog) bool { return check(l) == nil }) {
		return nil
	}
	return fmt.Errorf("the periods of %v match none of %d states; in the newest: %w", n, len(logs), check(logs[0]))
}

func (s modelSchema) hasPeriods(n counterName) bool {
	return slices.ContainsFunc(s.metrics(), func(m modelMetric) bool {
		return m.periods && m.vertex == n.vertex.kind && m.name == n.metric
	})
}

// withIncrement adds an increment to the log of v if n has periods. The increment was applied at the time applied.
func (m *systemModel) withIncrement(n counterName, v counterValue, in *pb.Increment, applied timeSpan) counterValue {
	if m.schema.hasPeriods(n) {
		v.increments = v.increments.with(in.GetDelta(), applied.atMost(cmp.Or(in.GetTime(), math.MaxInt64)))
	}
	return v
}

// incrementLogs returns the logs that a read of a plain metric may see, newest first.
func (v modelView) incrementLogs(n counterName) (logs []*incrementLog) {
	for _, value := range v.counterStates(n) {
		logs = append(logs, value.increments)
	}
	return logs
}

// allIncrementLogs returns the logs that the metrics with periods converge to. That of a derived metric has an
// increment for each edge that it counts, or those of the metrics that it sums.
func (m *systemModel) allIncrementLogs() map[counterName]*incrementLog {
	logs := map[counterName]*incrementLog{}
	for _, n := range m.countersWithPeriods() {
		logs[n] = m.counters[n].latest().increments
	}

	for _, metric := range m.schema.metrics() {
		if !metric.periods || metric.sum == "" {
			continue
		}

		for owner, items := range m.summedItems(metric) {
			var log *incrementLog
			for _, item := range items {
				log = m.appendAmounts(log, metric, item)
			}
			logs[counterName{vertex: owner, metric: metric.name}] = log
		}
	}
	return logs
}

// appendAmounts returns log with what an item adds to a derived metric.
func (m *systemModel) appendAmounts(log *incrementLog, metric modelMetric, item vertexName) *incrementLog {
	if metric.sumsMetric {
		return log.withAll(m.counters[counterName{vertex: item, metric: metric.sum}].latest().increments)
	}

	counted, _ := modelList{kind: m.schema.edgeType(metric.sum), in: true}.at(item)
	for _, peer := range m.converged().peers(counted, nil).must {
		edge := m.visible[counted.edge(peer)].latest()
		log = log.with(metric.weights.of(edge.labels), timeSpan{edge.time, edge.time})
	}
	return log
}

// countersWithPeriods returns the writable counters that have periods.
func (m *systemModel) countersWithPeriods() []counterName {
	return slices.DeleteFunc(m.writableCounters(), func(n counterName) bool { return !m.schema.hasPeriods(n) })
}

// drawIncrementTime returns 0, a time at either end of a period, a time that may have expired, or one in the future.
func (c *systemClient) drawIncrementTime(n counterName) int64 {
	if !c.model.schema.hasPeriods(n) {
		return 0
	}

	boundary := c.model.schema.calendar.startOf(c.drawRecentTime())
	times := []int64{0, 0, 0, boundary, boundary - 1, c.drawTime()}
	if c.model.deleted[n.vertex] { // The model cannot tell whether a time during the run precedes the deletion.
		times = slices.DeleteFunc(times, func(t int64) bool { return t != 0 && !c.s.isBeforeStart(t) })
	}
	if simulation != nil { // A real clock may be too far behind to accept it.
		times = append(times, time.Now().Add(4*time.Minute).UnixMicro())
	}
	return drawFrom(c.rng, times...)
}

// isBeforeStart reports whether t precedes the run on every clock.
func (s *systemRun) isBeforeStart(t int64) bool { return t < clusterTimeSince(s.started).earliest }

// precedesDeletion reports whether an increment with a result of drawIncrementTime is older than a deletion of its
// vertex.
func (c *systemClient) precedesDeletion(n counterName, in *pb.Increment) bool {
	return c.model.deleted[n.vertex] && in.Time != 0 && c.s.isBeforeStart(in.Time)
}

// drawRecentTime returns a time of the last day that is in the past for every clock.
func (c *systemClient) drawRecentTime() int64 {
	age := clockTolerance() + time.Duration(c.rng.Int63n(int64(drawFrom(c.rng, time.Hour, modelKeep))))
	return time.Now().Add(-age).UnixMicro()
}

// drawPeriodWindow returns a window that is not empty, or one without bounds.
func (c *systemClient) drawPeriodWindow() *pb.Window {
	since := drawFrom(c.rng, c.drawRecentTime(), c.drawTime())
	calendar := c.model.schema.calendar
	first, until := calendar.startOf(since), calendar.endOf(since+c.rng.Int63n(modelKeep.Microseconds()))
	return drawFrom(c.rng, &pb.Window{}, &pb.Window{Since: &since}, &pb.Window{Since: &first},
		&pb.Window{Since: &first, Until: &until}, &pb.Window{Since: &since, Until: &until})
}

func (c *systemClient) incrementPeriods() error {
	names := shuffledCopy(c.rng, c.model.countersWithPeriods())[:drawFrom(c.rng, 1, 4)]
	return c.incrementCounters(slices.DeleteFunc(names, func(n counterName) bool { return !c.mayWriteCounter(n) }))
}

// incrementDeletedVertex increments a metric with periods after a deletion of its vertex. Random deletions rarely
// reach the few vertices that have counters. It always uses the same one, so that the others still accept old times.
func (c *systemClient) incrementDeletedVertex() error {
	n := c.model.countersWithPeriods()[0]
	if !c.model.deleted[n.vertex] && c.mayChangeVertex(n.vertex) {
		if err := c.runVertexJob(vertexDelete, n.vertex); err != nil {
			return err
		}
	}

	if !c.mayWriteCounter(n) {
		return nil
	}
	return c.incrementCounters([]counterName{n})
}

// changeSummedEdge changes an author or a like of a vertex that has counters. Random edges rarely reach those.
func (c *systemClient) changeSummedEdge() error {
	return c.changeSummedEdgeOf(drawFrom(c.rng, c.model.countersWithPeriods()...).vertex)
}

func (c *systemClient) changeSummedEdgeOf(item vertexName) error {
	kinds := slices.DeleteFunc(c.model.schema.edgeTypes(), func(t modelEdgeType) bool {
		return t.to != item.kind || !slices.Contains([]string{"published", "like"}, t.name)
	})
	e := drawFrom(c.rng, kinds...).edge(c.drawID("user"), item.id)
	if !c.mayWrite(e) || c.model.isHidden(e) {
		return nil
	}

	m := c.drawMutationOf(e, pb.MutationOp_UPSERT, pb.MutationOp_UPSERT, pb.MutationOp_DELETE)
	return c.writeEdges(c.drawWrite([]edgeMutation{m}), c.sendSingle)
}

// readWindow is like read for a call with a window, which the server may refuse if it starts too early or
// inside a period.
func (c *systemClient) readWindow(
	what any, w *pb.Window, do func(context.Context, *daemon, modelView) error,
) error {
	return c.read([]any{what, w}, func(ctx context.Context, d *daemon, v modelView) error {
		start := time.Now()
		err := do(ctx, d, v)
		if v.schema.calendar.mayRefuse(err, w, clusterTimeSince(start)) {
			c.s.count("refused window")
			return nil
		}
		return err
	})
}

// drawRecentPeriods returns a random counter with periods, preferring those that the session wrote.
func (c *systemClient) drawRecentPeriods() counterName {
	names := shuffledCopy(c.rng, c.model.countersWithPeriods())
	return names[max(0, slices.IndexFunc(names, func(n counterName) bool { return c.covered[n] }))]
}

func (c *systemClient) getPeriods() error {
	n, w := c.drawRecentPeriods(), c.drawPeriodWindow()
	req := &pb.GetCounterRequest{
		Counter:  &pb.CounterRef{Vertex: n.vertex.ref()},
		Metrics:  []string{n.metric},
		Window:   w,
		ByPeriod: w.Since == nil || c.rng.Intn(2) == 0, // A URL cannot express a window without bounds.
	}
	return c.readWindow(n, w, func(ctx context.Context, d *daemon, v modelView) error {
		req.Consistency = v.consistency
		got, err := v.schema.calendar.readPeriods(ctx, d, req)
		if err != nil {
			return err
		}
		return checkAnyLog(n, v.incrementLogs(n), func(l *incrementLog) error {
			return l.checkCounter(v.schema.calendar, got[0])
		})
	})
}

// readPeriods returns one counter for each metric of req. It checks their ranges, but not their values.
func (c modelCalendar) readPeriods(ctx context.Context, d *daemon, req *pb.GetCounterRequest) ([]*pb.Counter, error) {
	start := time.Now()
	resp, err := d.counters.Get(ctx, req)
	if err != nil {
		return nil, err
	}

	err = checkOneOf("number of counters", len(resp.Counters), len(req.Metrics))
	for _, got := range resp.Counters {
		var periods int64
		for t := got.Range.GetSince(); req.ByPeriod && t < got.Range.GetUntil(); t = c.endOf(t) {
			periods++
		}
		err = errors.Join(err, c.checkRange(got.Range, req.Window, clusterTimeSince(start)),
			checkOneOf("number of periods", int64(len(got.Periods)), periods))
	}
	return resp.Counters, err
}

// getMetricWindows reads a feed page with a window. It includes vertices whose type lacks the metric.
func (c *systemClient) getMetricWindows() error {
	n, w := c.drawRecentPeriods(), c.drawPeriodWindow()
	vertices := append(shuffledCopy(c.rng, c.model.vertices("user", "note", "post"))[:c.rng.Intn(20)], n.vertex)
	req := &pb.GetVerticesRequest{MetricWindows: []*pb.MetricWindow{{Metric: n.metric, Window: w}}}
	for _, vertex := range vertices {
		req.Vertices = req.Vertices.Append(vertex.ref())
	}

	return c.readWindow(req, w, func(ctx context.Context, d *daemon, v modelView) error {
		req.Consistency = v.consistency
		start := time.Now()
		resp, err := d.graph.GetVertices(ctx, req)
		if err != nil {
			return err
		}

		column := resp.MetricWindows[0]
		err = v.schema.calendar.checkRange(column.Range, w, clusterTimeSince(start))
		for i := 0; i < len(vertices) && err == nil; i++ {
			name := counterName{vertex: vertices[i], metric: n.metric}
			err = checkAnyLog(name, v.incrementLogs(name), func(l *incrementLog) error {
				return l.checkSum(column.Values[i], column.Range.Since, column.Range.Until)
			})
		}
		return err
	})
}

// periodChecks returns checks that together compare every period of every metric with the converged model.
func (m *systemModel) periodChecks() []nodeCall {
	return m.schema.calendar.checksOf(m.allIncrementLogs())
}

// checksOf returns one check for each vertex, which compares the periods of its metrics with their logs.
func (c modelCalendar) checksOf(logs map[counterName]*incrementLog) (checks []nodeCall) {
	metrics := map[vertexName][]string{}
	for n := range logs {
		metrics[n.vertex] = append(metrics[n.vertex], n.metric)
	}

	for vertex, names := range metrics {
		checks = append(checks, func(ctx context.Context, d *daemon) error {
			got, err := c.readPeriods(ctx, d,
				&pb.GetCounterRequest{Counter: &pb.CounterRef{Vertex: vertex.ref()}, Metrics: names, ByPeriod: true})
			for i := 0; i < len(names) && err == nil; i++ {
				n := counterName{vertex: vertex, metric: names[i]}
				if err = logs[n].checkCounter(c, got[i]); err != nil {
					err = fmt.Errorf("the periods of %v: %w", n, err)
				}
			}
			return err
		})
	}
	return checks
}

// checkExportedPeriods compares the periods of all plain metrics in an export with the converged model.
func (s *systemRun) checkExportedPeriods(rows []*pb.ExportedCounter) (err error) {
	calendar := s.schema.calendar
	exported := map[counterName]map[int64]int64{}
	for _, row := range rows {
		n, start := counterName{vertex: vertexOf(row.Vertex), metric: row.Metric}, row.GetPeriodStart()
		if exported[n] == nil {
			exported[n] = map[int64]int64{}
		}
		if exported[n][start] != 0 || row.Value == 0 || row.GetPeriodEnd() != calendar.endOf(start) {
			err = errors.Join(err, fmt.Errorf("the exported period {%v} is repeated, empty or misaligned", row))
		}
		exported[n][start] = row.Value
	}

	now := clusterTimeSince(time.Now())
	for _, c := range s.clients {
		for _, n := range c.model.countersWithPeriods() {
			// The export must have all periods that are certainly kept. Any other period in it must be right too.
			starts := slices.Collect(maps.Keys(exported[n]))
			for t := calendar.startOf(now.minus(modelKeep).latest); t <= now.earliest; t = calendar.endOf(t) {
				starts = append(starts, t)
			}

			log := c.model.counters[n].latest().increments
			for _, t := range starts {
				if sumErr := log.checkSum(exported[n][t], t, calendar.endOf(t)); sumErr != nil {
					err = errors.Join(err, fmt.Errorf("the exported periods of %v: %w", n, sumErr))
				}
			}
		}
	}
	return err
}
