package ranking

import (
	"context"
	"errors"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/graph/internal/view"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/counter"
)

// viewSource is the source for one window of a ranking. Each update gives it a new view.
type viewSource struct {
	view  *view.View
	def   *graph.RankingDef
	since int64 // the start of the window, or 0
	until int64 // its end, or math.MaxInt64
	// periods is the window of a ranking of a metric. It includes all periods that can have a value yet.
	periods graph.PeriodRange
	// rows covers the whole shard. All scans of an update share it, because most slots of a small shard are
	// empty, and a new iterator would open the same table files for each of them.
	rows kv.Iterator
	// expiry observes each metric that is counted.
	expiry nextExpiry
}

func (s *viewSource) window() graph.Window { return graph.Window{Since: s.since, Until: s.until} }

// covers reports whether the window contains the time t.
func (s *viewSource) covers(t int64) bool { return s.since <= t && t < s.until }

// nextExpiry is the earliest time at which one of some metrics expires, or 0 for never.
type nextExpiry int64

func (e *nextExpiry) observe(expireAt int64) {
	if expireAt != 0 && expireAt != counter.Never && !e.hasPassed(expireAt) {
		*e = nextExpiry(expireAt)
	}
}

func (e *nextExpiry) hasPassed(now int64) bool { return *e != 0 && int64(*e) <= now }

// omits reports whether a vertex is hidden or is being deleted. Its count is then 0, whatever its rows hold.
func (s *viewSource) omits(id uint64) (bool, error) {
	mark, err := s.view.Mark(graph.Vertex{Type: s.def.Vertex, ID: id})
	return mark.State.HidesEdges() || mark.State == graph.VertexDeleting, err
}

func (s *viewSource) count(id uint64, hot bool) (total graph.Score, err error) {
	if omitted, err := s.omits(id); omitted || err != nil {
		return graph.Score{}, err
	}

	vertex := graph.Vertex{Type: s.def.Vertex, ID: id}
	if ps := s.def.Periods; ps != nil {
		metric := graph.CounterRef{Vertex: vertex, Metric: s.def.Metric}
		var window windowSum
		err := s.view.ReadPeriods(metric, ps.Calendar, s.periods, func(p graph.PeriodValue) {
			window = window.plusPeriod(s.view.Schema, &metric, p.Value)
		})
		return window.score(), err
	}
	if s.def.Metric != 0 {
		c, err := s.view.Counter(&graph.CounterRef{Vertex: vertex, Metric: s.def.Metric})
		if errors.Is(err, graph.ErrSumOverflowed) {
			return overflowedScore, nil
		}
		s.expiry.observe(c.ExpireAt)
		return graph.Score{Sum: c.Value}, err
	}

	for _, e := range s.def.Edges {
		l := graph.ListKey{Vertex: vertex, Type: e.ID, Dir: s.def.Dir}
		var pages edgelist.Source = &codec.UncachedSource{Key: l, Rows: s.view.Snapshot}
		if hot {
			pages = s.view.BackgroundPages(s.view.Snapshot, l)
		}

		score, err := s.countList(l, pages)
		if err != nil {
			return graph.Score{}, err
		}
		total = total.Plus(score)
	}

	return total, nil
}

func (s *viewSource) countList(l graph.ListKey, pages edgelist.Source) (graph.Score, error) {
	if s.view.Load.Hides(l.Type) {
		return graph.Score{}, nil
	}
	list, err := edgelist.Open(pages)
	if err != nil {
		return graph.Score{}, s.view.ListError(err, l)
	}

	if s.def.HasWindow() {
		score, err := s.def.Weights.Score(list, s.window())
		return score, s.view.ListError(err, l)
	}
	score, err := s.def.Weights.Score(list, graph.AllTime())
	return graph.Score{Sum: score.Sum}, s.view.ListError(err, l)
}

func (s *viewSource) scan(ctx context.Context, slot graph.Slot, emit func(uint64, graph.Score)) (rows int, err error) {
	if s.def.Periods != nil {
		return s.scanPeriods(ctx, slot, emit)
	}

	var id uint64
	var total graph.Score
	err = scanRows(ctx, s.rows, codec.VertexTypeSpan(slot, s.def.Vertex), func() error {
		rows++
		if v, _ := codec.VertexOfKey(s.rows.Key()); v.ID != id {
			if err := s.emitIfRanked(id, total, emit); err != nil {
				return err
			}
			id = v.ID
			total = graph.Score{}
		}

		score, err := s.countRow(s.rows)
		total = total.Plus(score)
		return err
	})
	if err != nil {
		return 0, err
	}
	return rows, s.emitIfRanked(id, total, emit)
}

// scanRows moves it to each row in span, and calls visit. It skips the pages of a list other than its head.
func scanRows(ctx context.Context, it kv.Iterator, span kv.Span, visit func() error) error {
	for ok := it.SeekGE(span.Lower); ok && span.Contains(it.Key()); {
		if l, page, isList := codec.ParseListKey(it.Key()); isList && len(page) > 0 {
			ok = it.SeekGE(codec.ListSpan(l).Upper)
			continue
		}

		if err := ctx.Err(); err != nil {
			return err
		}
		if err := visit(); err != nil {
			return err
		}
		ok = it.Next()
	}
	return it.Error()
}

// scanPeriods is scan for a window of a metric. It visits only the rows of that window.
func (s *viewSource) scanPeriods(
	ctx context.Context, slot graph.Slot, emit func(uint64, graph.Score),
) (rows int, err error) {
	oldest := graph.CounterRef{Vertex: graph.Vertex{Type: s.def.Vertex}, Metric: s.def.Metric, Period: s.periods.Since}
	first, _ := codec.PeriodRowOf(&oldest, s.def.Periods.Calendar)

	windows := map[uint64]windowSum{}
	var periods []graph.CounterValue
	err = scanRows(ctx, s.rows, first.SpanFrom(slot), func() error {
		rows++
		value, err := s.rows.Value()
		if err != nil {
			return err
		}

		periods, err = codec.AppendCounters(periods[:0], s.view.Schema, s.rows.Key(), value, 0)
		for _, p := range periods {
			if c := p.Counter; s.periods.Since <= c.Period && c.Period < s.periods.Until {
				windows[c.Vertex.ID] = windows[c.Vertex.ID].plusPeriod(s.view.Schema, &c, p.Value)
			}
		}
		return err
	})
	if err != nil {
		return 0, err
	}

	for id, window := range windows { // any order: it affects only the bounds, and not the result
		if err := s.emitIfRanked(id, window.score(), emit); err != nil {
			return 0, err
		}
	}
	return rows, nil
}

// emitIfRanked calls emit unless the vertex is omitted, or its count cannot become positive without a change.
func (s *viewSource) emitIfRanked(id uint64, score graph.Score, emit func(uint64, graph.Score)) error {
	if score.Sum+score.Penalty <= 0 {
		return nil
	}
	if omitted, err := s.omits(id); omitted || err != nil {
		return err
	}

	emit(id, score)
	return nil
}

// countRow returns what the iterator's row adds to the count of its vertex.
func (s *viewSource) countRow(it kv.Iterator) (graph.Score, error) {
	l, _, isList := codec.ParseListKey(it.Key())
	isRankedList := isList && s.def.Counts(l)
	hasRankedMetric := !isList && s.def.Metric != 0 && codec.IsCounterKey(it.Key())
	if !isRankedList && !hasRankedMetric {
		return graph.Score{}, nil
	}

	value, err := it.Value()
	if err != nil {
		return graph.Score{}, err
	}

	if !isList {
		row, err := counter.ParseRow(value)
		c := row.Get(uint16(s.def.Metric)-1, s.view.Now)
		metric := graph.CounterRef{Vertex: graph.Vertex{Type: s.def.Vertex}, Metric: s.def.Metric}
		if s.view.Schema.IsOverflowed(&metric, c.Value) {
			return overflowedScore, nil
		}
		s.expiry.observe(c.ExpireAt)
		return graph.Score{Sum: c.Value}, err
	}

	head, err := edgelist.DecodePage(value)
	if err != nil {
		return graph.Score{}, s.view.ListError(err, l)
	}
	return s.countList(l, &codec.UncachedSource{Key: l, Rows: s.view.Snapshot, Head: head})
}
