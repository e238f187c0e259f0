package graph_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/graphtest"
)

// weightedSchema returns a schema file with the given weights for a derived counter and for a ranking.
func weightedSchema(counter, ranking string, oldNew ...string) (*graph.Schema, error) {
	return graph.ParseSchema([]byte(strings.NewReplacer(oldNew...).Replace(fmt.Sprintf(`
vertices: [{name: user, metrics: [{name: karma, derived: {sum: vote, over: wrote, weights: %s}}]}, {name: note}]
edges: [{name: vote, from: user, to: note, inverse: voted_by, labels: one}, {name: wrote, from: user, to: note}]
rankings: [{name: best, count: voted_by, weights: %s}, {name: authors, metric: karma}]`, counter, ranking))))
}

func TestInvalidWeights(t *testing.T) {
	var many string
	for i := range 33 {
		many += fmt.Sprintf("%d: 1,", i)
	}

	for _, c := range []struct {
		weights, want string
		edits         []string
	}{
		{"{}", "other than 0", nil},
		{"{up: 0}", "other than 0", nil},
		{"[up]", "must map labels to integers", nil},
		{"{up: 1, down}", "must map labels to integers", nil},
		{"{up: 1, null: 1}", "must map labels to integers", nil},
		{"{up: 0.5}", "weights.up: must be a 64-bit integer", nil},
		{"{up: 1, up: 2}", "already defined", nil},
		{"{up: 1000001}", "allowed: -1000000 to 1000000", nil},
		{"{up: -1000001}", "allowed: -1000000 to 1000000", nil},
		{"{'': 1}", "invalid label", nil},
		{"{" + many + "}", "at most 32", nil},
		{"{up: 1}", "add `labels: one`", []string{", labels: one", ""}},
		{"{up: 1, dwon: -1}", `"dwon" is not in`, []string{"labels: one", "labels: one, allowed_labels: [up, down]"}},
	} {
		for _, weights := range [][2]string{{c.weights, "null"}, {"null", c.weights}} {
			_, err := weightedSchema(weights[0], weights[1], c.edits...)
			if !errors.Is(err, graph.ErrSchema) || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%v: got error %v, want one that contains %q", weights, err, c.want)
			}
		}
	}

	_, err := weightedSchema("null", "{up: 1}", "count: voted_by", "metric: karma")
	if !strings.Contains(fmt.Sprint(err), "a metric has no labels") {
		t.Errorf("got error %v for the weights of a metric", err)
	}
}

func TestChangeOfWeightsRecomputes(t *testing.T) {
	current, err := weightedSchema("null", "null")
	graphtest.Must(t, err)

	before := "unset"
	for _, c := range [][2]string{
		{"{up: 1, down: -1}", `{"down":-1,"up":1}`},
		{"{up: 1, down: -2}", `{"down":-2,"up":1}`},
		{"{1: -1000000, true: 0, 👍: 1000000}", `{"1":-1000000,"true":0,"👍":1000000}`},
		{"null", "unset"},
	} {
		file, err := weightedSchema(c[0], c[0])
		graphtest.Must(t, err)
		next, err := current.Successor(file)
		graphtest.Must(t, err)

		want := fmt.Sprintf("~ change metric user.karma: weights %s -> %s; ~ recompute metric user.karma; "+
			"~ change ranking best: weights %[1]s -> %[2]s", before, c[1])
		if got := strings.Join(next.Diff(current), "; "); got != want {
			t.Errorf("got diff %q, want %q", got, want)
		}
		if len(next.DerivedAddedSince(current)) != 1 || len(next.DiffByName(current)) != 2 {
			t.Errorf("%s: the counter is not new, or the diff by name is wrong: %q", c[0], next.DiffByName(current))
		}
		for _, d := range current.Rankings() {
			if next.HasRanking(d) {
				t.Errorf("%s: ranking %s has kept its key", c[0], d.Name)
			}
		}

		shown, err := graph.ParseSchema([]byte(next.YAML()))
		graphtest.Must(t, err)
		current, err = graph.DecodeSchema(next.Encode())
		graphtest.Must(t, err)
		for _, same := range []*graph.Schema{file, shown} {
			if again, err := current.Successor(same); again != current {
				t.Errorf("%s: applying the schema again changed it (error %v)", c[0], err)
			}
		}
		before = c[1]
	}
}

func TestWeightsInWindowRequireOneLabel(t *testing.T) {
	window := []string{"count: voted_by,", "count: voted_by, window: 1d,"}
	many := []string{"labels: one", "labels: many"}

	_, err := weightedSchema("null", "{up: 1}", append(window, many...)...)
	if err == nil || !strings.Contains(err.Error(), "rankings[best].window") ||
		!strings.Contains(err.Error(), "an edge type of its own") {
		t.Errorf("got %v, want an error with the field and a remedy", err)
	}

	// Any two of the three options may be combined.
	_, err = weightedSchema("null", "{up: 1}", window...)
	graphtest.Must(t, err)
	_, err = weightedSchema("null", "{up: 1}", many...)
	graphtest.Must(t, err)
	_, err = weightedSchema("{up: 1}", "null", append(window, many...)...)
	graphtest.Must(t, err)
}
