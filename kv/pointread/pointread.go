// Package pointread reads many single rows of a snapshot with one iterator.
//
// Each Get of a storage engine opens every table that may have the key, and searches its index from the top. An
// iterator keeps the tables open, so keys that come in ascending order share that work.
package pointread

import (
	"bytes"

	"github.com/lianadb/liana/kv"
)

// A Finder is an iterator that can look for one key faster than with SeekGE, as by using Bloom filters.
type Finder interface {
	// Find moves to key, and reports whether it exists. The next move must be a seek or another Find.
	Find(key []byte) bool
}

// plainGets is the number of rows that a Reader reads before it opens an iterator, which costs more than a Get.
const plainGets = 4

// A Reader is a kv.Reader whose Get is cheapest for keys in ascending order. It is not safe for concurrent use.
type Reader struct {
	snapshot kv.Snapshot
	gets     int
	it       kv.Iterator // nil until gets exceeds plainGets
}

// Use makes r read from the given snapshot. Calling it again with the same snapshot keeps the iterator.
func (r *Reader) Use(snapshot kv.Snapshot) {
	if r.snapshot != snapshot {
		r.Close()
		r.snapshot = snapshot
	}
}

// Close releases the iterator, but does not close the snapshot.
func (r *Reader) Close() {
	if r.it != nil {
		_ = r.it.Close() // Get has already returned any error of the iterator.
	}
	*r = Reader{}
}

// Get implements kv.Reader.
func (r *Reader) Get(dst, key []byte) (_ []byte, err error) {
	if r.gets++; r.gets <= plainGets {
		return r.snapshot.Get(dst, key)
	}

	if r.it == nil {
		if r.it, err = r.snapshot.NewIter(kv.Span{}); err != nil {
			return dst, err
		}
	}

	if !r.find(key) {
		if err := r.it.Error(); err != nil {
			return dst, err
		}
		return dst, kv.ErrNotFound
	}

	value, err := r.it.Value()
	return append(dst, value...), err
}

func (r *Reader) find(key []byte) bool {
	if finder, ok := r.it.(Finder); ok {
		return finder.Find(key)
	}
	return r.it.SeekGE(key) && bytes.Equal(r.it.Key(), key)
}

// NewIter implements kv.Reader.
func (r *Reader) NewIter(span kv.Span) (kv.Iterator, error) { return r.snapshot.NewIter(span) }
