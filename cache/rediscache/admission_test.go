package rediscache

import (
	"fmt"
	"testing"

	"github.com/lianadb/liana/cache"
)

// Large entries are throttled only while Redis is evicting. Rows are always admitted.
func TestAdmissionThrottlesOnlyWhenFull(t *testing.T) {
	a := newAdmission()
	stored := func(k cache.Kind, size int) (n int) {
		for draw := range uint64(10_000) {
			if a.shouldStore(k, size, func() uint64 { return draw }) {
				n++
			}
		}
		return n
	}
	for i := range 2 * missesPerSample { // Misses on new keys do not count as evictions.
		a.recordMiss(fmt.Sprint("new ", i))
		a.recordStore(fmt.Sprint("new ", i))
	}
	if n := stored(cache.KindNewestEdges, 16_000); n != 10_000 {
		t.Errorf("admitted %d of 10,000 cached lists without evictions, want all", n)
	}
	for i := range missesPerSample { // A quarter of these keys were stored, so they count as evictions.
		a.recordMiss(fmt.Sprint("new ", i*8))
	}
	if long, short, row := stored(cache.KindNewestEdges, 16_000), stored(cache.KindNewestEdges, halfAdmissionBytes),
		stored(cache.KindCounts, 16_000); long > 200 || long == 0 || short < 4900 || short > 5100 || row != 10_000 {
		t.Errorf("admitted %d long lists, %d short lists and %d counts of 10,000 each; want few, half and all",
			long, short, row)
	}
	for i := range missesPerSample {
		a.recordMiss(fmt.Sprint("other ", i))
	}
	if n := stored(cache.KindNewestEdges, 16_000); n != 10_000 {
		t.Errorf("admitted %d of 10,000 cached lists after evictions stopped, want all", n)
	}
}
