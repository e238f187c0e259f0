package counter

import (
	"fmt"
	"testing"
	"time"
)

const hour = 3600 * sec

// The leader's clock is an hour ahead for one entry, so log time jumps and then stalls for an hour.
func TestClockJumpKeepsDedupeRecords(t *testing.T) {
	r := newHarness(t, testConfig())
	in := Increment{Ref: ref(1, 0), Delta: 1, RequestID: "a"}
	now := 100 * hour
	r.wantIncr(in, Clock{Now: now, Elapsed: 10 * sec}, "1 applied")
	r.wantIncr(Increment{Ref: ref(1, 0), Delta: 1}, Clock{Now: now + hour, Elapsed: 11 * sec}, "2 applied")
	r.restart()
	r.wantIncr(in, Clock{Now: now + hour, Elapsed: 12 * sec}, "1 applied again")

	// Elapsed time advances while log time stalls, so records still expire.
	end := 10*sec + 600*sec
	r.wantIncr(in, Clock{Now: now + hour, Elapsed: end - 1}, "1 applied again")
	r.wantIncr(in, Clock{Now: now + hour, Elapsed: end}, "3 applied")
}

// A UUIDv7 that has a dedupe record is accepted even if log time has jumped past its window.
func TestClockJumpDoesNotRejectKnownUUID(t *testing.T) {
	r := newHarness(t, testConfig())
	now := int64(1_700_000_000) * sec
	known := Increment{Ref: ref(1, 0), Delta: 1, RequestID: uuidAt(now)}
	r.wantIncr(known, Clock{Now: now}, "1 applied")
	r.wantIncr(known, Clock{Now: now + hour, Elapsed: sec}, "1 applied again")
}

// After a split, the shard that owns the slot deduplicates the retry.
func TestChildShardsInheritDedupeRecords(t *testing.T) {
	cfg := testConfig()
	r := newHarness(t, cfg)
	low, high := ref(1, 0), ref(6, 0)
	for _, c := range []Ref{low, high} {
		r.wantIncr(Increment{Ref: c, Delta: 5, RequestID: "a"}, at(sec), "5 applied")
		r.wantIncr(Increment{Ref: c, Delta: 1, ExpireAt: 9 * sec}, at(sec), "6 applied")
	}
	r.commit()
	for _, half := range []struct{ first, end uint16 }{{0, 4}, {4, 8}} {
		cfg.FirstSlot, cfg.EndSlot = half.first, half.end
		child := &harness{t: t, cfg: cfg, store: r.store}
		child.reopen()
		mine, other := low, high
		if half.first == 4 {
			mine, other = high, low
		}
		child.wantIncr(Increment{Ref: mine, Delta: 5, RequestID: "a"}, at(2*sec), "5 applied again")
		if child.NextExpiry() != 9*sec {
			t.Fatalf("child's NextExpiry = %d, want 9s", child.NextExpiry())
		}
		if _, err := child.Incr(Increment{Ref: other, Delta: 1}, at(2*sec)); err == nil {
			t.Fatal("child shard accepted an increment for a slot that it does not own")
		}
	}
}

// A popular counter receives 500 request IDs per second for the whole window.
func TestBusySlotKeepsEveryRequestID(t *testing.T) {
	const n = 300_000
	r := newHarness(t, testConfig())
	request := func(i int64) Increment { return Increment{Ref: ref(1, 0), Delta: 1, RequestID: fmt.Sprint(i)} }
	for i := range int64(n) {
		if res, err := r.Incr(request(i), at(i*sec/500)); err != nil || res.Outcome != Applied {
			t.Fatalf("request %d: got %+v, %v, want it applied", i, res, err)
		}
	}
	for i := int64(0); i < n; i += 997 {
		r.wantIncr(request(i), at(600*sec-1), fmt.Sprintf("%d applied again", i+1))
	}
}

// Writes other than increments also remove expired records, so the table stays bounded without Sweep.
func TestDeduplicateRemovesExpiredRecords(t *testing.T) {
	r := newHarness(t, testConfig())
	apply := func() (Result, error) { return Result{Outcome: Applied}, nil }
	for i := range int64(100) {
		if _, err := r.Deduplicate(Request{Slot: 1, ID: fmt.Sprint(i)}, at(i*60*sec), apply); err != nil {
			t.Fatal(err)
		}
	}
	if n, err := r.Sweep(at(99*hour), 1000); n < 10 || n > 11 || err != nil {
		t.Fatalf("Sweep = %d, %v, want the 10 or 11 newest records", n, err)
	}
}

// Deduplication and caps apply to each increment, not to their sum.
func TestIncrementsInOneBatchHaveSeparateResults(t *testing.T) {
	r := newHarness(t, testConfig())
	c := ref(1, 0)
	with := func(id string, ordinal uint32, delta int64) Increment {
		return Increment{Ref: c, Delta: delta, RequestID: id, Ordinal: ordinal, Caps: atMost(5)}
	}
	clk := at(sec)
	for range 2 {
		again := ""
		if clk.Now > sec {
			again = " again"
		}
		r.wantIncr(with("a", 0, 3), clk, "3 applied"+again)
		r.wantIncr(with("a", 1, 3), clk, "3 capped"+again)
		r.wantIncr(with("b", 0, 2), clk, "5 applied"+again)
		r.wantIncr(with("a", 0, 3), clk, "3 applied again")
		r.wantIncr(with("a", 0, 2), clk, "0 request_id was already used with different arguments")
		r.restart()
		clk = at(2 * sec)
	}
	// A retry of a capped increment is still capped, although it would now fit.
	r.wantIncr(Increment{Ref: c, Delta: -5}, clk, "0 applied")
	r.wantIncr(with("a", 1, 3), clk, "3 capped again")
}

func TestOverflowIsRecordedForRetries(t *testing.T) {
	r := newHarness(t, testConfig())
	c := ref(1, 0)
	big := Increment{Ref: c, Delta: 1 << 62, RequestID: "a", Ordinal: 1}
	r.wantIncr(Increment{Ref: c, Delta: 1 << 62}, at(1), "4611686018427387904 applied")
	r.wantIncr(big, at(1), "4611686018427387904 overflow")
	r.wantIncr(Increment{Ref: c, Delta: -1 << 62}, at(1), "0 applied")
	r.restart()
	r.wantIncr(big, at(2), "4611686018427387904 overflow again")
}

func TestOldUUIDIsRejected(t *testing.T) {
	r := newHarness(t, testConfig())
	now := int64(1_700_000_000) * sec
	clk := Clock{Now: now, Elapsed: 5} // the age of a UUID is measured against Now
	in := Increment{Ref: ref(1, 0), Delta: 1, RequestID: uuidAt(now - 601*sec)}
	r.wantIncr(in, clk, "0 request_id is older than the deduplication window")
	in.RequestID = uuidAt(now - 599*sec)
	r.wantIncr(in, clk, "1 applied")
	r.wantIncr(in, clk, "1 applied again")
	r.wantIncr(in, Clock{Now: now + 2*sec, Elapsed: 6}, "1 applied again")
}

func TestRequestIDReuseIsDetectedForEveryArgument(t *testing.T) {
	first := Increment{Ref: ref(1, 0), Delta: 1, RequestID: "a", Caps: Bounds{Max: 9, HasMax: true}, ExpireAt: 9 * hour}
	for i, change := range []func(in *Increment){
		func(in *Increment) { in.Row = ref(9, 0).Row },
		func(in *Increment) { in.Field = 1 },
		func(in *Increment) { in.Delta = 2 },
		func(in *Increment) { in.ExpireAt++ },
		func(in *Increment) { in.ExpireAt = 0 },
		func(in *Increment) { in.Caps.Max = 8 },
		func(in *Increment) { in.Caps.HasMax = false },
		func(in *Increment) { in.Caps.HasMin = true },
		func(in *Increment) { in.Caps.Min = -1 },
		func(in *Increment) { in.Quota = &Quota{Name: "q", Limit: 5, PeriodSeconds: 1} },
	} {
		r := newHarness(t, testConfig())
		r.wantIncr(first, at(1), "1 applied")
		other := first
		change(&other)
		r.wantIncr(other, at(2), "0 request_id was already used with different arguments")
		other.RequestID = fmt.Sprint("b", i)
		if res := r.incr(other, at(2)); res.Repeated || res.Outcome != Applied {
			t.Errorf("case %d with a new request ID: got %+v, want it applied", i, res)
		}
	}
	// Schema bounds are not request arguments, so a retry still matches after they change.
	r := newHarness(t, testConfig())
	r.wantIncr(first, at(1), "1 applied")
	first.Schema = atMost(0)
	r.wantIncr(first, at(2), "1 applied again")
}

func uuidAt(micros int64) string {
	ms := uint64(micros / 1000)
	return fmt.Sprintf("%08x-%04x-7abc-8def-0123456789ab", ms>>16, ms&0xffff)
}

// Log time does not advance on an idle shard, so the leader uses NextExpiry to schedule a sweep. A
// swept counter stays deleted after a restart.
func TestSweepExpiresCountersOnIdleShard(t *testing.T) {
	r := newHarness(t, testConfig())
	c := ref(1, 0)
	if r.NextExpiry() != Never {
		t.Fatal("NextExpiry of an empty state is not Never")
	}
	r.wantIncr(Increment{Ref: c, Delta: 3, ExpireAt: sec + 100_000}, at(sec), "3 applied")
	r.restart()
	r.wantValue(c, sec, Counter{Value: 3, Exists: true, ExpireAt: sec + 100_000})
	if r.NextExpiry() != sec+100_000 {
		t.Fatalf("NextExpiry = %d, want 1.1s", r.NextExpiry())
	}
	r.wantValue(c, sec+99_999, Counter{Value: 3, Exists: true, ExpireAt: sec + 100_000})
	r.wantValue(c, sec+100_000, Counter{})
	n, err := r.Sweep(at(sec+100_000), 10)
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
		r.wantIncr(Increment{Ref: c, Delta: 1, Caps: cap5, ExpireAt: ends}, at(now), want)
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
	r.wantIncr(Increment{Ref: c, Delta: 1}, at(day(3)), "1 applied")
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
	r.wantIncr(Increment{Ref: plain, Delta: 0}, at(1), "0 applied")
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
			r.incr(Increment{Ref: ref(1, 0), Delta: 1}, at(total+int64(i)))
		}
		r.reopen()
		for range 10 {
			total++
			r.wantIncr(Increment{Ref: ref(1, 0), Delta: 1}, at(total), fmt.Sprintf("%d applied", total))
		}
		r.commit()
	}
}

func TestInlineCleanupIsBounded(t *testing.T) {
	cfg := testConfig()
	cfg.Window = time.Second
	cfg.SweepGrace = -1
	r := newHarness(t, cfg)
	for i := range 30 { // all in slot 1
		r.incr(Increment{Ref: ref(1+8*i, 0), Delta: 1, ExpireAt: 2 * sec, RequestID: fmt.Sprint(i)}, at(sec))
	}
	r.incr(Increment{Ref: ref(2, 0), Delta: 1, ExpireAt: 2 * sec, RequestID: "x"}, at(sec))
	r.restart()
	r.incr(Increment{Ref: ref(1, 5), Delta: 1}, at(5*sec))
	if n, err := r.Sweep(at(5*sec), 5); n != 10 || err != nil { // 5 counters and 5 dedupe records
		t.Fatalf("unexpected result of Sweep: %d, %v", n, err)
	}
	removed, err := r.Sweep(at(5*sec), 1000)
	if want := 31 - inlineCounterCleanup - 5 + 31 - inlineDedupeCleanup - 5; removed != want || err != nil {
		t.Fatalf("Sweep removed %d entries, want %d (error: %v)", removed, want, err)
	}
	r.commit()
	r.check()
	if r.NextExpiry() != Never || r.NextDedupeExpiry() != Never {
		t.Fatalf("NextExpiry = %d, NextDedupeExpiry = %d; want Never", r.NextExpiry(), r.NextDedupeExpiry())
	}
}

// Replicas may cache different lower bounds on a slot's next expiry, but must sweep the same entries.
func TestSweepIsIndependentOfCachedBounds(t *testing.T) {
	dumps := map[bool]string{}
	for _, restarted := range []bool{false, true} {
		r := newHarness(t, testConfig())
		r.incr(Increment{Ref: ref(5, 0), Delta: 1, ExpireAt: 10}, at(1)) // This counter's expiry becomes the stale cached bound of slot 5.
		r.incr(Increment{Ref: ref(13, 0), Delta: 1, ExpireAt: 40}, at(1))
		r.incr(Increment{Ref: ref(6, 0), Delta: 1, ExpireAt: 30}, at(1))
		if _, err := r.Delete(ref(5, 0), at(2)); err != nil {
			t.Fatal(err)
		}
		r.commit()
		if restarted {
			r.reopen()
		}
		if n, err := r.Sweep(at(50), 1); n != 1 || err != nil {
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

// A write does not remove entries that expired less than SweepGrace ago. Sweep removes them more cheaply.
func TestInlineCleanupWaitsForGracePeriod(t *testing.T) {
	r := newHarness(t, testConfig())
	r.incr(Increment{Ref: ref(1, 0), Delta: 1, ExpireAt: 700 * sec, RequestID: "a"}, Clock{Now: sec, Elapsed: 100 * sec})
	incrAndCheck := func(clk Clock, expiry, dedupeExpiry int64) {
		t.Helper()
		r.incr(Increment{Ref: ref(9, 0), Delta: 1}, clk)
		if r.NextExpiry() != expiry || r.NextDedupeExpiry() != dedupeExpiry {
			t.Fatalf("at %+v: unexpected NextExpiry %d or NextDedupeExpiry %d", clk, r.NextExpiry(), r.NextDedupeExpiry())
		}
	}
	incrAndCheck(Clock{Now: 705*sec - 1, Elapsed: 705*sec - 1}, 700*sec, 700*sec)
	r.wantValue(ref(1, 0), 705*sec-1, Counter{})
	incrAndCheck(Clock{Now: 705 * sec, Elapsed: 705*sec - 1}, Never, 700*sec)
	incrAndCheck(Clock{Now: 705 * sec, Elapsed: 705 * sec}, Never, Never)
}

// A stale value in queue.bounds must not make one replica remove expired entries before the others.
func TestInlineCleanupIsIndependentOfCachedBounds(t *testing.T) {
	dumps := map[bool]string{}
	for _, restarted := range []bool{false, true} {
		r := newHarness(t, testConfig())
		r.incr(Increment{Ref: ref(1, 0), Delta: 1, ExpireAt: 10 * sec}, at(sec))
		r.incr(Increment{Ref: ref(9, 0), Delta: 1, ExpireAt: 14 * sec}, at(sec))
		if _, err := r.Delete(ref(1, 0), at(2*sec)); err != nil {
			t.Fatal(err)
		}
		r.commit()
		if restarted {
			r.reopen()
		}
		r.incr(Increment{Ref: ref(17, 0), Delta: 1}, at(16*sec)) // The counter that expired at 14 s is still within SweepGrace.
		r.commit()
		dumps[restarted] = r.dump()
	}
	if dumps[true] != dumps[false] {
		t.Fatalf("restarted:\n%s\nnot:\n%s", dumps[true], dumps[false])
	}
}
