package rowcache

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"sync/atomic"
	"testing"

	"github.com/lianadb/liana/graph/internal/pagecache"
)

// Readers of old and current snapshots share a cache while batches are written, rows are evicted and
// the shard's state is replaced.
func TestCacheMatchesSnapshots(t *testing.T) {
	type snapshot struct {
		version pagecache.Version
		rows    map[string]string
	}
	const maxBytes = 48 << 10
	c, ranges, r := New(maxBytes), pagecache.New(1<<20), rand.New(rand.NewPCG(1, 1))
	randomKey := func() []byte { return fmt.Append(nil, r.IntN(1500)) }
	var latest atomic.Uint64
	var snapshots []snapshot
	hits := 0
	for batch := range 100 {
		rows := map[string]string{}
		if batch%25 == 0 {
			latest.Store(uint64(ranges.NewRange()))
		} else {
			maps.Copy(rows, snapshots[batch-1].rows)
		}
		snapshots = append(snapshots, snapshot{pagecache.Version(latest.Add(1)), rows})
		for range 200 {
			key, row := randomKey(), fmt.Sprint(10 + r.IntN(90))[:r.IntN(3)]
			rows[string(key)] = row
			c.Replace(key, []byte(row), pagecache.Version(latest.Load()))
		}
		for range 1000 {
			s, key := snapshots[max(0, batch-r.IntN(2))], randomKey()
			want := s.rows[string(key)]
			switch got, known := c.Get(nil, key, s.version); {
			case !known:
				c.Fill(key, []byte(want), s.version, &latest)
			case string(got) != want:
				t.Fatalf("batch %d: row %s = %q, want %q", batch, key, got, want)
			default:
				hits++
			}
		}
	}
	if hits < 10_000 {
		t.Errorf("got %d hits, want at least 10,000", hits)
	}
}
