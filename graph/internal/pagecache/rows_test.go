package pagecache

import (
	"encoding/binary"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync/atomic"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// rowKeyOf returns a storage key of 12 bytes, which starts with its slot.
func rowKeyOf(i uint64) []byte {
	return fmt.Appendf(binary.BigEndian.AppendUint16(nil, uint16(i%500)), "%010d", i)
}

// Readers of old and current snapshots share a cache while batches are written, rows are evicted and
// the shard's state is replaced.
func TestRowsMatchTheirViews(t *testing.T) {
	type snapshot struct {
		version Version
		rows    map[string]string
	}
	const maxBytes = 96 << 10
	c, r := New(maxBytes), rand.New(rand.NewPCG(1, 1))
	randomKey := func() []byte { return rowKeyOf(r.Uint64N(1500)) }
	var latest atomic.Uint64
	var snapshots []snapshot
	hits := 0
	for batch := range 100 {
		rows := map[string]string{}
		if batch%25 == 0 {
			latest.Store(uint64(c.NewRange()))
		} else {
			maps.Copy(rows, snapshots[batch-1].rows)
		}
		snapshots = append(snapshots, snapshot{Version(latest.Add(1)), rows})
		for range 200 {
			key, row := randomKey(), fmt.Sprint(10 + r.IntN(90))[:r.IntN(3)]
			rows[string(key)] = row
			c.ReplaceRow(key, []byte(row), Version(latest.Load()))
		}
		for range 1000 {
			s, key := snapshots[max(0, batch-r.IntN(2))], randomKey()
			want := s.rows[string(key)]
			switch got, known := c.GetRow(nil, key, s.version); {
			case !known:
				c.FillRow(key, []byte(want), s.version)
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

func TestRowsMayUseTheWholeCache(t *testing.T) {
	testscale.SkipRace(t, "the test has one goroutine")
	const limit, rows = 8 << 20, 80_000 // Each row takes 82 bytes.
	c, latest := New(limit), new(atomic.Uint64)

	// The cache is full of pages that nobody reads again.
	for id := range uint64(200_000) {
		c.Fill(Key{id: id}, nil, 0, latest)
	}

	misses := 0
	for range 8 {
		misses = 0
		for i := range rows {
			key := rowKeyOf(uint64(i))
			if _, known := c.GetRow(nil, key, 0); !known {
				c.FillRow(key, make([]byte, 11), 0)
				misses++
			}
		}
	}
	if misses > rows/20 {
		t.Errorf("the last pass over %d rows had %d misses", rows, misses)
	}
}

func TestUniqueKeysDoNotEvictPagesThatAreReadOften(t *testing.T) {
	testscale.SkipRace(t, "the test has one goroutine")
	latest := new(atomic.Uint64)
	receipt := func(c *Cache, i uint64) { c.FillRow(rowKeyOf(i), nil, 0) }
	stringID := func(c *Cache, i uint64) { c.PutStringID(graph.Vertex{ID: i}, fmt.Sprint("user ", i)) }

	// The cache has room for about 60,000 entries.
	const limit, pages = 4 << 20, 30_000
	for _, tc := range []struct {
		name     string
		add      func(*Cache, uint64)
		interval uint64 // the number of keys between two reads of a page
	}{
		{"receipts", receipt, 200_000},
		{"string IDs", stringID, 200_000},
		// A key that is used twice is admitted, so a page stays only if it is read before the cache has turned over.
		{"retried receipts", func(c *Cache, i uint64) { receipt(c, i); receipt(c, i) }, 10_000},
	} {
		c := New(limit)
		for id := range uint64(pages) {
			c.Fill(Key{id: id}, nil, 0, latest)
		}

		evicted := 0
		for i := range uint64(400_001) {
			for id := uint64(0); i%tc.interval == 0 && id < pages; id++ {
				if _, known := c.Get(Key{id: id}, 0); !known {
					c.Fill(Key{id: id}, nil, 0, latest)
					evicted++
				}
			}
			tc.add(c, i)
		}

		// Keys with equal hashes evict each other, which happens in about one run of ten.
		if evicted > 10 {
			t.Errorf("%s have evicted %d pages", tc.name, evicted)
		}
		if n := c.Stats().Bytes; n > limit {
			t.Errorf("with %s, the cache holds %d bytes, and its limit is %d", tc.name, n, limit)
		}
	}
}

func TestRowThatIsTooLargeReplacesItsCachedCopy(t *testing.T) {
	c, key := New(1<<20), rowKeyOf(1)
	c.FillRow(key, []byte("small"), 0)
	c.ReplaceRow(key, make([]byte, chunkBytes), 1)
	if row, known := c.GetRow(nil, key, 1); known {
		t.Errorf("the cache returned a row of %d bytes", len(row))
	}
}
