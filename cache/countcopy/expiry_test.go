package countcopy

import (
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/store"
)

func TestMetricWithExpiryHasNoCopy(t *testing.T) {
	table, qs := newCluster(t).newTable(1<<20), viewsPage(1)
	plan := table.PlanCopies(qs)

	var reader store.CountReader
	for expireAt, want := range map[int64]bool{0: true, 1_800_000_000_000_000: false} {
		table.StoreCopy(plan, note(1), []graph.LookupResult{{Found: true, Value: 50, Time: expireAt}}, 1)

		rows, known := []store.CountRow{{Hash: note(1).Hash(), IsFresh: true}}, make([]bool, 1)
		reader.Plan(table, qs)
		reader.Read(table, qs[0].IDs, rows, make([]graph.LookupResult, 1), known)
		if known[0] != want {
			t.Errorf("expiry %d: the copy has the value: got %v, want %v", expireAt, known[0], want)
		}
	}
}
