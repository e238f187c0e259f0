package countcopy

import (
	"testing"

	"github.com/lianadb/liana/graph"
)

func TestMetricWithExpiryHasNoCopy(t *testing.T) {
	views := column{lookup: viewsPage()[0]}
	record := make([]uint32, views.width())

	for expireAt, want := range map[int64]bool{0: true, 1_800_000_000_000_000: false} {
		views.encode(record, &graph.LookupResult{Found: true, Value: 50, Time: expireAt})
		if known := views.decode(record, new(graph.LookupResult), nil); known != want {
			t.Errorf("expiry %d: the copy has the value: got %v, want %v", expireAt, known, want)
		}
	}
}
