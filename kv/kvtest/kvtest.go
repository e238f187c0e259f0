// Package kvtest provides [Mem], an in-memory kv.Store for tests, and the conformance suite for
// implementations of kv.Store:
//
//	func TestConformance(t *testing.T) {
//		kvtest.Run(t, func(t *testing.T, m *kv.Merger) kv.Store { … })
//	}
package kvtest

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"github.com/lianadb/liana/kv"
)

// New opens an empty store that uses merger, which may be nil. The suite closes the store.
type New func(t *testing.T, merger *kv.Merger) kv.Store

// Run runs the kv.Store conformance suite on stores created by open.
func Run(t *testing.T, open New) {
	for _, group := range []struct {
		name string
		run  func(*testing.T, New)
	}{
		{"Read", testRead},
		{"Iter", testIter},
		{"Batch", testBatch},
		{"Merge", testMerge},
		{"Isolation", testIsolation},
		{"Durable", testDurable},
		{"Close", testClose},
		{"Concurrent", testConcurrent},
		{"Replace", testReplace},
		{"Ingest", testIngest},
		{"Random", testRandom},
	} {
		t.Run(group.name, func(t *testing.T) { group.run(t, open) })
	}
}

// runCases runs each test on a new store that uses Merger.
func runCases(t *testing.T, open New, tests map[string]func(*testing.T, kv.Store)) {
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			s := open(t, Merger())
			t.Cleanup(func() {
				if err := s.Close(); err != nil && !errors.Is(err, kv.ErrClosed) {
					t.Errorf("Close = %v, want nil or ErrClosed", err)
				}
			})
			test(t, s)
		})
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantErr(t *testing.T, what string, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("%s: got error %v, want %v", what, err, want)
	}
}

// write calls fill to populate a new batch, and then commits the batch.
func write(t *testing.T, s kv.Store, fill func(kv.Batch)) {
	t.Helper()
	b := s.NewBatch()
	fill(b)
	must(t, b.Commit(kv.NoSync))
	must(t, b.Close())
}

// set writes the given alternating keys and values in one batch.
func set(t *testing.T, s kv.Store, pairs ...string) {
	t.Helper()
	write(t, s, func(b kv.Batch) {
		for i := 0; i < len(pairs); i += 2 {
			must(t, b.Set([]byte(pairs[i]), []byte(pairs[i+1])))
		}
	})
}

// absent is the value that get returns for a missing key.
const absent = "<absent>"

func get(t *testing.T, r kv.Reader, key string) string {
	t.Helper()
	v, err := r.Get(nil, []byte(key))
	return valueOrAbsent(t, key, v, err)
}

func valueOrAbsent(t *testing.T, key string, v []byte, err error) string {
	t.Helper()
	if errors.Is(err, kv.ErrNotFound) {
		return absent
	}
	if err != nil {
		t.Fatalf("Get(%q): got error %v, want nil or ErrNotFound", key, err)
	}
	return string(v)
}

func wantGet(t *testing.T, r kv.Reader, key, want string) {
	t.Helper()
	if got := get(t, r, key); got != want {
		t.Errorf("Get(%q) = %q, want %q", key, got, want)
	}
}

// pairs formats the content of span as "k=v k=v".
func pairs(t *testing.T, r kv.Reader, span kv.Span, reverse bool) string {
	t.Helper()
	it, err := r.NewIter(span)
	must(t, err)

	var out bytes.Buffer
	first := it.First
	step := it.Next
	if reverse {
		first = it.Last
		step = it.Prev
	}
	for ok := first(); ok; ok = step() {
		v, err := it.Value()
		must(t, err)
		fmt.Fprintf(&out, "%s=%s ", it.Key(), v)
	}

	must(t, it.Error())
	must(t, it.Close())
	return string(bytes.TrimSpace(out.Bytes()))
}

func wantPairs(t *testing.T, r kv.Reader, span kv.Span, want string) {
	t.Helper()
	if got := pairs(t, r, span, false); got != want {
		t.Errorf("scan of span %q = %q, want %q", span, got, want)
	}
}

// Merger returns a merge operator for tests. Values start with 'v' and operands with 'o'. Merging
// appends the operand without its prefix, so "va" and "ob" merge to "vab". An operand that contains
// '!' is treated as corrupt.
func Merger() *kv.Merger {
	join := func(kind byte, base []byte, operands [][]byte) ([]byte, error) {
		out := append([]byte{kind}, base...)
		for _, op := range operands {
			if !isOperand(op) || bytes.IndexByte(op, '!') >= 0 {
				return nil, kv.Corruptionf("invalid operand %q", op)
			}
			out = append(out, op[1:]...)
		}
		return out, nil
	}

	return &kv.Merger{
		Name:      "kvtest.append",
		IsOperand: isOperand,
		Fold: func(_, base []byte, operands [][]byte) ([]byte, error) {
			if base == nil {
				return join('v', nil, operands)
			}
			if len(base) == 0 || base[0] != 'v' {
				return nil, kv.Corruptionf("invalid value %q", base)
			}
			return join('v', base[1:], operands)
		},
		Combine: func(_ []byte, operands [][]byte) ([]byte, error) {
			return join('o', nil, operands)
		},
	}
}

func isOperand(b []byte) bool { return len(b) > 0 && b[0] == 'o' }
