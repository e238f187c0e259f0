package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// rankingStaleness is the documented limit on the age of a ranking.
const rankingStaleness = 10 * time.Second

// modelRanking ranks the vertices of one type by metric. Without a metric, it counts their edges of the same type
// and direction as list.
type modelRanking struct {
	name, vertex, metric string
	list                 modelList
	window               time.Duration
	day                  string // today or yesterday in modelZone, instead of a window
	weights              modelWeights
}

func (s modelSchema) rankings() []modelRanking {
	in := func(name string) modelList { return modelList{kind: s.edgeType(name), in: true} }
	rankings := []modelRanking{
		{name: "liked_notes", vertex: "note", list: in("like")},
		{name: "hot_posts", vertex: "post", list: in("react"), window: 24 * time.Hour},
		{name: "best_notes", vertex: "note", list: in("react"), weights: modelWeights{"a": 2, "a b": -3, "👍": 1}},
		{
			name: "critics", vertex: "user", list: modelList{kind: s.edgeType("rate")}, window: 24 * time.Hour,
			weights: modelWeights{"1": 2, "2": 1, "3": -1},
		},
		{name: "raters", vertex: "user", list: modelList{kind: s.edgeType("rate")}, window: 24 * time.Hour},
		{name: "friends", vertex: "user", list: modelList{kind: s.edgeType("friend")}},
		{name: "credit", vertex: "user", metric: "credit"},
		{name: "popular", vertex: "user", metric: "likes_received"},
		{name: "most_read", vertex: "note", metric: "reads", window: 20 * time.Hour},
		{name: "top_authors", vertex: "user", metric: "likes_received", window: 20 * time.Hour},
		{name: "read_authors", vertex: "user", metric: "reads_received", window: 4 * time.Hour},
	}
	if s.calendar.hasZone() {
		for i, r := range rankings {
			if r.ranksPeriods() {
				rankings[i].window = 24 * time.Hour
			}
		}
		rankings = append(rankings,
			modelRanking{name: "read_today", vertex: "note", metric: "reads", day: "today"},
			modelRanking{name: "liked_today", vertex: "note", list: in("like"), day: "today"},
			modelRanking{name: "liked_yesterday", vertex: "note", list: in("like"), day: "yesterday"})
	}
	if s.extensions > 0 { // This ranking starts from existing edges.
		rankings = append(rankings,
			modelRanking{name: "hot_notes", vertex: "note", list: in("like"), window: 24 * time.Hour})
	}
	if s.onlyRanking != "" {
		return slices.DeleteFunc(rankings, func(r modelRanking) bool { return r.name != s.onlyRanking })
	}
	return rankings
}

func (r modelRanking) ranksPeriods() bool { return r.metric != "" && (r.window > 0 || r.day != "") }

func (r modelRanking) yaml() string {
	options := "count: " + r.list.kind.name
	if r.metric != "" {
		options = "metric: " + r.metric
	} else if r.list.in {
		options = "count: " + r.list.kind.inverse()
	}
	if r.window > 0 {
		options += fmt.Sprintf(", window: %.0fh", r.window.Hours())
	}
	if r.day != "" {
		options += fmt.Sprintf(", window: %s, time_zone: %s", r.day, modelZone)
	}
	return fmt.Sprintf("- {name: %s, vertex: %s, %s%s}\n", r.name, r.vertex, options, r.weights.option())
}

// countBounds holds the least and the greatest count that a vertex may have in a ranking.
type countBounds struct{ least, most int64 }

// weigh returns the possible total weights of the list of owner that corresponds to l.
func (v modelView) weigh(owner vertexName, l modelList, weights modelWeights, window *pb.Window) (b countBounds) {
	if weights == nil {
		peers := v.neighborsAt(owner, l, window)
		return countBounds{int64(len(peers.must)), int64(len(peers.may))}
	}

	for label, weight := range weights {
		l.label = labelSetOf(label)
		n := v.weigh(owner, l, nil, window)
		b.least += min(weight*n.least, weight*n.most)
		b.most += max(weight*n.least, weight*n.most)
	}
	return b
}

// rankedCounts returns the possible counts of the client's vertices. A vertex that is not ranked has the count 0.
func (v modelView) rankedCounts(r modelRanking, since int64) map[vertexName]countBounds {
	until := int64(math.MaxInt64)
	if r.day != "" {
		until = v.schema.calendar.endOf(since)
	}

	counts, window := map[vertexName]countBounds{}, &pb.Window{Since: &since, Until: &until}
	var derived map[counterName]int64
	if r.metric != "" {
		derived = v.derivedCounters()
	}
	var logs map[counterName]*incrementLog
	if r.ranksPeriods() {
		logs = v.allIncrementLogs()
	}
	if !r.list.in {
		r.list.kind.to = ""
	}
	for _, vertex := range v.vertices(r.vertex) {
		n, b := counterName{vertex: vertex, metric: r.metric}, countBounds{math.MaxInt64, 0}
		switch sum, isDerived := derived[n]; {
		case r.metric == "":
			b = v.weigh(vertex, r.list, r.weights, window)
		case r.ranksPeriods() && v.exact:
			b = logs[n].sum(since, until)
		case isDerived && v.exact:
			b = countBounds{sum, sum}
		case isDerived: // The model has no history of derived counters.
			b = countBounds{0, math.MaxInt64}
		case r.ranksPeriods():
			for _, log := range v.incrementLogs(n) {
				sum := log.sum(since, until)
				b = countBounds{max(0, min(b.least, sum.least)), max(b.most, sum.most)}
			}
		default:
			for _, value := range v.counterValues(n) {
				b = countBounds{max(0, min(b.least, value.value)), max(b.most, value.value)}
			}
		}

		switch {
		case !v.exact && v.jobEnded[vertex].After(v.cutoff): // The ranking may show the state before the job.
			b.least = 0
		case v.hidden[vertex]:
			b = countBounds{}
		}
		counts[vertex] = b
	}
	return counts
}

// checkRanking reads a ranking and compares it with the views of some clients. It ignores the counts of other
// clients' vertices.
func (d *daemon) checkRanking(ctx context.Context, r modelRanking, limit int, views ...modelView) error {
	resp, err := d.graph.GetRanking(ctx, &pb.GetRankingRequest{Name: r.name, Limit: uint32(limit)})
	if err != nil {
		return err
	}
	want, entries := map[vertexName]countBounds{}, resp.GetEntries()
	for _, v := range views {
		maps.Copy(want, v.rankedCounts(r, resp.GetSince()))
	}
	precedes := func(a, b *pb.RankedVertex) bool {
		return cmp.Or(cmp.Compare(b.Count, a.Count), cmp.Compare(vertexOf(a.Vertex).id, vertexOf(b.Vertex).id)) < 0
	}
	if r.vertex == stringVertexType { // The order of string IDs is arbitrary.
		precedes = func(a, b *pb.RankedVertex) bool { return a.Count > b.Count }
	}
	seen := map[vertexName]bool{}
	for i, entry := range entries {
		vertex := vertexOf(entry.Vertex)
		if b, ok := want[vertex]; ok && (entry.Count < b.least || entry.Count > b.most) {
			err = errors.Join(err, fmt.Errorf("want %d to %d for %v", b.least, b.most, vertex))
		}
		invalid := vertex.kind != r.vertex || vertex.id == math.MaxUint64 || entry.Count <= 0
		outOfOrder := i > 0 && precedes(entry, entries[i-1])
		if seen[vertex] || invalid || i >= limit || outOfOrder {
			err = errors.Join(err, fmt.Errorf("{%v} is unexpected or out of order", entry))
		}
		seen[vertex] = true
	}
	for vertex, b := range want {
		omitted := &pb.RankedVertex{Vertex: vertex.ref(), Count: b.least}
		if !seen[vertex] && b.least > 0 && (len(entries) < limit || precedes(omitted, entries[len(entries)-1])) {
			err = errors.Join(err, fmt.Errorf("{%v} is missing", omitted))
		}
	}
	if err = errors.Join(err, views[0].checkRankingStart(r, resp.GetSince())); err != nil {
		return fmt.Errorf("the top %d of %s are {%v}: %w", limit, r.name, resp, err)
	}
	return nil
}

func (v modelView) checkRankingStart(r modelRanking, since int64) error {
	calendar, computed := v.schema.calendar, clusterTimeSince(time.Now().Add(-systemTimeout))
	switch {
	case r.day == "today":
		return calendar.checkStart("the start of today", since, computed)
	case r.day == "yesterday":
		return errors.Join(checkOneOf("the start of yesterday", since, calendar.startOf(since)),
			calendar.checkStart("the end of yesterday", calendar.endOf(since), computed))
	case r.ranksPeriods():
		return calendar.checkRankedStart(since, r.window, computed)
	}
	return checkWindowStart(since, r.window, clockTolerance()+systemTimeout)
}

func (c *systemClient) getRanking() error {
	r, limit := drawFrom(c.rng, c.model.schema.rankings()...), drawFrom(c.rng, 3, onePage)
	v := modelView{systemModel: c.model, cutoff: time.Now().Add(-2 * rankingStaleness)} // Allow for a busy machine.
	c.logf("  the top %d of %s", limit, r.name)
	return c.call(func(ctx context.Context, d *daemon) error { return d.checkRanking(ctx, r, limit, v) })
}

// checkRankingsAndTotals waits until every node returns exactly the model's rankings and totals. That takes a while
// after the last write, so it skips some rounds.
func (s *systemRun) checkRankingsAndTotals(rng *rand.Rand) error {
	if !s.isLastRound && rng.Intn(4) > 0 {
		return nil
	}
	var views []modelView
	for _, c := range s.clients {
		views = append(views, c.model.converged())
	}
	var group errgroup.Group
	for _, r := range s.schema.rankings() {
		rng := forkRand(rng)
		group.Go(func() error {
			return s.abortOn(s.onEveryNode(rng, func(ctx context.Context, d *daemon) error {
				return cmp.Or(d.checkRanking(ctx, r, onePage, views...), d.checkRanking(ctx, r, 3, views...))
			}))
		})
	}
	group.Go(func() error { return s.abortOn(s.onEveryNode(rng, s.checkTotals)) })
	return group.Wait()
}
