package e2e

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// answers holds the results of reads, one per line. The lines name their fields, because a later release may add more.
type answers map[string]bool

func (a answers) add(values ...any) { a[strings.TrimSpace(fmt.Sprintln(values...))] = true }

// lacking returns the lines that other does not have.
func (a answers) lacking(other answers) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(a)), func(line string) bool { return other[line] })
}

// wantSameAnswers waits until read gives the same answers for both nodes. Each may still have background work.
func wantSameAnswers(got, want *daemon, read func(*daemon, answers) error) {
	got.t.Helper()
	slowPoll.UntilSuccess(got.t, "both nodes give the same answers", func() error {
		gotAnswers, wantAnswers := answers{}, answers{}
		if err := errors.Join(read(got, gotAnswers), read(want, wantAnswers)); err != nil {
			return err
		}
		if len(wantAnswers) == 0 {
			return errors.New("the reference has no data")
		}

		if !maps.Equal(gotAnswers, wantAnswers) {
			unexpected := strings.Join(gotAnswers.lacking(wantAnswers), "\n")
			missing := strings.Join(wantAnswers.lacking(gotAnswers), "\n")
			return fmt.Errorf("unexpected:\n%.4000s\nmissing:\n%.4000s", unexpected, missing)
		}
		return nil
	})
}

func vertexText(v *pb.Vertex) string { return v.GetType() + ":" + v.GetId() }

func edgeText(e *pb.Edge) string {
	return fmt.Sprintln(vertexText(e.GetSrc()), e.GetType(), vertexText(e.GetDst()), e.GetTime(), e.GetExpireAt(),
		e.GetLabels(), e.GetProperties())
}

// readStored reads the visible edges, and all counters with their periods.
func readStored(d *daemon, a answers) error {
	edges, err := d.admin.ExportEdges(testCtx(d.t), &pb.ExportEdgesRequest{})
	if err != nil {
		return err
	}
	err = forEachMessage(edges, func(m *pb.ExportEdgesResponse) {
		for _, e := range m.Edges {
			a.add("edge", edgeText(e))
		}
	})
	if err != nil {
		return err
	}

	counters, err := d.admin.ExportCounters(testCtx(d.t), &pb.ExportCountersRequest{})
	if err != nil {
		return err
	}
	return forEachMessage(counters, func(m *pb.ExportCountersResponse) {
		for _, c := range m.Counters {
			// A derived counter that has returned to 0 may keep its row.
			if c.Value != 0 || c.Vertex == nil {
				a.add("counter", vertexText(c.Vertex), c.Metric, c.Key, c.BinaryKey, c.GetPeriodStart(), c.Value,
					c.ExpireAt)
			}
		}
	})
}

// readSummaries reads the rankings and the totals.
func readSummaries(d *daemon, a answers) error {
	for _, name := range []string{"most_liked", "most_viewed", "recently_played"} {
		ranking, err := d.graph.GetRanking(testCtx(d.t), &pb.GetRankingRequest{Name: name, Limit: 100})
		if err != nil {
			return err
		}
		// Vertices with equal counts may be cut off in any order.
		for rank, entry := range ranking.Entries {
			a.add("ranking", name, rank, entry.Count)
		}
	}

	totals, err := d.graph.GetTotals(testCtx(d.t), &pb.GetTotalsRequest{})
	for _, total := range totals.GetEdges() {
		a.add("total", total.Type, total.DstType, total.Count)
	}
	for _, total := range totals.GetMetrics() {
		a.add("total", total.VertexType, total.Metric, total.Sum)
	}
	return err
}

// readGroup makes each kind of linearizable read for the vertices to which an optionWriter has written together.
func readGroup(d *daemon, a answers, group int) error {
	ctx, linearizable := testCtx(d.t), &pb.Consistency{Level: pb.ReadLevel_LINEARIZABLE}
	first := uint64(firstOptionID + group*verticesPerGroup)
	viewer := user(first)
	midnight := time.UnixMicro(daysAgo(7)).Truncate(24 * time.Hour) // Both versions read the same periods from it.
	lastWeek := &pb.Window{Since: new(midnight.UnixMicro())}
	notes := &pb.VertexBatch{Types: []string{"note"}, PackedIds: []uint64{first, first + 1, first + 2}}

	page, err := d.graph.GetVertices(ctx, &pb.GetVerticesRequest{
		Vertices: notes, Consistency: linearizable, Viewer: viewer, ViewerEdges: []string{"like", "reaction"},
		Counts:  []*pb.ListKind{{Type: "liked_by"}, {Type: "reaction", Direction: pb.Direction_IN, Label: "fire"}},
		Metrics: []string{"views", "plays"}, MetricWindows: []*pb.MetricWindow{{Metric: "plays", Window: lastWeek}},
		TopLabels: []*pb.ListTop{{List: &pb.ListKind{Type: "reaction", Direction: pb.Direction_IN}, Limit: 3}},
	})
	if err != nil {
		return fmt.Errorf("GetVertices: %w", err)
	}
	a.add("page", group, page.Counts, page.Metrics, page.ViewerEdges, page.TopLabels, page.MetricWindows[0].Values)

	for id := first; id < first+verticesPerGroup; id++ {
		for edgeType, dstType := range upgradeEdgeTypes {
			lists := map[pb.Direction]*pb.Vertex{pb.Direction_OUT: user(id)}
			if dstType == "note" {
				lists[pb.Direction_IN] = note(id)
			}
			for direction, vertex := range lists {
				list, err := d.graph.ListEdges(ctx, &pb.ListEdgesRequest{
					Vertex: vertex, Type: edgeType, Direction: direction, Consistency: linearizable,
				})
				if err != nil {
					return fmt.Errorf("ListEdges: %w", err)
				}
				for _, e := range list.Edges {
					a.add("list", vertexText(vertex), direction, edgeText(e))
				}
			}
		}

		count, err := d.graph.CountEdges(ctx,
			&pb.CountEdgesRequest{Vertex: note(id), Type: "liked_by", Consistency: linearizable})
		if err != nil {
			return fmt.Errorf("CountEdges: %w", err)
		}
		has, err := d.graph.HasEdge(ctx,
			&pb.HasEdgeRequest{Src: viewer, Type: "like", Dst: note(id), Consistency: linearizable})
		if err != nil {
			return fmt.Errorf("HasEdge: %w", err)
		}
		series, err := d.counters.Get(ctx, &pb.GetCounterRequest{
			Counter: &pb.CounterRef{Vertex: note(id), Metric: "plays"}, Window: lastWeek, ByPeriod: true,
			Consistency: linearizable,
		})
		if err != nil {
			return fmt.Errorf("Get: %w", err)
		}
		a.add("note", id, count.Count, has.Exists, series.Counters[0].Periods)
	}

	union, err := d.graph.CombineLists(ctx, &pb.CombineListsRequest{
		A: &pb.EdgeList{Vertex: viewer, Type: "like"}, B: &pb.EdgeList{Vertex: user(first + 1), Type: "like"},
		Op: pb.SetOp_UNION, Consistency: linearizable,
	})
	if err != nil {
		return fmt.Errorf("CombineLists: %w", err)
	}
	for _, member := range union.Members {
		a.add("union", group, member.Id)
	}
	return nil
}

// readAll reads everything that the writer has written.
func (w *optionWriter) readAll(d *daemon, a answers) error {
	for group := range w.writes/writesPerGroup + 1 {
		if err := readGroup(d, a, group); err != nil {
			return err
		}
	}
	return errors.Join(readStored(d, a), readSummaries(d, a))
}

// readChanges returns the changes that follow a resume token.
func readChanges(d *daemon, resumeToken string) answers {
	d.t.Helper()
	stream, err := d.changes.Watch(testCtx(d.t), &pb.WatchRequest{ResumeToken: resumeToken, UntilCaughtUp: true})
	if err != nil {
		d.t.Fatal(err)
	}

	a := answers{}
	err = forEachMessage(stream, func(m *pb.WatchResponse) {
		for _, c := range m.Changes {
			counter := c.GetCounter()
			a.add(c.Slot, c.Position, c.Kind, c.Cause, vertexText(counter.GetVertex()), counter.GetMetric(),
				counter.GetKey(), c.Value, c.Delta, c.ExpireAt, c.Deleted, edgeText(c.Edge))
		}
	})
	if err != nil {
		d.t.Fatal(err)
	}
	return a
}
