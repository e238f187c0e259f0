package kvtest

import (
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/lianadb/liana/kv"
)

func testConcurrent(t *testing.T, open New) {
	runCases(t, open, map[string]func(*testing.T, kv.Store){
		"ReadersSeeWholeBatchesInOrder": atomicBatches,
		"ManyWriters":                   manyWriters,
	})
}

// atomicBatches checks that batches commit atomically. Each batch writes its sequence number to the same
// eight keys. A concurrent reader must see one number in all of them, and that number must never decrease.
func atomicBatches(t *testing.T, s kv.Store) {
	const keys, rounds = 8, 400
	key := func(i int) []byte { return fmt.Appendf(nil, "key %d", i) }
	put := func(n uint64) {
		write(t, s, func(b kv.Batch) {
			must(t, b.DeleteRange(kv.Span{}))
			for i := range keys {
				must(t, b.Set(key(i), binary.BigEndian.AppendUint64(nil, n)))
			}
		})
	}
	put(0)

	var done atomic.Bool
	var wg sync.WaitGroup
	read := func(reader func() (kv.Reader, func() error, error)) {
		defer wg.Done()
		for last := uint64(0); !done.Load(); {
			r, release, err := reader()
			if err == nil {
				last, err = readBatchNumber(r, keys, last)
				err = errors.Join(err, release())
			}
			if err != nil {
				t.Error(err)
				return
			}
		}
	}

	wg.Add(2)
	go read(func() (kv.Reader, func() error, error) { return s, func() error { return nil }, nil })
	go read(func() (kv.Reader, func() error, error) {
		snap, err := s.NewSnapshot()
		if err != nil {
			return nil, nil, err
		}
		return snap, snap.Close, nil
	})

	for n := range uint64(rounds) {
		put(n)
		if n%100 == 99 {
			must(t, s.Flush())
		}
	}

	done.Store(true)
	wg.Wait()
}

// readBatchNumber checks that every key in r holds the same batch sequence number, and returns that number.
func readBatchNumber(r kv.Reader, keys int, last uint64) (uint64, error) {
	it, err := r.NewIter(kv.Span{})
	if err != nil {
		return 0, err
	}
	defer it.Close()

	count := 0
	number := uint64(0)
	for ok := it.First(); ok; ok = it.Next() {
		v, err := it.Value()
		if err != nil {
			return 0, err
		}

		n := binary.BigEndian.Uint64(v)
		if count > 0 && n != number {
			return 0, fmt.Errorf("scan saw values from batches %d and %d, "+
				"want values from only one (batches must commit atomically)", number, n)
		}
		count++
		number = n
	}

	if count != keys || number < last {
		return 0, fmt.Errorf("scan during concurrent writes: got %d keys written by batch %d, "+
			"want %d keys written by batch %d or later", count, number, keys, last)
	}
	return number, it.Error()
}

func manyWriters(t *testing.T, s kv.Store) {
	const writers, each = 8, 100
	var wg sync.WaitGroup
	for w := range writers {
		wg.Go(func() {
			for i := range each {
				b := s.NewBatch()
				err := errors.Join(
					b.Set(fmt.Appendf(nil, "k%d/%03d", w, i), nil),
					b.Merge([]byte("log"), []byte("o.")),
					b.Commit(kv.Durability(i%10 == 0)),
					b.Close())
				if err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()

	if got := len(get(t, s, "log")) - 1; got != writers*each {
		t.Errorf("Get after concurrent merges returned a value with %d appended bytes, want %d (one per Merge call)",
			got, writers*each)
	}

	it, err := s.NewIter(kv.PrefixSpan([]byte("k")))
	must(t, err)
	n := 0
	for ok := it.First(); ok; ok = it.Next() {
		n++
	}
	must(t, it.Close())
	if n != writers*each {
		t.Errorf("scan after concurrent writes returned %d keys, want %d", n, writers*each)
	}
}
