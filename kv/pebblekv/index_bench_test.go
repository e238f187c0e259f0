package pebblekv

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/lianadb/liana/kv"
)

// BenchmarkGetFromLargeStore reads random rows of 256 MB in ingested tables. The smaller cache has the share of the
// data that a node with 1 GiB has of a billion likes, and the larger one that of 120 million.
func BenchmarkGetFromLargeStore(b *testing.B) {
	const tables, rowsPerTable, rowBytes = 64, 10_000, 400
	key := func(i int) []byte { return binary.BigEndian.AppendUint64([]byte("edgelist"), uint64(i)*0x123456789ab) }
	dir := b.TempDir()
	open := func(cacheBytes int64) *Store {
		s, err := Open(dir, Options{CacheBytes: cacheBytes, MemTableBytes: minMemTable})
		if err != nil {
			b.Fatal(err)
		}
		return s
	}
	s := open(0)
	random := rand.NewChaCha8([32]byte{})
	for table := range tables {
		rows := make([]kv.Row, rowsPerTable)
		for i := range rows {
			rows[i] = kv.Row{Key: key(table*rowsPerTable + i), Value: make([]byte, rowBytes)}
			_, _ = random.Read(rows[i].Value)
		}
		if err := s.Ingest(rows); err != nil {
			b.Fatal(err)
		}
	}
	if err := s.Close(); err != nil {
		b.Fatal(err)
	}
	for _, cacheBytes := range []int64{512 << 10, 4 << 20} {
		b.Run(fmt.Sprintf("cache=%dKiB", cacheBytes>>10), func(b *testing.B) {
			s := open(cacheBytes)
			defer s.Close()
			b.ReportAllocs()
			for b.Loop() {
				if _, err := s.Get(nil, key(rand.IntN(tables*rowsPerTable))); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
