package graph

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"time"
)

// Limits of rankings.
const (
	MaxRankings    = 16   // per schema
	MaxRankingSize = 1000 // vertices in one result

	rankingWindowSteps = 24 // steps in which a window advances by its own length
)

// exactRankingsLevel is the feature level from which the window of a metric includes the current period in its length.
// Below it, the window starts one period earlier, because all nodes of a cluster must rank the same one.
const exactRankingsLevel = 2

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
	Window  time.Duration // 0 unless the window has a length
	Periods *Periods      // of Metric; nil unless it has a window
	// Key identifies what the ranking counts. It does not depend on any name, so a rename keeps it.
	Key string

	named *namedWindow // nil unless the window has a name, such as today
	days  *Calendar    // nil unless the window consists of the days of a time zone
	doc   rankingDoc
}

// HasWindow reports whether the ranking selects edges or increments by their time.
func (d *RankingDef) HasWindow() bool { return d.Window != 0 || d.named != nil }

// Slides reports whether each window of the ranking is a part of the one before it, which is so if they have no end.
func (d *RankingDef) Slides() bool { return d.named == nil }

// Calendar returns a calendar that has the time zone of the ranking.
func (d *RankingDef) Calendar() Calendar {
	switch {
	case d.days != nil:
		return *d.days
	case d.Periods != nil:
		return d.Periods.Calendar
	}
	return Calendar{Step: day}
}

// Since returns the start of the ranking's window at the given time, or 0 if it has none. Times are in Unix
// microseconds. level is the feature level of the cluster.
func (d *RankingDef) Since(now int64, level uint32) int64 {
	switch {
	case !d.HasWindow():
		return 0
	case d.Periods != nil:
		return max(d.declaredSince(now, level), d.Periods.First(now).Micros())
	}
	return d.declaredSince(now, level)
}

// declaredSince is like Since for a ranking with a window, but ignores that its metric may lack the oldest periods.
func (d *RankingDef) declaredSince(now int64, level uint32) int64 {
	if d.named != nil {
		return d.named.at(*d.days, now).Since
	}

	if d.days == nil && d.Periods == nil {
		start := now - d.Window.Microseconds()
		return start - start%(d.Window/rankingWindowSteps).Microseconds()
	}

	c := d.Calendar()
	if level < exactRankingsLevel && d.days == nil && c.Zone == nil {
		return c.PeriodOf(now - d.Window.Microseconds()).Micros()
	}

	periods := int64((d.Window + c.Step - 1) / c.Step)
	return c.Nth(c.Ordinal(now) - periods + 1).Micros()
}

// Until returns the end of the window that starts at since, which is a result of Since. It is math.MaxInt64 if the
// window has no end.
func (d *RankingDef) Until(since int64) int64 {
	if d.named == nil {
		return math.MaxInt64
	}
	return d.named.containing(*d.days, since).Until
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
