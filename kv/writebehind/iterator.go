package writebehind

import (
	"bytes"

	"github.com/lianadb/liana/kv"
)

// A direction is the step from one element of a sorted slice to the next one that an iterator visits.
type direction int

const (
	forward  direction = 1
	backward direction = -1
)

// mergingIterator shows the stored keys of a span with the writes of a batch applied.
type mergingIterator struct {
	writes *writeSet
	merger *kv.Merger
	dir    direction

	// Each of the two sources is at the current key if it has that key, and otherwise at its next key in dir.
	stored      kv.Iterator
	storedValid bool
	points      []pointRef // those in the span
	at          int        // index in points; out of range if none is left

	key    []byte
	change change // of key
	valid  bool
}

func (it *mergingIterator) First() bool { return it.seek(forward, it.stored.First(), 0) }

func (it *mergingIterator) Last() bool { return it.seek(backward, it.stored.Last(), len(it.points)-1) }

func (it *mergingIterator) SeekGE(key []byte) bool {
	return it.seek(forward, it.stored.SeekGE(key), it.writes.search(it.points, key))
}

func (it *mergingIterator) SeekLT(key []byte) bool {
	return it.seek(backward, it.stored.SeekLT(key), it.writes.search(it.points, key)-1)
}

func (it *mergingIterator) Next() bool {
	if !it.valid {
		return false
	}
	if it.dir == backward && !it.SeekGE(it.key) {
		return false
	}

	it.skipKey()
	return it.findKey()
}

func (it *mergingIterator) Prev() bool {
	if !it.valid {
		return false
	}
	if it.dir == forward {
		return it.SeekLT(it.key)
	}

	it.skipKey()
	return it.findKey()
}

// seek starts an iteration at the given positions of the sources.
func (it *mergingIterator) seek(dir direction, storedValid bool, at int) bool {
	it.dir = dir
	it.storedValid = storedValid
	it.at = at
	return it.findKey()
}

// findKey moves to the nearest key of either source that the batch has not deleted.
func (it *mergingIterator) findKey() bool {
	for {
		key := it.nearestKey()
		if key == nil {
			it.valid = false
			return false
		}

		it.key = append(it.key[:0], key...)
		it.change = it.writes.find(it.key)
		if !it.change.deletes() {
			it.valid = true
			return true
		}

		it.skipKey()
	}
}

// nearestKey returns the key of the source that comes first, or nil at the end or after an error.
func (it *mergingIterator) nearestKey() []byte {
	point := it.pointKey()
	if !it.storedValid {
		if it.stored.Error() != nil {
			return nil
		}
		return point
	}

	stored := it.stored.Key()
	if point != nil && direction(bytes.Compare(stored, point)) == it.dir {
		return point
	}
	return stored
}

// pointKey returns the key of the next point, or nil if none is left.
func (it *mergingIterator) pointKey() []byte {
	if it.at < 0 || it.at >= len(it.points) {
		return nil
	}
	return it.writes.key(it.points[it.at].index)
}

// skipKey moves both sources past the current key.
func (it *mergingIterator) skipKey() {
	for bytes.Equal(it.pointKey(), it.key) {
		it.at += int(it.dir)
	}

	if !it.isStored() {
		return
	}
	if it.dir == forward {
		it.storedValid = it.stored.Next()
	} else {
		it.storedValid = it.stored.Prev()
	}
}

// isStored reports whether the current key existed before the batch.
func (it *mergingIterator) isStored() bool {
	return it.storedValid && bytes.Equal(it.stored.Key(), it.key)
}

func (it *mergingIterator) Key() []byte {
	if !it.valid {
		return nil
	}
	return it.key
}

func (it *mergingIterator) Value() ([]byte, error) {
	if !it.valid {
		return nil, it.stored.Error()
	}
	if it.change.replaced || !it.isStored() {
		return it.change.apply(it.merger, it.key, nil)
	}

	stored, err := it.stored.Value()
	if err != nil {
		return nil, err
	}
	if stored == nil {
		stored = []byte{}
	}
	return it.change.apply(it.merger, it.key, stored)
}

func (it *mergingIterator) Error() error { return it.stored.Error() }

func (it *mergingIterator) Close() error {
	it.valid = false
	return it.stored.Close()
}
