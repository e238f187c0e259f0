package pagecache

import "testing"

// A shard whose state is replaced knows nothing of what was cached of it, and the other
// shards of the node still know theirs.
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
		{"the view of the cut", k, first + 3, true},
		{"a later view", k, first + 9, true},
		{"an older view", k, first + 2, false},
		{"the state in its place", k, next + 9, false},
		{"another shard", l, other + 9, true},
	} {
		if _, known := c.Get(v.k, v.cut); known != v.known {
			t.Errorf("%s: known %v", v.what, known)
		}
	}
	if c.Contains(k, next) || !c.Contains(l, other) {
		t.Error("a page is held for another epoch than its own")
	}
}
