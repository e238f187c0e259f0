package counter

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/google/btree"

	"github.com/lianadb/liana/kv"
)

// queueDegree is the fan-out of the tree of pending writes.
const queueDegree = 32

// queue stores one time-ordered priority queue for each slot. Each entry is a key of the form prefix | kind
// | time | suffix. For each slot, memory holds only a lower bound on the time of the oldest entry. The
// bound avoids a storage read when no entry is due, and lets scans skip the tombstones of removed entries.
type queue struct {
	keys    keySpace
	kind    byte
	view    kv.Reader
	pending *btree.BTreeG[queueWrite] // writes since the last batch
	// bounds[i] is a lower bound on the time of the oldest entry in slot keys.first+i.
	bounds []int64
	// lowest is the index of the smallest element of bounds, or of the first one if there is a tie.
	// It is valid only if lowestKnown is true.
	lowest      int
	lowestKnown bool
	lower       []byte
	upper       []byte
}

type queueWrite struct {
	key     []byte
	deleted bool
}

type entry struct {
	time   int64
	suffix []byte
}

// openQueue opens the queue stored in view and loads the time of each slot's oldest entry.
func openQueue(keys keySpace, kind byte, view kv.Reader) (*queue, error) {
	q := &queue{
		keys: keys, kind: kind, view: view,
		pending: btree.NewG(queueDegree, func(a, b queueWrite) bool { return bytes.Compare(a.key, b.key) < 0 }),
		bounds:  slices.Repeat([]int64{Never}, keys.slots()),
	}
	if err := q.loadBounds(); err != nil {
		return nil, fmt.Errorf("load the expiry queue for counters or request IDs (queue %d): %w", kind, err)
	}
	return q, nil
}

// loadBounds sets q.bounds to the time of each slot's oldest entry. It uses one iterator for all
// slots, because creating an iterator costs much more than a seek.
func (q *queue) loadBounds() (err error) {
	it, err := q.view.NewIter(kv.Span{
		Lower: q.keys.appendPrefix(nil, q.keys.first, q.kind), Upper: q.keys.appendPrefix(nil, q.keys.end-1, q.kind+1),
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for slot := q.keys.first; slot < q.keys.end; slot++ {
		q.lower = binary.BigEndian.AppendUint64(q.keys.appendPrefix(q.lower[:0], slot, q.kind), 0)
		// One seek passes any number of empty slots.
		if behind := slot == q.keys.first || bytes.Compare(it.Key(), q.lower) < 0; behind && !it.SeekGE(q.lower) {
			break
		}
		switch key := it.Key(); {
		case !bytes.HasPrefix(key, q.lower[:len(q.lower)-8]): // this slot's queue is empty
		case len(key) < len(q.lower):
			return kv.Corruptionf("expiry queue key %x is too short", key)
		default:
			*q.bound(slot) = q.entry(slot, key).time
		}
	}
	return it.Error()
}

func (q *queue) bound(slot uint16) *int64 { return &q.bounds[slot-q.keys.first] }

func (q *queue) key(slot uint16, time int64, suffix ...[]byte) []byte {
	key := q.keys.appendPrefix(make([]byte, 0, 64), slot, q.kind) // Most keys fit without growing.
	key = binary.BigEndian.AppendUint64(key, uint64(time))
	for _, t := range suffix {
		key = append(key, t...)
	}
	return key
}

func (q *queue) add(slot uint16, time int64, suffix ...[]byte) {
	q.pending.ReplaceOrInsert(queueWrite{key: q.key(slot, time, suffix...)})
	if b := q.bound(slot); time < *b {
		*b, q.lowestKnown = time, false
	}
}

// remove deletes an entry. That cannot make the slot's oldest entry older, so the lower bound in
// q.bounds stays valid.
func (q *queue) remove(slot uint16, time int64, suffix ...[]byte) {
	q.pending.ReplaceOrInsert(queueWrite{key: q.key(slot, time, suffix...), deleted: true})
}

// pop removes and returns up to limit entries of slot with time <= until, oldest first. It does
// nothing unless the oldest entry has time <= trigger.
func (q *queue) pop(slot uint16, trigger, until int64, limit int) ([]entry, error) {
	b := q.bound(slot)
	if *b > trigger || *b == Never {
		return nil, nil
	}
	q.lowestKnown = false
	keys, err := q.scan(slot, limit+1, until)
	if err != nil {
		return nil, err
	}
	var popped []entry
	for i, key := range keys {
		e := q.entry(slot, key)
		// Stop at the first entry that is not being removed. It is now the slot's oldest entry, so save
		// its time as the slot's lower bound.
		if *b = e.time; e.time > until || i == limit || (i == 0 && e.time > trigger) {
			return popped, nil
		}
		q.pending.ReplaceOrInsert(queueWrite{key: key, deleted: true})
		popped = append(popped, e)
	}
	*b = Never
	return popped, nil
}

func (q *queue) minBound() (i int, bound int64) {
	if !q.lowestKnown {
		q.lowest, q.lowestKnown = slices.Index(q.bounds, slices.Min(q.bounds)), true
	}
	return q.lowest, q.bounds[q.lowest]
}

// scan returns the keys of the n oldest entries of slot, in order, including pending writes.
// The result is complete only up to the first entry that is later than until.
func (q *queue) scan(slot uint16, n int, until int64) ([][]byte, error) {
	q.lower = q.keys.appendPrefix(q.lower[:0], slot, q.kind)
	q.lower = binary.BigEndian.AppendUint64(q.lower, uint64(*q.bound(slot)))
	q.upper = q.keys.appendPrefix(q.upper[:0], slot, q.kind+1)
	var found [][]byte
	q.pending.AscendRange(queueWrite{key: q.lower}, queueWrite{key: q.upper}, func(w queueWrite) bool {
		if !w.deleted {
			found = append(found, w.key)
		}
		return w.deleted || len(found) < n && q.scannedTime(w.key) <= until
	})
	stored, err := q.scanView(n, until)
	if err != nil {
		return nil, fmt.Errorf("scan the expiry queue for counters or request IDs (queue %d) of slot %d: %w", q.kind, slot, err)
	}
	found = append(found, stored...)
	slices.SortFunc(found, bytes.Compare)
	return found[:min(n, len(found))], nil
}

// scanView returns the first n stored keys in [q.lower, q.upper) that have no pending write. It
// stops early at the first key whose expiry time is after until, and includes that key in the result.
func (q *queue) scanView(n int, until int64) (found [][]byte, err error) {
	it, err := q.view.NewIter(kv.Span{Lower: q.lower, Upper: q.upper})
	if err != nil {
		return nil, err
	}
	defer func() {
		if e := it.Close(); err == nil {
			err = e
		}
	}()
	for ok := it.First(); ok; ok = it.Next() {
		if q.pending.Has(queueWrite{key: it.Key()}) {
			continue
		}
		if len(it.Key()) < len(q.lower) {
			return nil, kv.Corruptionf("expiry queue key %x is too short", it.Key())
		}
		if found = append(found, bytes.Clone(it.Key())); len(found) == n || q.scannedTime(it.Key()) > until {
			break
		}
	}
	return found, it.Error()
}

// scannedTime returns the time of a key in [q.lower, q.upper).
func (q *queue) scannedTime(key []byte) int64 {
	return int64(binary.BigEndian.Uint64(key[len(q.lower)-8:]))
}

// entry decodes a key whose length has already been validated.
func (q *queue) entry(slot uint16, key []byte) entry {
	q.lower = q.keys.appendPrefix(q.lower[:0], slot, q.kind)
	rest := key[len(q.lower):]
	return entry{time: int64(binary.BigEndian.Uint64(rest)), suffix: rest[8:]}
}

func (q *queue) writeBatch(b kv.Batch) (err error) {
	q.pending.Ascend(func(w queueWrite) bool {
		if w.deleted {
			err = b.Delete(w.key)
		} else {
			err = b.Set(w.key, nil)
		}
		return err == nil
	})
	return err
}

func (q *queue) batchCommitted(view kv.Reader) {
	q.view = view
	q.pending.Clear(true)
}
