package api

import (
	"strings"
	"testing"

	"github.com/lianadb/liana/graph"
)

func TestSumNeedsConfirmationIfStoredValuesCannotBeSearched(t *testing.T) {
	parse := func(noteMetrics, userMetrics string) *graph.Schema {
		s, err := graph.ParseSchema([]byte(`
vertices: [{name: note, metrics: [` + noteMetrics + `]}, {name: user, metrics: [` + userMetrics + `]}]
edges: [{name: published, from: user, to: note}, {name: like, from: user, to: note}]`))
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	current := parse("{name: views}", "")

	// The service has no room for a scan. Only a metric that already exists can have values.
	var s adminService
	for sum, want := range map[string]bool{"views": true, "shares": false, "like": false} {
		next, err := current.Successor(
			parse("{name: views}, {name: shares}", "{name: received, derived: {sum: "+sum+", over: published}}"))
		if err != nil {
			t.Fatal(err)
		}

		reason, err := s.checkSummands(t.Context(), current, next)
		if err != nil || strings.Contains(reason, "wrap around") != want {
			t.Errorf("sum of %s: got the reason %q and error %v, want a reason = %v", sum, reason, err, want)
		}
	}
}
