package graph_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
)

func parseRankings(rankings string, oldNew ...string) (*graph.Schema, error) {
	return graph.ParseSchema([]byte(strings.NewReplacer(oldNew...).Replace(`
vertices: [{name: user, metrics: [{name: views}]}, {name: note, metrics: [{name: views}]}, {name: comment}]
edges: [{name: like, id: [1, 2], from: user, to: [note, comment], inverse: liked_by}]
rankings: [` + rankings + "]")))
}

func TestInvalidRankings(t *testing.T) {
	var many string
	for i := range graph.MaxRankings + 1 {
		many += fmt.Sprintf("{name: r%d, count: like},", i)
	}
	for rankings, want := range map[string]string{
		"{name: a}":                                          `set either "count"`,
		"{name: a, count: like, metric: views}":              `set either "count"`,
		"{name: A, count: like}":                             "rankings[A].name",
		"{name: a, count: hate}":                             "rankings[a].count",
		"{name: a, count: like, vertex: note}":               "ranks its sources",
		"{name: a, count: like, vertex: tag}":                "unknown vertex type",
		"{name: a, count: like, window: 59s}":                "allowed: 1m to",
		"{name: a, count: like, limit: 5}":                   "unknown key",
		"{name: a, metric: views}":                           "one of user, note",
		"{name: a, metric: views, vertex: comment}":          "not a metric of comment",
		"{name: a, metric: views, vertex: note, window: 1h}": "rankings[a].window",
		"{name: a, count: like}, {name: a, count: liked_by}": "already in use",
		"{name: a, count: like, window: 1w}":                 "s, m, h or d",
		many:                                                 "at most 16",
	} {
		if _, err := parseRankings(rankings); !errors.Is(err, graph.ErrSchema) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got error %v, want one that contains %q", rankings, err, want)
		}
	}
}

func TestRankingWithoutInverse(t *testing.T) {
	for _, ranking := range []string{"{name: a, count: liked_by}", "{name: a, count: like, vertex: note}"} {
		_, err := parseRankings(ranking, ", inverse: liked_by", "")
		if !strings.Contains(fmt.Sprint(err), "add `inverse: NAME`") {
			t.Errorf("%s: got error %v", ranking, err)
		}
	}
}

// The guides add an edge type by appending a line to the output of "liana schema get".
func TestAppendEdgeTypeToYAMLWithRankings(t *testing.T) {
	s, err := parseRankings("{name: a, count: like}")
	graphtest.Must(t, err)
	_, err = graph.ParseSchema([]byte(s.YAML() + "    - {name: follow, from: user, to: user}\n"))
	graphtest.Must(t, err)
}

func TestRankingChanges(t *testing.T) {
	current, err := parseRankings("")
	graphtest.Must(t, err)
	const hot = "{name: hot, count: liked_by, window: 24h}"
	apply := func(wantDiff string, keepsNames bool, rankings string, oldNew ...string) {
		t.Helper()
		file, err := parseRankings(rankings, oldNew...)
		graphtest.Must(t, err)
		next, err := current.Successor(file)
		graphtest.Must(t, err)
		if diff := next.Diff(current); !slices.Contains(diff, wantDiff) {
			t.Errorf("got diff %q, want %q", diff, wantDiff)
		}
		if err := next.CheckVersion(current.Version); (err == nil) != keepsNames {
			t.Errorf("%s: CheckVersion returned %v", wantDiff, err)
		}
		shown, err := graph.ParseSchema([]byte(next.YAML()))
		graphtest.Must(t, err)
		if again, err := next.Successor(shown); err != nil || again != next {
			t.Errorf("%s: applying the schema's own YAML changed it (error %v)", wantDiff, err)
		}
		current, err = graph.DecodeSchema(next.Encode())
		graphtest.Must(t, err)
	}
	apply("+ add ranking hot: count liked_by, vertex note, window 1d", true, hot)
	added := current.Rankings()[0]
	apply("~ change ranking hot: count liked_by -> loved_by", false, hot, "like", "love")
	if !current.HasRanking(added) {
		t.Error("a rename changed the ranking's key")
	}
	if !graph.RestorePlaceholder().Restored(current, 1).HasRanking(added) {
		t.Error("a restore has lost the ranking")
	}
	apply("~ change ranking hot: window 1d -> 1h", false, hot, "like", "love", "24h", "1h")
	apply("- drop ranking hot", false, "", "like", "love")
}
