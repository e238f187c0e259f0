package pagecache

import "testing"

// A new epoch hides the cached pages of one shard and does not affect other shards.
func TestEpochsIsolatePages(t *testing.T) {
	c := New(1 << 20)
	first, other := c.NewEpoch(), c.NewEpoch()
	k, l := Key{id: 1}, Key{id: 2}
	c.Replace(k, nil, first+3)
	c.Replace(l, nil, other+3)
	next := c.NewEpoch()
	for _, v := range []struct {
		what  string
		k     Key
		cut   uint64
		known bool
	}{
		{"same generation", k, first + 3, true},
		{"later generation", k, first + 9, true},
		{"earlier generation", k, first + 2, false},
		{"next epoch", k, next + 9, false},
		{"another shard", l, other + 9, true},
	} {
		if _, known := c.Get(v.k, v.cut); known != v.known {
			t.Errorf("%s: known = %v, want the opposite", v.what, known)
		}
	}
	if c.Contains(k, next) || !c.Contains(l, other) {
		t.Error("Contains must be true only in the page's own epoch")
	}
}
