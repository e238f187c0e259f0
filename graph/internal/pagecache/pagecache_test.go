package pagecache

import (
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/lianadb/liana/edgelist"
	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/testscale"
)

// A new versionRange hides the cached pages of one shard and does not affect other shards.
func TestRangesIsolatePages(t *testing.T) {
	c := New(1 << 20)
	first, other := c.NewRange(), c.NewRange()
	k, l := Key{id: 1}, Key{id: 2}
	c.Replace(k, nil, first+3)
	c.Replace(l, nil, other+3)
	next := c.NewRange()
	for _, v := range []struct {
		what  string
		k     Key
		cut   Version
		known bool
	}{
		{"same version", k, first + 3, true},
		{"later version", k, first + 9, true},
		{"earlier version", k, first + 2, false},
		{"next versionRange", k, next + 9, false},
		{"another shard", l, other + 9, true},
	} {
		if _, known := c.Get(v.k, v.cut); known != v.known {
			t.Errorf("%s: known = %v, want the opposite", v.what, known)
		}
	}
	if c.WasRead(k, next) || !c.WasRead(l, other) {
		t.Error("WasRead must be true only in the page's own versionRange")
	}
}

func TestWasReadIgnoresWrites(t *testing.T) {
	c, k := New(1<<20), Key{id: 1}
	var latest atomic.Uint64
	for _, step := range []struct {
		name string
		do   func()
		want bool
	}{
		{"FillForWrite", func() { c.FillForWrite(k, nil, 0, &latest) }, false},
		{"GetForWrite", func() { c.GetForWrite(k, 0) }, false},
		{"Replace of an unread page", func() { c.Replace(k, nil, 0) }, false},
		{"Get", func() { c.Get(k, 0) }, true},
		{"Replace of a read page", func() { c.Replace(k, nil, 0) }, true},
		{"Drop", func() { c.Drop(k) }, false},
		{"Replace after Drop", func() { c.Replace(k, nil, 0) }, false},
		{"Fill", func() { c.Fill(k, nil, 0, &latest) }, true},
	} {
		step.do()
		if c.WasRead(k, 0) != step.want {
			t.Errorf("after %s: WasRead = %t, want %t", step.name, !step.want, step.want)
		}
	}
}

// A write that starts during a scan may have added a list that the scan did not see.
func TestOutdatedScanIsIgnored(t *testing.T) {
	c, added := New(1<<30), Key{id: 1}
	var latest atomic.Uint64
	from, _ := c.FillCount(added, 0, 0, &latest)
	latest.Add(1)
	c.Drop(added)
	c.FillScan(added, from, 100, []VertexCount{{ID: 1}}, 0, &latest)
	if n, known := c.Count(added, 1); known {
		t.Errorf("Count returned the outdated count %d", n)
	}
}

// Scans more than doubled the cost of the reads that were already queuing on a node with empty caches.
func TestScansAreRareWhileOtherMissesWait(t *testing.T) {
	countScans := func(otherMisses int) (scans int) {
		c, latest := New(1<<30), new(atomic.Uint64)
		for range 1 + otherMisses {
			c.BeginMiss()
		}

		for id := range uint64(1000) {
			if _, scan := c.FillCount(Key{id: id}, 1, 0, latest); scan {
				scans++
				c.ChargeScan(64 << 10)
			}
		}
		return scans
	}

	if idle, busy := countScans(0), countScans(runtime.GOMAXPROCS(0)); busy < idle/10 || busy > idle/5 {
		t.Errorf("got %d scans on a busy node and %d on an idle one, want about an eighth as many", busy, idle)
	}
}

func TestCountTableMatchesMap(t *testing.T) {
	table, rng, model := new(countTable), rand.New(rand.NewPCG(1, 2)), map[graph.Vertex]uint64{}
	values := []uint64{0, 1, 2043, 2044, 2045, 2048, 1 << 40, UnknownCount}
	for range 20 {
		for range 300 {
			v, n := graph.Vertex{ID: rng.Uint64N(500)}, values[rng.IntN(len(values))]
			table, model[v] = table.set(v, n), n
		}
		for id := range uint64(100) {
			table.get(graph.Vertex{ID: id})
		}
		table = table.evicted()
		for v, want := range model {
			if v.ID >= 100 && !table.contains(v) {
				delete(model, v)
			} else if n := table.get(v); n != want {
				t.Fatalf("get(%d) = %d; want %d", v.ID, n, want)
			}
		}
	}
}

// Readers take no lock. While tables change, grow and shrink, each count must be that of the reader's version.
func TestConcurrentCountsMatchTheirVersion(t *testing.T) {
	var keys []Key
	for id := uint64(0); len(keys) < 100; id++ {
		if k := (Key{id: id}); k.slot() == 0 {
			keys = append(keys, k)
		}
	}
	countAt := func(i int, version uint64) uint64 { return (version + uint64(i)) % 5 * 1000 }
	for _, bytes := range []int{12 << 20, 1 << 30} {
		c := New(bytes)
		var latest, published atomic.Uint64
		var done atomic.Bool
		var readers sync.WaitGroup
		for range 3 {
			readers.Go(func() {
				for !done.Load() {
					version, i := published.Load(), rand.IntN(len(keys))
					if n, known := c.Count(keys[i], Version(version)); !known {
						c.FillCount(keys[i], countAt(i, version), Version(version), &latest)
					} else if want := countAt(i, version); n != want {
						t.Errorf("count %d of version %d is %d, want %d", i, version, n, want)
						return
					}
					if rand.IntN(200) == 0 {
						runtime.Gosched()
					}
				}
			})
		}
		for range 2000 {
			version := latest.Add(1)
			for i, k := range keys {
				if rand.IntN(10) == 0 {
					c.Drop(k)
				} else {
					c.SetCount(k, countAt(i, version), Version(version))
				}
			}
			published.Store(version)
			runtime.Gosched()
		}
		done.Store(true)
		readers.Wait()
	}
}

func TestPagesAndCountsShareTheMemoryLimit(t *testing.T) {
	testscale.SkipRace(t, "the test has one goroutine")
	const limit = 4 << 20
	c, hot := New(limit), Key{id: 1 << 40}
	var latest atomic.Uint64
	c.Fill(hot, nil, 0, &latest)
	for id := range uint64(90_000) {
		c.Fill(Key{id: id}, nil, 0, &latest)
		if _, known := c.Get(hot, 0); !known {
			t.Fatal("a page that is in use was evicted")
		}
	}
	for id := range uint64(300_000) {
		c.FillCount(Key{id: id}, 1, 0, &latest)
	}
	if n := c.Stats().Bytes; n > limit*101/100 || n < limit/4 {
		t.Errorf("the cache holds %d bytes, limit is %d", n, limit)
	}
}

func TestWriteOnlyLeavesDoNotFlushTheCache(t *testing.T) {
	leaf, err := edgelist.DecodePage([]byte{3, 0}) // an empty by-id leaf
	if err != nil {
		t.Fatal(err)
	}
	c, latest := New(1<<20), new(atomic.Uint64)
	key := func(i int) Key { return Key{id: uint64(i), page: 1} }
	const filled, leaves = 50_000, 20_000 // The cache has room for 16,000 pages.
	for i := range filled {
		c.FillForWrite(key(i), nil, 0, latest)
	}
	for i := range leaves {
		c.FillForWrite(key(filled+i), leaf, 0, latest)
	}
	for i := filled - 100; i < filled; i++ {
		if _, known := c.GetForWrite(key(i), 0); !known {
			t.Fatalf("page %d was evicted", i)
		}
		c.Replace(key(i), leaf, 1)
		if page, known := c.GetForWrite(key(i), 1); known && page == nil {
			t.Fatalf("page %d is outdated after Replace", i)
		}
	}
}
