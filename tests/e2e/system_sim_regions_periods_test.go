package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"time"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// expectedLogs returns the increments of all metrics with periods. The server chooses the times of some likes, so it
// takes the edges from an export, which must already have been compared with the model.
func (r *regionRun) expectedLogs(exported []*pb.Edge) map[counterName]*incrementLog {
	logs := map[counterName]*incrementLog{}
	for _, u := range r.users() {
		logs[counterName{vertex: u.vertexName, metric: "visits"}] = u.state.visitLog
		logs[counterName{vertex: u.vertexName, metric: "friend_visits"}] = nil
		logs[counterName{vertex: u.vertexName, metric: "score"}] = nil
	}
	for i := range min(len(r.notes), notesPerOutage) {
		logs[counterName{vertex: fan(i), metric: "score"}] = nil
	}

	likes := map[vertexName][]*pb.Edge{}
	for _, e := range exported {
		if e.Type == "like" {
			likes[vertexOf(e.Dst)] = append(likes[vertexOf(e.Dst)], e)
		}
	}

	for _, e := range exported {
		src, dst := vertexOf(e.Src), vertexOf(e.Dst)
		switch e.Type {
		case "follow":
			n := counterName{vertex: src, metric: "friend_visits"}
			logs[n] = logs[n].withAll(logs[counterName{vertex: dst, metric: "visits"}])
		case "publish":
			n := counterName{vertex: src, metric: "score"}
			for _, like := range likes[dst] {
				logs[n] = logs[n].with(weightOf(like.Properties["tag"]), timeSpan{like.Time, like.Time})
			}
		}
	}
	return logs
}

func (r *regionRun) checkPeriods(ctx context.Context, d *daemon, logs map[counterName]*incrementLog) error {
	for _, check := range r.edgeKinds.calendar.checksOf(logs) {
		if err := check(ctx, d); err != nil {
			return err
		}
	}
	return nil
}

// checkTopScores compares the counts in a ranking of a window with the model.
func (r *regionRun) checkTopScores(ctx context.Context, d *daemon, logs map[counterName]*incrementLog) error {
	start := time.Now().Add(-rankingStaleness)
	resp, err := d.graph.GetRanking(ctx, &pb.GetRankingRequest{Name: "top_scores", Limit: onePage})
	if err != nil {
		return err
	}

	got, want := map[vertexName]int64{}, map[vertexName]int64{}
	for _, entry := range resp.Entries {
		got[vertexOf(entry.Vertex)] = entry.Count
	}
	for n, log := range logs { // A hidden user has no score, because its edges are hidden too.
		if score := log.sum(resp.Since, math.MaxInt64).least; n.metric == "score" && score > 0 {
			want[n.vertex] = score
		}
	}

	if !maps.Equal(got, want) {
		err = fmt.Errorf("the top scores are %v, want %v", got, want)
	}
	return errors.Join(err, r.edgeKinds.calendar.checkRankedStart(resp.Since, topScoresWindow, clusterTimeSince(start)))
}

// checkTotals compares the totals with the visible edges and the counters of the model.
func (r *regionRun) checkTotals(
	ctx context.Context, d *daemon, edges []taggedEdge, counters map[counterName]int64,
) error {
	want := map[totalName]int64{{vertexType: "user", metric: "visits"}: r.probeVisits}
	for _, e := range edges {
		want[totalName{vertexType: e.dst.kind, edgeType: e.kind}]++
	}
	for n, value := range counters {
		want[totalName{vertexType: n.vertex.kind, metric: n.metric}] += value
	}

	got, err := d.readTotals(ctx)
	delete(got, totalName{vertexType: "note", metric: "visits"}) // It only marks the jobs of popular notes.
	return cmp.Or(err, compareTotals(got, want))
}
