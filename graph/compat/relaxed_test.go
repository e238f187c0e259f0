package compat

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/lianadb/liana/kv/shard"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
)

// relaxedDir has a data directory and a backup with input that commit 06c9a2be accepted, and that is refused today.
// Its schema.yaml has a ranking with a window and weights over many labels, and a sum whose name is both an edge
// type and a metric. The programs of that commit ran these commands on January 8, 2027:
//
//	liana edge add user:1 published note:1
//	liana edge add user:2 like note:1
//	liana edge add user:3 like note:1
//	liana edge add user:2 reaction note:1 --label fire
//	liana counter incr note:1 like 70
//	liana counter incr note:1 views 50 --expire-at 2027-01-10T00:00:00Z
//	liana counter incr note:2 views 3
//	liana backup create backups
const relaxedDir = "testdata/relaxed"

// A stricter rule applies to new input, and never to stored data.
func TestDataFromBeforeStricterRulesStaysReadable(t *testing.T) {
	testenv.Integration(t)
	sources := map[string]func(*testing.T, shard.Clock) *server{
		"directory": func(t *testing.T, clock shard.Clock) *server {
			return start(t, unzip(t, filepath.Join(relaxedDir, "data.zip")), clock)
		},
		"backup": func(t *testing.T, clock shard.Clock) *server {
			return startRestored(t, t.TempDir(), clock, []string{unzip(t, filepath.Join(relaxedDir, "backups.zip"))})
		},
	}

	for name, open := range sources {
		for _, c := range []struct {
			day     int
			views   int64 // of note:1
			ranking string
		}{
			{9, 50, "[note:1=50 note:2=3]"},
			{11, 0, "[note:2=3]"},
		} {
			t.Run(fmt.Sprintf("%s on January %d", name, c.day), func(t *testing.T) {
				t.Parallel()
				now := time.Date(2027, time.January, c.day, 0, 0, 0, 0, time.UTC)
				s := open(t, clockFrom(now.Sub(time.Unix(epoch, 0))))

				// The sum counts the two edges, and not the metric of the same name.
				for name, want := range map[string]int64{
					"user:1/likes_received": 2, "note:1/like": 70, "note:1/views": c.views, "note:2/views": 3,
				} {
					resp := call(s, s.counters.Get, &pb.GetCounterRequest{Counter: counterRef(name)})
					if got := resp.Counters[0].Value; got != want {
						t.Errorf("%s is %d, want %d", name, got, want)
					}
				}
				if edges := s.export().edges; len(edges) != 4 {
					t.Errorf("got the edges %v, want four", edges)
				}

				s.awaitNoDiff(func() string { return s.diffViews(c.ranking, c.views+3) })
				s.liana("check")
			})
		}
	}
}

// diffViews compares the ranking and the total of the metric views.
func (s *server) diffViews(wantRanking string, wantTotal int64) string {
	ranking, err := s.graph.GetRanking(s.ctx, &pb.GetRankingRequest{Name: "most_viewed"})
	var entries []string
	for _, e := range ranking.GetEntries() {
		entries = append(entries, fmt.Sprintf("%s=%d", vertexName(e.Vertex), e.Count))
	}
	if fmt.Sprint(entries) != wantRanking {
		return fmt.Sprintf("got the ranking %v, %v; want %s", entries, err, wantRanking)
	}

	totals, err := s.graph.GetTotals(s.ctx, &pb.GetTotalsRequest{})
	for _, m := range totals.GetMetrics() {
		if m.Metric == "views" && m.Sum == wantTotal {
			return ""
		}
	}
	return fmt.Sprintf("got the totals %v, %v; want %d views", totals, err, wantTotal)
}
