package counter

import (
	"fmt"
	"testing"
)

const hour = 3600 * sec

func TestChildShardsInheritExpiryQueues(t *testing.T) {
	cfg := testConfig()
	r := newHarness(t, cfg)
	low, high := ref(1, 0), ref(6, 0)
	for _, c := range []Ref{low, high} {
		r.wantIncr(Edit{Ref: c, Value: 5, ExpireAt: 9 * sec}, sec, "5 applied")
		r.wantIncr(Edit{Ref: c, Value: 1}, sec, "6 applied")
	}
	r.commit()
	for _, half := range []struct{ first, end uint16 }{{0, 4}, {4, 8}} {
		cfg.Expiry.FirstSlot, cfg.Expiry.EndSlot = half.first, half.end
		child := &harness{t: t, cfg: cfg, store: r.store}
		child.reopen()
		mine, other := low, high
		if half.first == 4 {
			mine, other = high, low
		}
		child.wantValue(mine, 2*sec, Counter{Value: 6, Exists: true, ExpireAt: 9 * sec})
		if child.NextExpiry() != 9*sec {
			t.Fatalf("child's NextExpiry = %d, want 9s", child.NextExpiry())
		}
		if _, err := add(child.State, Edit{Ref: other, Value: 1}, 2*sec); err == nil {
			t.Fatal("child shard accepted an increment for a slot that it does not own")
		}
	}
}

// Log time does not advance on an idle shard, so the leader uses NextExpiry to schedule a sweep. A
// swept counter stays deleted after a restart.
func TestSweepExpiresCountersOnIdleShard(t *testing.T) {
	r := newHarness(t, testConfig())
	c := ref(1, 0)
	if r.NextExpiry() != Never {
		t.Fatal("NextExpiry of an empty state is not Never")
	}
	r.wantIncr(Edit{Ref: c, Value: 3, ExpireAt: sec + 100_000}, sec, "3 applied")
	r.restart()
	r.wantValue(c, sec, Counter{Value: 3, Exists: true, ExpireAt: sec + 100_000})
	if r.NextExpiry() != sec+100_000 {
		t.Fatalf("NextExpiry = %d, want 1.1s", r.NextExpiry())
	}
	r.wantValue(c, sec+99_999, Counter{Value: 3, Exists: true, ExpireAt: sec + 100_000})
	r.wantValue(c, sec+100_000, Counter{})
	n, err := r.Sweep(sec+100_000, 10)
	if n != 1 || err != nil {
		t.Fatalf("unexpected result of Sweep: %d, %v", n, err)
	}
	r.restart()
	r.wantValue(c, 0, Counter{}) // absent even at a time before its expiry
	if r.NextExpiry() != Never || r.dump() != "" {
		t.Fatalf("NextExpiry = %d, want Never and an empty store:\n%s", r.NextExpiry(), r.dump())
	}
}

func TestCounterRestartsFromZeroAfterExpiry(t *testing.T) {
	r := newHarness(t, testConfig())
	c, cap5 := ref(1, 0), atMost(5)
	day := func(n int64) int64 { return n * 24 * hour }
	like := func(now, ends int64, want string) {
		t.Helper()
		r.wantIncr(Edit{Ref: c, Value: 1, Bounds: cap5, ExpireAt: ends}, now, want)
	}
	for i := range 5 {
		like(day(1)+int64(i), day(2), fmt.Sprintf("%d applied", i+1))
	}
	like(day(2)-1, day(2), "5 capped")
	like(day(2), day(2), "0 expire_at is in the past")
	like(day(2), day(3), "1 applied")
	like(day(2)+1, day(9), "2 applied") // keeps the existing expiry
	r.wantValue(c, day(2)+1, Counter{Value: 2, Exists: true, ExpireAt: day(3)})
	r.restart()
	r.wantIncr(Edit{Ref: c, Value: 1}, day(3), "1 applied")
	r.wantValue(c, day(99), Counter{Value: 1, Exists: true})
	r.commit()
	r.check()
}

// A derived metric may be negative, is absent at 0, and does not affect other fields of its row.
func TestDerivedMetricIsRemovedAtZero(t *testing.T) {
	r := newHarness(t, testConfig())
	derived, plain := ref(1, 3), ref(1, 0)
	for _, step := range []struct{ delta, want int64 }{{-100, -100}, {+150, 50}, {-50, 0}} {
		got, err := r.ApplyDerived(derived, step.delta)
		if err != nil || got != step.want {
			t.Fatalf("ApplyDerived(%+d) = %d, %v; want %d", step.delta, got, err, step.want)
		}
		r.restart()
	}
	if dump := r.dump(); dump != "" {
		t.Fatalf("store is not empty:\n%s", dump)
	}
	r.wantIncr(Edit{Ref: plain, Value: 0}, 1, "0 applied")
	if _, err := r.ApplyDerived(derived, 2); err != nil {
		t.Fatal(err)
	}
	r.commit()
	if _, err := r.ApplyDerived(derived, -2); err != nil {
		t.Fatal(err)
	}
	r.restart()
	r.wantValue(derived, 1, Counter{})
	r.wantValue(plain, 1, Counter{Exists: true})
}

// After a crash, entries are replayed on top of the last committed batch.
func TestReplayAfterCrashCountsOnce(t *testing.T) {
	r := newHarness(t, testConfig())
	total := int64(0)
	for total < 1000 {
		for i := range 7 { // lost in the crash
			r.incr(Edit{Ref: ref(1, 0), Value: 1}, total+int64(i))
		}
		r.reopen()
		for range 10 {
			total++
			r.wantIncr(Edit{Ref: ref(1, 0), Value: 1}, total, fmt.Sprintf("%d applied", total))
		}
		r.commit()
	}
}

func TestInlineCleanupIsBounded(t *testing.T) {
	r := newHarness(t, testConfig())
	for i := range 30 { // all in slot 1
		r.incr(Edit{Ref: ref(1+8*i, 0), Value: 1, ExpireAt: 2 * sec}, sec)
	}
	r.incr(Edit{Ref: ref(2, 0), Value: 1, ExpireAt: 2 * sec}, sec)
	r.restart()
	r.incr(Edit{Ref: ref(1, 5), Value: 1}, 7*sec)
	if n, err := r.Sweep(7*sec, 5); n != 5 || err != nil {
		t.Fatalf("unexpected result of Sweep: %d, %v", n, err)
	}
	removed, err := r.Sweep(7*sec, 1000)
	if want := 31 - cleanUpLimit - 5; removed != want || err != nil {
		t.Fatalf("Sweep removed %d entries, want %d (error: %v)", removed, want, err)
	}
	r.commit()
	r.check()
	if r.NextExpiry() != Never {
		t.Fatalf("NextExpiry = %d, want Never", r.NextExpiry())
	}
}

// Replicas may cache different lower bounds on a slot's next expiry, but must sweep the same entries.
func TestSweepIsIndependentOfCachedBounds(t *testing.T) {
	dumps := map[bool]string{}
	for _, restarted := range []bool{false, true} {
		r := newHarness(t, testConfig())
		// This counter's expiry becomes the stale cached bound of slot 5.
		r.incr(Edit{Ref: ref(5, 0), Value: 1, ExpireAt: 10}, 1)
		r.incr(Edit{Ref: ref(13, 0), Value: 1, ExpireAt: 40}, 1)
		r.incr(Edit{Ref: ref(6, 0), Value: 1, ExpireAt: 30}, 1)
		if _, err := remove(r.State, ref(5, 0), 2); err != nil {
			t.Fatal(err)
		}
		r.commit()
		if restarted {
			r.reopen()
		}
		if n, err := r.Sweep(50, 1); n != 1 || err != nil {
			t.Fatalf("Sweep = %d, %v; want 1", n, err)
		}
		r.commit()
		dumps[restarted] = r.dump()
		r.wantValue(ref(6, 0), 1, Counter{})
	}
	if dumps[true] != dumps[false] {
		t.Fatalf("restarted:\n%s\nnot:\n%s", dumps[true], dumps[false])
	}
}

// A write does not remove entries that expired less than expiry.Grace ago. Sweep removes them more cheaply.
func TestInlineCleanupWaitsForGracePeriod(t *testing.T) {
	r := newHarness(t, testConfig())
	r.incr(Edit{Ref: ref(1, 0), Value: 1, ExpireAt: 700 * sec}, sec)
	for _, step := range []struct{ now, want int64 }{{705*sec - 1, 700 * sec}, {705 * sec, Never}} {
		r.incr(Edit{Ref: ref(9, 0), Value: 1}, step.now)
		if r.NextExpiry() != step.want {
			t.Fatalf("at %d: NextExpiry = %d, want %d", step.now, r.NextExpiry(), step.want)
		}
		r.wantValue(ref(1, 0), step.now, Counter{})
	}
}

// A stale value in queue.bounds must not make one replica remove expired entries before the others.
func TestInlineCleanupIsIndependentOfCachedBounds(t *testing.T) {
	dumps := map[bool]string{}
	for _, restarted := range []bool{false, true} {
		r := newHarness(t, testConfig())
		r.incr(Edit{Ref: ref(1, 0), Value: 1, ExpireAt: 10 * sec}, sec)
		r.incr(Edit{Ref: ref(9, 0), Value: 1, ExpireAt: 14 * sec}, sec)
		if _, err := remove(r.State, ref(1, 0), 2*sec); err != nil {
			t.Fatal(err)
		}
		r.commit()
		if restarted {
			r.reopen()
		}
		// The counter that expired at 14 s is still within expiry.Grace.
		r.incr(Edit{Ref: ref(17, 0), Value: 1}, 16*sec)
		r.commit()
		dumps[restarted] = r.dump()
	}
	if dumps[true] != dumps[false] {
		t.Fatalf("restarted:\n%s\nnot:\n%s", dumps[true], dumps[false])
	}
}

// All replicas share a wrong derived counter, so no value may be an error.
func TestDerivedMetricWrapsAround(t *testing.T) {
	r := newHarness(t, testConfig())
	derived := ref(1, 3)
	r.incr(Edit{Ref: derived, Value: 1<<63 - 1, ExpireAt: 5}, 1)
	for _, delta := range []int64{2, 1<<63 - 1} {
		if _, err := r.ApplyDerived(derived, delta); err != nil {
			t.Fatal(err)
		}
	}

	r.restart()
	r.wantValue(derived, 1, Counter{})
	r.check()
}
