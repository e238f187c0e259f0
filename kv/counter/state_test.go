package counter

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"testing"

	"github.com/lianadb/liana/kv"
)

func atMost(n int64) Bounds { return Bounds{Max: n, HasMax: true} }

func TestIncrementsInOneBatchWriteOneRow(t *testing.T) {
	r := newHarness(t, testConfig())
	for i := range 10 {
		res := r.incr(Increment{Ref: ref(1, 0), Delta: int64(i)}, at(1))
		if want := int64(i * (i + 1) / 2); res.Value != want {
			t.Fatalf("increment %d returned %d, want %d", i, res.Value, want)
		}
	}
	b := r.store.NewBatch()
	defer b.Close()
	if err := r.WriteBatch(b); err != nil {
		t.Fatal(err)
	}
	if b.Count() != 1 {
		t.Fatalf("WriteBatch wrote %d rows, want 1", b.Count())
	}
}

func TestCapsRejectIncrement(t *testing.T) {
	r := newHarness(t, testConfig())
	c := ref(1, 0)
	r.wantIncr(Increment{Ref: c, Delta: 6, Caps: atMost(5)}, at(1), "0 capped")
	r.wantValue(c, 1, Counter{})
	r.wantIncr(Increment{Ref: c, Delta: 5, Caps: atMost(5)}, at(1), "5 applied")
	r.wantIncr(Increment{Ref: c, Delta: 1, Caps: atMost(5)}, at(1), "5 capped")
	r.wantIncr(Increment{Ref: c, Delta: 1, Caps: atMost(9), Schema: atMost(5)}, at(1), "5 capped")
	r.wantIncr(Increment{Ref: c, Delta: -6, Caps: Bounds{HasMin: true}}, at(1), "5 capped")
	r.wantIncr(Increment{Ref: c, Delta: -5, Caps: Bounds{HasMin: true}}, at(1), "0 applied")
	r.wantValue(c, 1, Counter{Exists: true})
}

func TestOverflowChangesNothing(t *testing.T) {
	r := newHarness(t, testConfig())
	up, down := ref(1, 0), ref(2, 0)
	r.wantIncr(Increment{Ref: up, Delta: 9223372036854775800}, at(1), "9223372036854775800 applied")
	r.wantIncr(Increment{Ref: up, Delta: 100}, at(1), "9223372036854775800 overflow")
	r.wantIncr(Increment{Ref: up, Delta: 100, Caps: atMost(math.MaxInt64)}, at(1), "9223372036854775800 capped")
	r.wantIncr(Increment{Ref: up, Delta: 7}, at(1), "9223372036854775807 applied")
	r.wantIncr(Increment{Ref: down, Delta: math.MinInt64}, at(1), "-9223372036854775808 applied")
	r.wantIncr(Increment{Ref: down, Delta: -1}, at(1), "-9223372036854775808 overflow")
	r.wantIncr(Increment{Ref: down, Delta: 17179869184}, at(1), "-9223372019674906624 applied")
}

func TestBoundsIntersect(t *testing.T) {
	b := Bounds{Min: -5, HasMin: true}.Intersect(Bounds{Min: -3, HasMin: true, Max: 9, HasMax: true}).
		Intersect(Bounds{Min: -4, HasMin: true, Max: 7, HasMax: true}).Intersect(Bounds{Max: 8, HasMax: true}).
		Intersect(Bounds{})
	if want := (Bounds{Min: -3, Max: 7, HasMin: true, HasMax: true}); b != want {
		t.Fatalf("got %+v, want %+v", b, want)
	}
}

func TestSetAndDelete(t *testing.T) {
	r := newHarness(t, testConfig())
	c := ref(1, 2)
	set := func(a Assignment, now int64, want Outcome) {
		t.Helper()
		a.Ref = c
		if got, err := r.Set(a, at(now)); got != want || err != nil {
			t.Fatalf("%+v: %v (%v), want %v", a, got, err, want)
		}
	}
	set(Assignment{Value: 6, Schema: atMost(5)}, 1, Capped)
	set(Assignment{Value: 6, ExpireAt: 1}, 1, ExpiryInPast)
	r.wantValue(c, 1, Counter{})
	set(Assignment{Value: 6, ExpireAt: 9}, 1, Applied)
	r.wantValue(c, 1, Counter{Value: 6, Exists: true, ExpireAt: 9})
	set(Assignment{Value: 0}, 2, Applied) // clears the expiry
	r.restart()
	r.wantValue(c, 99, Counter{Exists: true})
	for _, want := range []bool{true, false} {
		if existed, err := r.Delete(c, at(3)); existed != want || err != nil {
			t.Fatalf("Delete = %v, %v; want %v", existed, err, want)
		}
	}
	r.commit()
	if dump := r.dump(); dump != "" {
		t.Fatalf("store is not empty:\n%s", dump)
	}
}

// recordingBatch records the keys that are written to it, in order.
type recordingBatch struct {
	kv.Batch
	keys [][]byte
}

func (b *recordingBatch) Set(key, _ []byte) error {
	b.keys = append(b.keys, bytes.Clone(key))
	return nil
}
func (b *recordingBatch) Delete(key []byte) error { return b.Set(key, nil) }

func TestWriteBatchOrderIsDeterministic(t *testing.T) {
	var want [][]byte
	for run := range 4 {
		r := newHarness(t, testConfig())
		for i := range 50 {
			i = (i*7 + run*13) % 50
			r.incr(Increment{Ref: ref(i, 0), Delta: 1, ExpireAt: 9, RequestID: fmt.Sprint(i)}, at(1))
		}
		var b recordingBatch
		if err := r.WriteBatch(&b); err != nil {
			t.Fatal(err)
		}
		if run == 0 {
			want = b.keys
		}
		if !slices.EqualFunc(b.keys, want, bytes.Equal) {
			t.Fatalf("run %d wrote keys %x, want %x", run, b.keys, want)
		}
	}
}

func TestWriteBatchWritesEachChangeOnce(t *testing.T) {
	r := newHarness(t, testConfig())
	r.incr(Increment{Ref: ref(1, 0), Delta: 1, ExpireAt: 9, RequestID: "a"}, at(1))
	r.commit()
	r.wantValue(ref(1, 0), 1, Counter{Value: 1, Exists: true, ExpireAt: 9})
	var b recordingBatch
	if err := r.WriteBatch(&b); err != nil || len(b.keys) != 0 {
		t.Fatalf("WriteBatch without changes wrote %x (error: %v)", b.keys, err)
	}
}

func TestRowCacheIsBounded(t *testing.T) {
	cfg := testConfig()
	cfg.CacheRows = 100
	r := newHarness(t, cfg)
	for i := range 5000 {
		r.incr(Increment{Ref: ref(i, 0), Delta: 1}, at(1))
		r.incr(Increment{Ref: ref(1, 0), Delta: 1}, at(1))
		if i%10 == 9 {
			r.commit()
		}
	}
	if n := len(r.rows.young) + len(r.rows.old); n > 120 {
		t.Fatalf("cache has %d rows, want at most 120", n)
	}
	r.wantValue(ref(1, 0), 1, Counter{Value: 5001, Exists: true})
}
