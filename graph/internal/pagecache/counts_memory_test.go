package pagecache

import (
	"bytes"
	"sync/atomic"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv/kvtest/testscale"
)

// fillSlots caches n counts in a range of slots, and returns their keys.
func fillSlots(c *Cache, first, last graph.Slot, n int) (keys []Key) {
	for id := uint64(0); len(keys) < n; id++ {
		if key := (Key{id: id}); first <= key.slot() && key.slot() <= last {
			c.FillCount(key, 1, 0, 0)
			keys = append(keys, key)
		}
	}
	return keys
}

func countKnown(c *Cache, keys []Key) (n int) {
	for _, key := range keys {
		if _, known := c.Count(key, 0); known {
			n++
		}
	}
	return n
}

func TestAnyShareOfTheSlotsUsesAllMemory(t *testing.T) {
	testscale.SkipRace(t, "the test has one goroutine")
	const limit, counts = 4 << 20, 110_000

	for _, slots := range []graph.Slot{graph.NumSlots, graph.NumSlots / 4, graph.NumSlots / 16} {
		c := New(limit)
		if known := countKnown(c, fillSlots(c, 0, slots-1, counts)); known != counts {
			t.Errorf("%d slots have kept %d of %d counts, in %d bytes", slots, known, counts, c.Stats().Bytes)
		}

		fillSlots(c, 0, slots-1, 4*counts)
		if bytes := c.Stats().Bytes; bytes > limit*2/3 || bytes < limit*6/10 {
			t.Errorf("%d full slots have %d bytes, want nearly two thirds of %d", slots, bytes, limit)
		}
	}
}

func TestLaterSlotsTakeMemoryFromEarlierOnes(t *testing.T) {
	testscale.SkipRace(t, "the test has one goroutine")
	const limit, counts = 2 << 20, 40_000

	c := New(limit)
	fillSlots(c, 0, 511, 5*counts)
	if known := countKnown(c, fillSlots(c, 1024, 1535, counts)); known != counts || c.Stats().Bytes > limit*2/3 {
		t.Errorf("the later slots have kept %d of %d counts, and all have %d bytes", known, counts, c.Stats().Bytes)
	}

	c.DropCounts(0, graph.NumSlots-1)
	if bytes, slots := c.Stats().Bytes, c.usedSlots.Load(); bytes != 0 || slots != 0 {
		t.Errorf("%d bytes remain in %d slots", bytes, slots)
	}
}

func TestCopiesTakeMemoryFromFullReplicas(t *testing.T) {
	testscale.SkipRace(t, "the test has one goroutine")
	const limit, copies = 4 << 20, 40_000

	c := New(limit)
	version := c.NewRange()
	var copied []Key
	for id := range uint64(2_000_000) {
		if key := (Key{id: id}); key.slot() < 1024 {
			c.FillCount(key, 1, version, version)
		} else if key.slot() < 2048 && len(copied) < copies {
			copied = append(copied, key)
		}
	}

	for _, key := range copied {
		c.StoreCopy(key.vertex(), []Count{{key, 1}}, copies)
	}
	if n, _ := c.CopySize(); n != copies || c.Stats().Bytes > limit*2/3 {
		t.Errorf("got %d of %d copies, and %d bytes in all", n, copies, c.Stats().Bytes)
	}
}

func TestEntriesShareMemoryWithPages(t *testing.T) {
	testscale.SkipRace(t, "the test has one goroutine")
	const limit = 8 << 20
	c, hot := New(limit), [3]uint64{1 << 40}
	c.PutEntry(hot, []byte("hot"))

	get := func(key [3]uint64) []byte {
		value, _ := c.GetEntry(nil, key)
		return value
	}
	for id := range uint64(20_000) {
		value := bytes.Repeat([]byte{byte(id)}, int(1+id*id%3000))
		c.PutEntry([3]uint64{id % 15_000, 1, 2}, value)

		if string(get(hot)) != "hot" {
			t.Fatalf("the entry in use is gone after %d others", id)
		}
		if id%7 == 0 && !bytes.Equal(get([3]uint64{id % 15_000, 1, 2}), value) {
			t.Fatalf("entry %d is wrong", id)
		}
	}
	if all, entries := c.Stats().Bytes, c.EntryBytes(); all > limit || entries > all || entries < limit*8/10 {
		t.Errorf("the entries have %d of %d bytes, limit is %d", entries, all, limit)
	}

	c.Evict(entryKey(hot))
	var latest atomic.Uint64
	for id := range uint64(500_000) {
		c.Fill(Key{id: id}, nil, 0, &latest)
	}
	if n := c.EntryBytes(); n != 0 {
		t.Errorf("%d bytes of unused entries remain beside newer pages", n)
	}
}
