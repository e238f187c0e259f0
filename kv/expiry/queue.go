package expiry

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/google/btree"

	"github.com/lianadb/liana/kv"
)

// Never is a time later than all others.
const Never = math.MaxInt64

// Grace is how long after an entry is due, in microseconds, CleanUp may remove it. The delay lets
// Sweep, which is more efficient, remove it first. It affects the replicated state.
const Grace = 5_000_000

// treeDegree is the fan-out of the tree of pending writes.
const treeDegree = 32

// EntryFunc receives one entry of a queue.
type EntryFunc func(slot uint16, time int64, name []byte) error

// Queue holds the queues of a shard's slots as buffered changes on top of the stored entries. For
// each slot, memory holds only a lower bound on the time of the oldest entry. The bound avoids a
// storage read when no entry is due, and lets scans skip the tombstones of removed entries. A Queue
// is not safe for concurrent use.
type Queue struct {
	keys    Keys
	view    kv.Reader
	expired EntryFunc
	pending *btree.BTreeG[write] // writes since the last batch
	// bounds[i] is a lower bound on the time of the oldest entry in slot keys.FirstSlot+i.
	bounds []int64
	// lowest is the index of the smallest element of bounds, or of the first one if there is a tie.
	// It is valid only if lowestKnown is true.
	lowest      int
	lowestKnown bool
	// lower and upper are the bounds of the current scan. lower is a key without a name.
	lower, upper []byte
}

type write struct {
	key     []byte
	deleted bool
}

// Open returns the queues that are stored in view. It performs at most one seek per slot. CleanUp
// and Sweep call expired for each entry that they remove. It must not modify the Queue.
func Open(keys Keys, view kv.Reader, expired EntryFunc) (*Queue, error) {
	if keys.Prefix == nil || keys.EndSlot <= keys.FirstSlot {
		return nil, fmt.Errorf("the key prefix is nil or the slot range [%d, %d) is empty",
			keys.FirstSlot, keys.EndSlot)
	}
	q := New(keys, view, expired)
	if err := q.loadBounds(); err != nil {
		return nil, fmt.Errorf("load the expiry queue: %w", err)
	}
	return q, nil
}

// New is like Open for valid keys under which view has no entries. It reads nothing.
func New(keys Keys, view kv.Reader, expired EntryFunc) *Queue {
	return &Queue{
		keys:    keys,
		view:    view,
		expired: expired,
		pending: btree.NewG(treeDegree, func(a, b write) bool { return bytes.Compare(a.key, b.key) < 0 }),
		bounds:  slices.Repeat([]int64{Never}, int(keys.EndSlot-keys.FirstSlot)),
	}
}

// loadBounds sets q.bounds to the time of each slot's oldest entry. It uses one iterator for all
// slots, because creating an iterator costs much more than a seek.
func (q *Queue) loadBounds() (err error) {
	first := q.keys.FirstSlot
	end := q.keys.EndSlot
	it, err := q.view.NewIter(kv.Span{Lower: q.keys.Prefix(nil, first), Upper: q.keys.appendEnd(nil, end-1)})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()

	for slot := first; slot < end; slot++ {
		q.lower = q.keys.appendKey(q.lower[:0], slot, 0)
		// One seek passes any number of empty slots.
		if behind := slot == first || bytes.Compare(it.Key(), q.lower) < 0; behind && !it.SeekGE(q.lower) {
			break
		}

		switch key := it.Key(); {
		case !bytes.HasPrefix(key, q.lower[:len(q.lower)-8]): // this slot's queue is empty
		case len(key) < len(q.lower):
			return errShortKey(key)
		default:
			*q.bound(slot) = q.scannedTime(key)
		}
	}

	return it.Error()
}

func (q *Queue) bound(slot uint16) *int64 { return &q.bounds[slot-q.keys.FirstSlot] }

// keyBytes is enough for most keys.
const keyBytes = 64

// Add inserts an entry. Its name is the concatenation of the given parts.
func (q *Queue) Add(slot uint16, time int64, name ...[]byte) {
	q.pending.ReplaceOrInsert(write{key: q.keys.appendKey(make([]byte, 0, keyBytes), slot, time, name...)})
	if b := q.bound(slot); time < *b {
		*b, q.lowestKnown = time, false
	}
}

// Remove deletes an entry. That cannot make the slot's oldest entry older, so its bound stays valid.
func (q *Queue) Remove(slot uint16, time int64, name ...[]byte) {
	q.pending.ReplaceOrInsert(write{q.keys.appendKey(make([]byte, 0, keyBytes), slot, time, name...), true})
}

// CleanUp removes up to limit entries of slot whose time is at most until. It does nothing unless
// the oldest one is overdue by Grace. Writes call it, so that the queue shrinks if Sweep falls behind.
func (q *Queue) CleanUp(slot uint16, until int64, limit int) error {
	_, err := q.pop(slot, until-Grace, until, limit)
	return err
}

// Sweep removes up to limit entries whose time is at most until, and returns their number. It starts
// with the slot that has the oldest entry.
func (q *Queue) Sweep(until int64, limit int) (removed int, err error) {
	return SweepAll([]*Queue{q}, until, limit)
}

// SweepAll is like Queue.Sweep for the slots of several queues. In a tie, the earlier queue goes first.
func SweepAll(queues []*Queue, until int64, limit int) (removed int, err error) {
	for len(queues) > 0 && removed < limit && err == nil {
		q := slices.MinFunc(queues, func(a, b *Queue) int { return cmp.Compare(a.Next(), b.Next()) })
		bound := q.Next()
		if bound > until || bound == Never {
			break
		}
		// All replicas must choose the same slot, but their cached bounds differ. If the bound is too
		// low, this trigger makes pop only correct it and remove nothing.
		var n int
		n, err = q.pop(q.keys.FirstSlot+uint16(q.lowest), bound, until, limit-removed)
		removed += n
	}
	return removed, err
}

// SweepSlot is like Sweep, but removes only entries of one slot.
func (q *Queue) SweepSlot(slot uint16, until int64, limit int) (removed int, err error) {
	return q.pop(slot, until, until, limit)
}

// Next returns a time before which no entry is due. The result may be Never.
func (q *Queue) Next() int64 {
	if !q.lowestKnown {
		q.lowest = slices.Index(q.bounds, slices.Min(q.bounds))
		q.lowestKnown = true
	}
	return q.bounds[q.lowest]
}

// MayBeDue reports whether slot may have an entry whose time is at most until. It reads nothing. Only
// false is certain, and the result can differ between replicas.
func (q *Queue) MayBeDue(slot uint16, until int64) bool { return *q.bound(slot) <= until }

// pop removes up to limit entries of slot with time <= until, oldest first, and returns their
// number. It does nothing unless the oldest entry has time <= trigger.
func (q *Queue) pop(slot uint16, trigger, until int64, limit int) (int, error) {
	b := q.bound(slot)
	if *b > trigger || *b == Never {
		return 0, nil
	}

	q.lowestKnown = false
	keys, err := q.scan(slot, limit+1, until)
	if err != nil {
		return 0, fmt.Errorf("scan the expiry queue of slot %d: %w", slot, err)
	}

	for i, key := range keys {
		// The first entry that stays is now the slot's oldest, so its time becomes the bound.
		*b = q.scannedTime(key)
		tooEarly := i == 0 && *b > trigger
		if *b > until || i == limit || tooEarly {
			return i, nil
		}

		q.pending.ReplaceOrInsert(write{key, true})
		if err := q.expired(slot, *b, key[len(q.lower):]); err != nil {
			return i, err
		}
	}

	*b = Never
	return len(keys), nil
}

// scan returns the keys of the n oldest entries of slot, in order, including pending writes.
// The result is complete only up to the first entry that is later than until.
func (q *Queue) scan(slot uint16, n int, until int64) ([][]byte, error) {
	q.lower, q.upper = q.keys.appendKey(q.lower[:0], slot, *q.bound(slot)), q.keys.appendEnd(q.upper[:0], slot)
	var found [][]byte
	q.pending.AscendRange(write{key: q.lower}, write{key: q.upper}, func(w write) bool {
		if w.deleted {
			return true
		}
		found = append(found, w.key)
		return len(found) < n && q.scannedTime(w.key) <= until
	})
	stored, err := q.scanView(n, until)
	found = append(found, stored...)
	slices.SortFunc(found, bytes.Compare)
	return found[:min(n, len(found))], err
}

// scanView returns the first n stored keys in [q.lower, q.upper) that have no pending write. It
// stops early at the first key whose time is after until, and includes that key in the result.
func (q *Queue) scanView(n int, until int64) (found [][]byte, err error) {
	it, err := q.view.NewIter(kv.Span{Lower: q.lower, Upper: q.upper})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()

	for ok := it.First(); ok; ok = it.Next() {
		if q.pending.Has(write{key: it.Key()}) {
			continue
		}
		if len(it.Key()) < len(q.lower) {
			return nil, errShortKey(it.Key())
		}

		due := q.scannedTime(it.Key()) <= until
		if found = append(found, bytes.Clone(it.Key())); len(found) == n || !due {
			break
		}
	}

	return found, it.Error()
}

// scannedTime returns the time of a key that has the same slot as q.lower.
func (q *Queue) scannedTime(key []byte) int64 {
	return int64(binary.BigEndian.Uint64(key[len(q.lower)-8:]))
}

// PendingRows returns the number of rows that the next batch will write.
func (q *Queue) PendingRows() int { return q.pending.Len() }

// WriteBatch adds the buffered changes to b in key order.
func (q *Queue) WriteBatch(b kv.Batch) (err error) {
	q.pending.Ascend(func(w write) bool {
		if w.deleted {
			err = b.Delete(w.key)
		} else {
			err = b.Set(w.key, nil)
		}
		return err == nil
	})
	return err
}

// BatchCommitted clears the buffered changes after the batch from WriteBatch has been committed.
// view must include that batch.
func (q *Queue) BatchCommitted(view kv.Reader) {
	q.view = view
	q.pending.Clear(true)
}
