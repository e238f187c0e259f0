package bytecache

import (
	"fmt"
	"hash/crc64"
	"math/rand/v2"
	"testing"
)

// The cache returns the latest value or nothing, stays within its limit and keeps a hot entry. Each
// hash is shared by two keys.
func TestCacheMatchesMap(t *testing.T) {
	const maxBytes = 256 << 10
	c, model, r := New(maxBytes), map[string]string{}, rand.New(rand.NewPCG(1, 1))
	table := crc64.MakeTable(crc64.ECMA)
	hashOf := func(key []byte) uint64 { return crc64.Checksum(key[1:], table) }
	hot := []byte("hot")
	hotStripe, hits := &c[hashOf(hot)%numStripes], 0
	hotStripe.Put(hashOf(hot), hot, nil)
	for step := range 100_000 {
		key := fmt.Appendf(nil, "%d%d", r.IntN(2), r.IntN(10_000))
		hash := hashOf(key)
		s := c.Lock(hash)
		switch n := r.IntN(10); {
		case n == 0:
			s.Delete(hash)
			delete(model, string(key))
		case n < 5:
			value := fmt.Sprint(step)[r.IntN(2):]
			s.Put(hash, key, []byte(value), []byte("."))
			model[string(key)] = value + "."
			if got := s.Peek(hash, key); string(got) != value+"." {
				t.Fatalf("step %d: got %q directly after adding %q", step, got, value)
			}
		default:
			if got := s.Get(hash, key); got != nil && string(got) != model[string(key)] {
				t.Fatalf("step %d: got %q for key %s, want %q", step, got, key, model[string(key)])
			} else if got != nil {
				hits++
			}
		}
		s.Unlock()
		if hotStripe.Get(hashOf(hot), hot) == nil {
			t.Fatalf("step %d evicted the hot entry", step)
		}
	}
	size := 0
	for i := range c {
		size += c[i].young.size() + c[i].old.size()
	}
	if size > maxBytes || hits < 5000 {
		t.Errorf("got %d bytes and %d hits, want at most %d bytes and at least 5,000 hits", size, hits, maxBytes)
	}
}

// The length of a larger value would not fit in its record.
func TestHugeValueRemovesEntry(t *testing.T) {
	s, key := New(1<<30).Lock(1), []byte("key")
	defer s.Unlock()

	s.Put(1, key, []byte("small"))
	s.Put(1, key, make([]byte, 1<<16))
	if got := s.Get(1, key); got != nil {
		t.Errorf("got a value of %d bytes, want none", len(got))
	}
}
