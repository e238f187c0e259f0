package activity

import (
	"fmt"
	"slices"
	"testing"
	"time"

	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

func TestPointsSurviveRestartOfPeer(t *testing.T) {
	var peers Peers
	now := time.Unix(1000, 0)
	for _, times := range [][]int64{{10, 20, 30}, {20, 30, 40}, {}, {90}} {
		report := new(toolsv1.NodeActivity)
		for _, at := range times {
			report.Points = append(report.Points, &toolsv1.ActivityPoint{Time: at})
		}
		peers.UpdateActivity(now, "b", report)
	}
	var got []int64
	for _, p := range peers.Activity(time.Unix(10, 0))["b"].GetPoints() {
		got = append(got, p.GetTime())
	}
	if want := []int64{20, 30, 40, 90}; !slices.Equal(got, want) {
		t.Errorf("got points at %v, want %v", got, want)
	}
	peers.Expire(now.Add((MaxMinutes + 1) * time.Minute))
	if left := peers.Activity(time.Time{}); len(left) > 0 {
		t.Errorf("got %v after the history expired, want nothing", left)
	}
}

func TestHotVerticesAreMerged(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	local, remote := New(Sample{}), New(Sample{})
	var peers Peers
	for round := range 2 {
		hot := []*toolsv1.HotVertex{{Key: "hot", Reads: 100, Writes: 50}}
		for i := range HotPerMinute {
			hot = append(hot, &toolsv1.HotVertex{Key: fmt.Sprint(round, "/", i), Reads: 1})
		}
		local.RecordHotVertices(now, hot)
		remote.RecordHotVertices(now, []*toolsv1.HotVertex{{Key: "hot", Reads: 10, Writes: 49}})
		peers.UpdateHotVertices(now, "b", remote.HotVertices(now, 2))
	}

	// The peer restarts, and reports lower counts.
	peers.UpdateHotVertices(now, "b", []*toolsv1.HotVertex{{Minute: now.Unix() / 60, Key: "hot", Reads: 1}})

	for range 2 { // Merging must not change the stored counts.
		hot := peers.AddHotVertices(now, 2, local.HotVertices(now, 2))
		if len(hot) != HotPerMinute || hot[0].GetReads() != 220 || hot[0].GetWrites() != 100 {
			t.Errorf("got %v, want %d vertices, the first with 220 reads and 100 writes", hot, HotPerMinute)
		}
	}

	later := now.Add(2 * time.Minute)
	if hot := peers.AddHotVertices(later, 2, local.HotVertices(later, 2)); len(hot) > 0 {
		t.Errorf("got %v from before the period, want nothing", hot)
	}
}

func TestFinishedJobsAreMergedAndBounded(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	end := now.UnixMicro()
	var set FinishedJobs
	set.Merge(now, []*toolsv1.FinishedJob{
		{Id: "a", Kind: "rare", Shards: []uint32{2}, EndTime: end - 1, Vertex: &pb.Vertex{Type: "post"}},
	})
	reports := []*toolsv1.FinishedJob{
		{Id: "a", Kind: "rare", Shards: []uint32{1, 2}, EndTime: end - 2, Vertex: &pb.Vertex{Type: "post", Id: "x"}},
	}
	for i := range int64(2 * maxJobsPerKind) {
		reports = append(reports, &toolsv1.FinishedJob{Id: fmt.Sprint(i), Kind: "frequent", EndTime: end + i})
	}
	jobs := set.Merge(now, reports)
	if len(jobs) != maxJobsPerKind+1 || jobs[0].GetId() != fmt.Sprint(2*maxJobsPerKind-1) {
		t.Fatalf("got %d jobs starting with %v, want the newest %d and the rare one",
			len(jobs), jobs[0], maxJobsPerKind)
	}
	j := jobs[maxJobsPerKind]
	if !slices.Equal(j.GetShards(), []uint32{1, 2}) || j.GetEndTime() != end-1 || j.GetVertex().GetId() != "x" {
		t.Errorf("got %v, want both shards, the later end and the vertex ID", j)
	}
	if left := set.Merge(now.Add(maxJobAge+time.Second), nil); len(left) > 0 {
		t.Errorf("got %d jobs after a day, want none", len(left))
	}
}
