package counter

import (
	"fmt"
	"math"
	"strings"
	"testing"
)

func TestQuotaOfIncrements(t *testing.T) {
	r := newHarness(t, testConfig())
	clap := func(user string, delta int64) Increment {
		return Increment{Ref: ref(1, 0), Delta: delta, Quota: &Quota{Name: user, Limit: 5, PeriodSeconds: 86400, UTCOffsetSeconds: 8 * 3600}}
	}
	exceeded := fmt.Sprint(16*hour, " quota exceeded") // midnight at UTC+8
	capped, first, rejected, otherField, otherZone := clap("a", 3), clap("a", 3), clap("a", 1), clap("a", 5), clap("a", 1)
	capped.Caps, first.RequestID, rejected.RequestID, otherField.Field, otherZone.Quota.UTCOffsetSeconds = atMost(1), "1", "2", 1, 0

	r.wantIncr(capped, at(sec), "0 capped")
	r.wantIncr(clap("a", 6), at(sec), exceeded)
	if r.commit(); r.dump() != "" {
		t.Fatalf("rejected increments stored rows:\n%s", r.dump())
	}
	r.wantIncr(first, at(sec), "3 applied")
	r.wantIncr(first, at(sec), "3 applied again")
	r.restart()
	r.wantIncr(clap("a", 3), at(sec), exceeded)
	r.wantIncr(clap("a", math.MaxInt64-3), at(sec), exceeded)
	r.wantIncr(clap("a", 2), at(sec), "5 applied")
	r.wantIncr(clap("b", 1), at(sec), "6 applied")
	r.wantIncr(otherField, at(sec), "5 applied")
	r.wantIncr(otherZone, at(sec), exceeded)
	r.wantIncr(rejected, at(16*hour-1), exceeded)
	r.wantIncr(rejected, at(16*hour), exceeded+" again")
	r.wantIncr(clap("a", 5), at(16*hour), "11 applied")
	r.restart()
	r.check()
	golden := "0001fffe" + "04" + "00" + "0d" + "00010007000000000000000101" + "00015180" + "61 = " +
		"0000000000000005" + fmt.Sprintf("%016x", 40*hour) + "01010102\n"
	if !strings.Contains(r.dump(), golden) {
		t.Errorf("stored\n%swant the row\n%s", r.dump(), golden)
	}
	if _, err := r.Sweep(at(40*hour), 100); err != nil {
		t.Fatal(err)
	}
	if r.commit(); strings.Count(r.dump(), "\n") != 1 {
		t.Errorf("want only the counter row after all quotas have expired:\n%s", r.dump())
	}
}
