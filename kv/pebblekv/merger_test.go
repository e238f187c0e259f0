package pebblekv

import (
	"encoding/hex"
	"errors"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest"
	"github.com/lianadb/liana/kv/pebblekv/pebbletest"
)

func testMergeAdapter() *mergeAdapter {
	return newMergeAdapter(kvtest.Merger(), func([]byte, error) {})
}

func TestFold(t *testing.T) {
	chain := func(entries ...string) string {
		var b [][]byte
		for _, e := range entries {
			b = append(b, []byte(e))
		}
		return string(appendChain(nil, b))
	}
	for _, c := range []struct {
		name     string
		entries  []string // oldest first
		complete bool
		want     string // "" means ErrCorruption
	}{
		{"one operand, partial merge", []string{"o1"}, false, "o1"},
		{"one operand, full merge", []string{"o1"}, true, "v1"},
		{"operands, partial merge", []string{"o1", "o2", "o3"}, false, "o123"},
		{"operands, full merge", []string{"o1", "o2", "o3"}, true, "v123"},
		{"value and operands", []string{"v0", "o1"}, false, "v01"},
		{"value shadows older entries", []string{"o1", "vA", "o2", "vB", "o3"}, true, "vB3"},
		{"value on top", []string{"o1", "v0"}, false, "v0"},
		{"value alone", []string{"v0"}, true, "v0"},
		{"corrupt operand", []string{"v0", "o!"}, true, ""},
		{"corrupt operands, partial merge", []string{"o!", "o1"}, false, ""},
		{"single corrupt operand is passed through", []string{"o!"}, false, "o!"},
		{"value shadows corrupt operand", []string{"o!", "v0", "o1"}, true, "v01"},
		{"empty value is a value", []string{"o1", ""}, true, ""},
		{"operand on an invalid value", []string{"", "o1"}, true, ""},
		{"valid chain", []string{chain("v0", "o1"), "o2"}, false, "v012"},
		{"chain of operands, partial merge", []string{chain("o1", "o2"), "o3"}, false, "o123"},
		{"chain under a value", []string{chain("o!"), "v1"}, true, "v1"},
		{"chain with corrupt operand", []string{chain("v0", "o!"), "o2"}, true, ""},
		{"empty chain", []string{chain()}, true, ""},
		{"truncated chain", []string{chainMagic + "\x05abc"}, true, ""},
		{"unterminated length", []string{chainMagic + "\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff"}, true, ""},
	} {
		var entries [][]byte
		for _, e := range c.entries {
			entries = append(entries, []byte(e))
		}
		got, err := testMergeAdapter().fold([]byte("k"), entries, c.complete)
		if c.want == "" && c.name != "empty value is a value" {
			if !errors.Is(err, kv.ErrCorruption) {
				t.Errorf("%s: %q, %v; want a corruption error", c.name, got, err)
			}
		} else if err != nil || string(got) != c.want {
			t.Errorf("%s: %q, %v; want %q", c.name, got, err, c.want)
		}
	}
}

// Compactions can merge entries in any grouping and direction. The result must be the same.
func TestFoldInGroups(t *testing.T) {
	m := testMergeAdapter().pebble()
	for name, entries := range map[string][]string{
		"value":    {"v0", "o1", "o2", "o3", "o4"},
		"operands": {"o0", "o1", "o2", "o3", "o4"},
		"corrupt":  {"v0", "o1", "o!", "o3", "o4"},
	} {
		for groups := range 1 << (len(entries) - 1) {
			var spans []string
			start := 0
			for i := range entries {
				if i == len(entries)-1 || groups>>i&1 == 1 {
					// These are partial merges, so older entries may exist.
					spans = append(spans, mergeAll(t, m.Merge, entries[start:i+1], groups&1 == 1, false))
					start = i + 1
				}
			}
			got, err := testMergeAdapter().resolve(nil, []byte(mergeAll(t, m.Merge, spans, groups&2 == 2, true)))
			if name == "corrupt" {
				if !errors.Is(err, kv.ErrCorruption) {
					t.Errorf("groups %b of %v: %q, %v", groups, entries, got, err)
				}
			} else if string(got) != "v01234" || err != nil {
				t.Errorf("groups %b of %v: %q, %v", groups, entries, got, err)
			}
		}
	}
}

// mergeAll merges the entries in spans, which are ordered oldest first. It uses MergeNewer if newer
// is set and MergeOlder otherwise.
func mergeAll(
	t *testing.T, merge func(key, value []byte) (pebble.ValueMerger, error), spans []string, newer, complete bool,
) string {
	t.Helper()
	if !newer {
		spans = slices.Clone(spans)
		slices.Reverse(spans)
	}
	scratch := []byte(spans[0])
	m, err := merge([]byte("k"), scratch)
	for _, p := range spans[1:] {
		copy(scratch, "zzzzzzzz") // the merger must have copied its argument
		scratch = []byte(p)
		if newer {
			err = errors.Join(err, m.MergeNewer(scratch))
		} else {
			err = errors.Join(err, m.MergeOlder(scratch))
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	v, closer, err := m.Finish(complete)
	if err != nil {
		t.Fatal(err)
	}
	out := string(v)
	if err := closer.Close(); err != nil {
		t.Fatal(err)
	}
	return out
}

func TestBadMergerIsCorruption(t *testing.T) {
	m := kvtest.Merger()
	m.Fold = func(_, _ []byte, ops [][]byte) ([]byte, error) { return ops[0], nil }
	m.Combine = func([]byte, [][]byte) ([]byte, error) { return []byte("v"), nil }
	f := newMergeAdapter(m, nil)
	entries := [][]byte{[]byte("o1"), []byte("o2")}
	for _, complete := range []bool{true, false} {
		if v, err := f.fold(nil, entries, complete); !errors.Is(err, kv.ErrCorruption) {
			t.Errorf("complete %v: %q, %v", complete, v, err)
		}
	}
}

// TestChainLayout pins the on-disk encoding of entries that failed to merge.
func TestChainLayout(t *testing.T) {
	got := hex.EncodeToString(appendChain(nil, [][]byte{[]byte("v0"), {}, []byte("o1")}))
	if want := "fd6c69616e612e756e666f6c6465640102763000026f31"; got != want {
		t.Errorf("chain %s, want %s", got, want)
	}
	if len(chainMagic) != 16 {
		t.Errorf("chainMagic has %d bytes, want 16", len(chainMagic))
	}
}

func TestValuesWithMagicPrefixRoundTrip(t *testing.T) {
	s := mustOpen(t, Options{FS: pebbletest.NewCrashFS().FS()})
	defer s.Close()
	values := []string{chainMagic, chainMagic + "\x05abc", escapeMagic, escapeMagic + escapeMagic, chainMagic[:15]}
	b := s.NewBatch()
	for i, v := range values {
		if err := b.Set([]byte{byte(i)}, []byte(v)); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(b.Commit(kv.Sync), b.Close()); err != nil {
		t.Fatal(err)
	}
	it, err := s.NewIter(kv.Span{Lower: []byte{0}, Upper: []byte{9}})
	if err != nil {
		t.Fatal(err)
	}
	defer it.Close()
	it.First()
	for i, want := range values {
		got, err := s.Get(nil, []byte{byte(i)})
		iterValue, iterErr := it.Value()
		if string(got) != want || string(iterValue) != want || err != nil || iterErr != nil {
			t.Errorf("want %q; Get returned %q, %v; iterator returned %q, %v", want, got, err, iterValue, iterErr)
		}
		it.Next()
	}
}

// FuzzChain checks that any chain yields a value or ErrCorruption, and that valid chains
// round-trip.
func FuzzChain(f *testing.F) {
	f.Add([]byte{})
	f.Add([]byte("\x02v0\x02o1"))
	f.Add([]byte("\x02o1\x02o!"))
	f.Add([]byte("\x05abc"))
	f.Add([]byte("\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"))
	f.Fuzz(func(t *testing.T, body []byte) {
		chain := append([]byte(chainMagic), body...)
		if v, err := testMergeAdapter().resolve([]byte("k"), chain); err != nil && !errors.Is(err, kv.ErrCorruption) {
			t.Errorf("%q: %q, %v", body, v, err)
		}
		entries, err := chainEntries(nil, chain)
		if err != nil {
			return
		}
		again, err := chainEntries(nil, appendChain(nil, entries))
		if err != nil || !slices.EqualFunc(entries, again, slices.Equal) {
			t.Errorf("%q: %q, then %q, %v", body, entries, again, err)
		}
	})
}
