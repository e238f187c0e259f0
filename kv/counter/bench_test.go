package counter

import (
	"testing"

	"github.com/lianadb/liana/kv"
)

// discardBatch is a batch that ignores writes.
type discardBatch struct{ kv.Batch }

func (discardBatch) Set(_, _ []byte) error { return nil }
func (discardBatch) Delete(_ []byte) error { return nil }

// BenchmarkIncr measures increments without a storage engine. It writes and discards a batch after
// every 1,000 increments.
func BenchmarkIncr(b *testing.B) {
	plain := func(c Ref, _ int) Edit { return Edit{Ref: c, Value: 1} }
	for _, bench := range []struct {
		name     string
		counters int
		make     func(Ref, int) Edit
	}{
		{"hot", 1, plain},
		{"spread over 10k", 10_000, plain},
		{"spread over 1M", 1_000_000, plain},
		{"spread over 10k that expire", 10_000, func(c Ref, i int) Edit {
			return Edit{Ref: c, Value: 1, ExpireAt: int64(i + 20_000)}
		}},
	} {
		b.Run(bench.name, func(b *testing.B) {
			cfg := testConfig()
			r := newHarness(b, cfg)
			refs := make([]Ref, bench.counters)
			for i := range refs {
				refs[i] = ref(i, 0)
			}
			b.ReportAllocs()
			b.ResetTimer()
			for i := range b.N {
				in := bench.make(refs[i*7919%len(refs)], i)
				if _, err := add(r.State, in, int64(i)); err != nil {
					b.Fatal(err)
				}
				if i%1000 == 999 {
					if err := r.WriteBatch(discardBatch{}); err != nil {
						b.Fatal(err)
					}
					r.BatchCommitted(r.store)
				}
			}
		})
	}
}

func BenchmarkReadField(b *testing.B) {
	var rec record
	for f := range uint16(4) {
		rec.set(f, int64(f), 0)
	}
	raw := rec.appendTo(nil)
	b.ReportAllocs()
	for range b.N {
		row, err := ParseRow(raw)
		if err != nil || row.Get(2, 0).Value != 2 {
			b.Fatal(err)
		}
	}
}
