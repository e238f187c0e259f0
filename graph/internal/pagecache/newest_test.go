package pagecache

import "testing"

func TestNewestBelongsToOneVersionOfAHead(t *testing.T) {
	c, k := New(1<<20), Key{id: 1}
	first := c.NewRange()

	const unknown = -1
	for _, step := range []struct {
		name   string
		do     func()
		reader Version
		want   int64
	}{
		{"head is not cached", func() { c.SetNewest(k, 10, first+3) }, first + 3, unknown},
		{"time is not set", func() { c.Replace(k, nil, first+3) }, first + 3, unknown},
		{"set by an older reader", func() { c.SetNewest(k, 20, first+2) }, first + 3, unknown},
		{"set by a newer reader", func() { c.SetNewest(k, 30, first+4) }, first + 3, 30},
		{"read by an older reader", func() {}, first + 2, unknown},
		{"read in another range", func() {}, c.NewRange() + 3, unknown},
		{"head is replaced", func() { c.Replace(k, nil, first+5) }, first + 5, unknown},
		{"set again", func() { c.SetNewest(k, 40, first+5) }, first + 5, 40},
		{"head is evicted", func() { c.Evict(k) }, first + 5, unknown},
	} {
		step.do()

		var b NewestBatch
		b.Add(k, step.reader)
		b.Read(c)
		got, known := b.Result(0)
		if !known {
			got = unknown
		}
		if got != step.want {
			t.Errorf("%s: got %d, want %d", step.name, got, step.want)
		}
	}
}

func TestNewestBatchFindsEachHead(t *testing.T) {
	const heads = 1000
	c := New(1 << 20)
	c.seed = 1 // Keys with equal hashes would evict each other.

	var b NewestBatch
	for i := range heads {
		k := Key{id: uint64(i)}
		c.Replace(k, nil, 0)
		if i%3 != 0 {
			c.SetNewest(k, int64(i), 0)
		}
		b.Add(k, 0)
	}
	b.Read(c)

	for i := range heads {
		k := Key{id: uint64(i)}
		time, known := b.Result(i)
		if known != (i%3 != 0) {
			t.Errorf("head %d: known = %t, want the opposite", i, known)
		}
		if known && time != int64(i) {
			t.Errorf("head %d: got the time %d", i, time)
		}

		if c.WasRead(k, 0) != known {
			t.Errorf("head %d: it must count as read only if its time was found", i)
		}
		if _, known := c.Get(k, 0); !known {
			t.Errorf("head %d is no longer cached", i)
		}
	}
}
