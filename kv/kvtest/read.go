package kvtest

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/lianadb/liana/kv"
)

func testRead(t *testing.T, open New) {
	runCases(t, open, map[string]func(*testing.T, kv.Store){
		"AbsentKeyIsErrNotFoundAndKeepsDst": func(t *testing.T, s kv.Store) {
			dst, err := s.Get([]byte("dst"), []byte("a"))
			wantErr(t, "get", err, kv.ErrNotFound)
			if string(dst) != "dst" {
				t.Errorf("Get of an absent key returned buffer %q, want %q (the caller's buffer, unchanged)",
					dst, "dst")
			}
		},
		"GetAppendsToDst": func(t *testing.T, s kv.Store) {
			set(t, s, "a", "1")
			dst, err := s.Get([]byte("dst"), []byte("a"))
			must(t, err)
			if string(dst) != "dst1" {
				t.Errorf("Get(dst, a) = %q, want %q (the value appended to the caller's buffer)", dst, "dst1")
			}
		},
		"EmptyValue": func(t *testing.T, s kv.Store) {
			set(t, s, "a", "")
			write(t, s, func(b kv.Batch) { must(t, b.Set([]byte("b"), nil)) })
			wantGet(t, s, "a", "")
			wantPairs(t, s, kv.Span{}, "a= b=")
		},
		"EmptyKeyIsAbsentAndRejected": func(t *testing.T, s kv.Store) {
			b := s.NewBatch()
			wantErr(t, "set", b.Set(nil, []byte("1")), kv.ErrEmptyKey)
			wantErr(t, "merge", b.Merge([]byte{}, []byte("o1")), kv.ErrEmptyKey)
			wantErr(t, "delete", b.Delete(nil), kv.ErrEmptyKey)
			must(t, b.Commit(kv.NoSync))
			must(t, b.Close())

			wantGet(t, s, "", absent)
			if _, err := s.GetDurable(nil, nil); !errors.Is(err, kv.ErrNotFound) {
				t.Errorf("GetDurable of the empty key: got error %v, want ErrNotFound", err)
			}
		},
		"BinaryKeysAreOrderedAsBytes": testBinaryKeys,
		"LongestKeyAndLargeValue": func(t *testing.T, s kv.Store) {
			key := strings.Repeat("\xff", kv.MaxKeySize)
			set(t, s, key, strings.Repeat("x", 1<<20))
			if got := get(t, s, key); len(got) != 1<<20 {
				t.Errorf("Get of a maximum-length key returned a value of %d bytes, want 1 MiB", len(got))
			}

			write(t, s, func(b kv.Batch) { must(t, b.DeleteRange(kv.Span{})) })
			wantGet(t, s, key, absent)
		},
		"ResultBelongsToTheCaller": func(t *testing.T, s kv.Store) {
			set(t, s, "a", "1")
			v, err := s.Get(nil, []byte("a"))
			must(t, err)
			v[0] = 'X'
			wantGet(t, s, "a", "1")
		},
		"StatsAfterWrites": testStats,
	})
}

func testBinaryKeys(t *testing.T, s kv.Store) {
	keys := []string{
		"\x00", "\x00\x00", "\x00\xff", "a", "a\x00", "a\x00b", "a\xff", "b", "\xfe\xff", "\xff",
		"\xff\x00", "\xff\xff",
	}
	for i := len(keys) - 1; i >= 0; i-- {
		set(t, s, keys[i], fmt.Sprint(i))
	}

	it, err := s.NewIter(kv.Span{})
	must(t, err)
	n := 0
	for ok := it.First(); ok; ok = it.Next() {
		if n >= len(keys) || string(it.Key()) != keys[n] {
			t.Fatalf("scan: got key %q at index %d, want the key sequence %q", it.Key(), n, keys)
		}
		n++
	}
	if n != len(keys) {
		t.Errorf("scan returned %d keys, want %d", n, len(keys))
	}
	must(t, it.Close())

	for i, key := range keys {
		wantGet(t, s, key, fmt.Sprint(i))
	}
	for prefix, want := range map[string]int{"\x00": 3, "\xff": 3, "a": 4, "a\x00": 2, "\xff\xff": 1, "": len(keys)} {
		if got := strings.Count(pairs(t, s, kv.PrefixSpan([]byte(prefix)), false), "="); got != want {
			t.Errorf("scan returned %d keys with prefix %q, want %d", got, prefix, want)
		}
	}
}

func testStats(t *testing.T, s kv.Store) {
	for i := range 100 {
		set(t, s, fmt.Sprintf("key %03d", i), strings.Repeat("x", 1000))
	}
	must(t, s.Flush())
	must(t, s.Compact(kv.Span{}))
	must(t, s.Compact(kv.Span{Lower: []byte("b"), Upper: []byte("a")}))

	n, err := s.EstimateDiskUsage(kv.Span{})
	must(t, err)
	if n == 0 {
		t.Error("EstimateDiskUsage after writing 100 keys = 0, want a positive size")
	}
	if n, err = s.EstimateDiskUsage(kv.Span{Lower: []byte("b"), Upper: []byte("a")}); n != 0 || err != nil {
		t.Errorf("EstimateDiskUsage of an empty span = %d, %v; want 0", n, err)
	}

	snap, err := s.NewSnapshot()
	must(t, err)
	it, err := s.NewIter(kv.Span{})
	must(t, err)
	if st := s.Stats(); st.OpenSnapshots != 1 || st.OpenIterators != 1 || st.Flushes == 0 || st.BytesIn < 100_000 {
		t.Errorf("Stats = %+v, want 1 open snapshot, 1 open iterator, Flushes > 0 and BytesIn >= 100000", st)
	}

	must(t, it.Close())
	must(t, snap.Close())
	if st := s.Stats(); st.OpenSnapshots != 0 || st.OpenIterators != 0 {
		t.Errorf("Stats after closing the iterator and snapshot = %+v, want none open", st)
	}
}

func testDurable(t *testing.T, open New) {
	durable := func(t *testing.T, s kv.Store, key string) string {
		t.Helper()
		v, err := s.GetDurable(nil, []byte(key))
		return valueOrAbsent(t, key, v, err)
	}

	runCases(t, open, map[string]func(*testing.T, kv.Store){
		"VisibleAfterFlush": func(t *testing.T, s kv.Store) {
			set(t, s, "a", "1")
			must(t, s.Flush())
			set(t, s, "a", "2", "ab", "x")
			if got := durable(t, s, "a"); got != "1" && got != "2" {
				t.Errorf("GetDurable(a) before Flush = %q, want 1 or 2", got)
			}

			must(t, s.Flush())
			if got := durable(t, s, "a"); got != "2" {
				t.Errorf("GetDurable(a) after Flush = %q, want 2", got)
			}

			dst, err := s.GetDurable([]byte("dst"), []byte("a"))
			must(t, err)
			if !bytes.Equal(dst, []byte("dst2")) {
				t.Errorf("GetDurable(dst, a) = %q, want %q (the value appended to the caller's buffer)", dst, "dst2")
			}
			if got := durable(t, s, "aa"); got != absent {
				t.Errorf("GetDurable(aa) = %q, want the key to be absent", got)
			}
		},
		"IncludesMergesAndDeletes": func(t *testing.T, s kv.Store) {
			set(t, s, "a", "v1", "b", "v1")
			must(t, s.Flush())

			write(t, s, func(b kv.Batch) {
				must(t, b.Merge([]byte("a"), []byte("o2")))
				must(t, b.Delete([]byte("b")))
			})
			must(t, s.Flush())

			if a, b := durable(t, s, "a"), durable(t, s, "b"); a != "v12" || b != absent {
				t.Errorf("GetDurable after flush: got a = %q and b = %q, want a = %q and b = %q", a, b, "v12", absent)
			}
		},
		"EmptyFlush": func(t *testing.T, s kv.Store) {
			must(t, s.Flush())
			must(t, s.Flush())
		},
		"SyncCommit": func(t *testing.T, s kv.Store) {
			b := s.NewBatch()
			must(t, b.Set([]byte("a"), []byte("1")))
			must(t, b.Commit(kv.Sync))
			must(t, b.Close())
			wantGet(t, s, "a", "1")
		},
	})
}
