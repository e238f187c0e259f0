package graph

import (
	"cmp"
	"errors"
	"slices"
	"time"
)

// Limits of rankings.
const (
	MaxRankings    = 16   // per schema
	MaxRankingSize = 1000 // vertices in one result

	rankingWindowSteps = 24 // steps in which a window advances by its own length
)

// ErrRankingNotReady means that a shard cannot provide an exact and recent ranking yet.
var ErrRankingNotReady = errors.New("the ranking is being computed; try again")

// RankingDef defines a ranking of the vertices of one type, either by their edges or by a metric.
type RankingDef struct {
	Name   string
	Index  int // position in Schema.Rankings
	Vertex VertexType
	// Edges and Dir select the lists whose edges are added up. Edges is empty if Metric is set.
	Edges   []*EdgeTypeDef
	Dir     Direction
	Weights Weights
	Metric  Metric
	Window  time.Duration // 0 counts all edges, or the total of Metric
	Periods *Periods      // of Metric; nil unless it has a window
	// Key identifies what the ranking counts. It does not depend on any name, so a rename keeps it.
	Key string

	doc rankingDoc
}

// Since returns the start of the ranking's window at the given time, or 0 if it has none. Times are
// in Unix microseconds.
func (d *RankingDef) Since(now int64) int64 {
	if d.Window == 0 {
		return 0
	}

	start := now - d.Window.Microseconds()
	if d.Periods != nil {
		return max(d.Periods.PeriodOf(start), d.Periods.First(now)).Micros()
	}
	return start - start%(d.Window/rankingWindowSteps).Microseconds()
}

// Counts reports whether the ranking counts the edges of l.
func (d *RankingDef) Counts(l ListKey) bool {
	return l.Dir == d.Dir && slices.ContainsFunc(d.Edges, func(e *EdgeTypeDef) bool { return e.ID == l.Type })
}

// RankedVertex is the ID of a vertex and its count in a ranking.
type RankedVertex struct {
	ID    uint64
	Count int64
}

// Compare returns a negative number if v ranks ahead of w.
func (v RankedVertex) Compare(w RankedVertex) int {
	return cmp.Or(cmp.Compare(w.Count, v.Count), cmp.Compare(v.ID, w.ID))
}

// Ranking holds the first vertices of a ranking. Callers share it and must not modify it.
type Ranking struct {
	Entries []RankedVertex // in rank order, with positive counts
	Since   int64          // start of the window
}

// RankingQuery requests one shard's part of a ranking.
type RankingQuery struct {
	Key   string          // see RankingDef.Key
	Shard ShardDescriptor // the result must cover exactly these slots
	Since int64           // the window must not start earlier
	Limit int
}
