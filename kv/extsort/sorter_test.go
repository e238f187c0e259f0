package extsort

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
)

func TestSorterMatchesStableSort(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for _, runBytes := range []int{1, 3000, 100_000, 1 << 30} {
		dir := t.TempDir()
		s := New(dir, runBytes)
		for _, n := range []int{0, 1, min(10_000, 20*runBytes), 17} {
			want := make([]Record, n)
			for i := range want {
				want[i] = Record{
					Key: Key{rng.Uint64N(3) << 62, rng.Uint64() >> rng.UintN(128), rng.Uint64N(4)}, Value: uint64(i),
				}
				if rng.IntN(20) == 0 {
					want[i].Data = bytes.Repeat([]byte{byte(i)}, MaxData>>rng.UintN(12))
				}
				if err := s.Add(want[i]); err != nil {
					t.Fatal(err)
				}
			}
			slices.SortStableFunc(want, func(a, b Record) int { return slices.Compare(a.Key[:], b.Key[:]) })
			for range 2 {
				i := 0
				err := s.Each(func(r *Record) error {
					if w := want[i]; r.Key != w.Key || r.Value != w.Value || !bytes.Equal(r.Data, w.Data) {
						t.Fatalf("runs of %d bytes: record %d of %d is %v, want %v", runBytes, i, n, r, w)
					}
					i++
					return nil
				})
				if err != nil || i != n {
					t.Fatalf("runs of %d bytes: got %d of %d records and error %v", runBytes, i, n, err)
				}
			}
			if files, _ := os.ReadDir(dir); len(files) > 0 {
				t.Errorf("a killed process would leave %v behind", files)
			}
			s.Reset()
		}
	}
}

func TestSorterReportsFileErrors(t *testing.T) {
	ignore := func(*Record) error { return nil }
	s := New(t.TempDir()+"/missing", 1)
	if err := errors.Join(s.Add(Record{}), s.Each(ignore)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("missing directory: got %v", err)
	}
	s = New(t.TempDir(), 1)
	defer s.Reset()
	if err := errors.Join(s.Add(Record{Value: 1}), s.wait()); err != nil {
		t.Fatal(err)
	}
	_, err := s.file.f.WriteAt([]byte{2}, 1)
	if err = errors.Join(err, s.Each(ignore)); !errors.Is(err, errCorrupt) {
		t.Errorf("corrupt file: got %v", err)
	}
}

// BenchmarkMerge merges as many runs as a bulk load of a billion edges has.
func BenchmarkMerge(b *testing.B) {
	const runs, perRun = 2400, 1000
	s := New(b.TempDir(), perRun*entryBytes)
	defer s.Reset()
	for range runs * perRun {
		if err := s.Add(Record{Key: Key{rand.Uint64N(1000), 1, rand.Uint64()}, Value: 1}); err != nil {
			b.Fatal(err)
		}
	}
	for b.Loop() {
		if err := s.Each(func(*Record) error { return nil }); err != nil {
			b.Fatal(err)
		}
	}
}
