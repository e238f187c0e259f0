package counter

import (
	"bytes"
	"encoding/hex"
	"errors"
	"math"
	"strings"
	"testing"

	"github.com/lianadb/liana/kv"
)

// TestGoldenRows pins the stored encoding. Changing it requires a new format version.
func TestGoldenRows(t *testing.T) {
	cfg := testConfig()
	r := newHarness(t, cfg)
	r.incr(Edit{Ref: ref(1, 0), Value: 258}, 0x0102)
	r.incr(Edit{Ref: ref(1, 9), Value: -1, ExpireAt: 0x0a0b0c}, 0x0102)
	r.incr(Edit{Ref: Ref{Slot: 2, Row: []byte("\x00\x02key")}, Value: 7}, 0x0102)
	r.commit()
	z := func(n int) string { return strings.Repeat("00", n) }
	want := []string{
		// This is the vertex's row. Field 0 is 258, fields 1 to 8 are absent, and field 9 is -1 with an expiry.
		"00010007" + "0000000000000001" + "01 = " +
			"0000000000000102" + z(64) + "ffffffffffffffff" + "00000000000a0b0c" + "0102" + "0002" + "0a" + "02",
		"0001fffe" + "01" + "00000000000a0b0c" + "09" + "00010007" + "0000000000000001" + "01 = ",
		// a free-form key
		"00026b6579 = " + "0000000000000007" + "01" + "01" + "01",
	}
	if got := r.dump(); got != strings.Join(want, "\n")+"\n" {
		t.Fatalf("stored\n%swant\n%s", got, strings.Join(want, "\n"))
	}
}

func TestOutcomesAreStoredByNumber(t *testing.T) {
	if Applied != 1 || Capped != 2 || Overflow != 3 || ConditionFailed != 5 {
		t.Fatal("the value of a stored Outcome has changed")
	}
}

func TestRowRoundTrip(t *testing.T) {
	var rec record
	for _, f := range []uint16{0, 7, 8, 63} {
		rec.set(f, int64(f)-8, int64(f)) // field 0 does not expire
	}
	rec.set(30, math.MinInt64, 5)
	rec.clear(30)
	row, err := ParseRow(rec.appendTo(nil))
	if err != nil {
		t.Fatal(err)
	}
	if row.Fields() != 64 {
		t.Fatalf("got %d fields, want 64", row.Fields())
	}
	for f := range uint16(70) {
		want := Counter{}
		switch f {
		case 0, 7, 8, 63:
			want = Counter{Value: int64(f) - 8, Exists: true, ExpireAt: int64(f)}
		}
		if got := row.Get(f, 6); got != want {
			t.Errorf("field %d: got %+v, want %+v", f, got, want)
		}
	}
	if got := row.Get(7, 7); got != (Counter{}) {
		t.Errorf("expired field 7 = %+v, want it absent", got)
	}
	rec.clear(63)
	rec.clear(8)
	if row, err = ParseRow(rec.appendTo(nil)); err != nil || row.Fields() != 8 {
		t.Fatalf("%d fields are left, want 8 (%v)", row.Fields(), err)
	}
}

func TestParseRowDoesNotAllocate(t *testing.T) {
	var rec record
	rec.set(2, 5, 9)
	b := rec.appendTo(nil)
	n := testing.AllocsPerRun(100, func() {
		if row, err := ParseRow(b); err != nil || !row.Get(2, 1).Exists {
			t.Fatal(err)
		}
	})
	if n != 0 {
		t.Fatalf("got %v allocations, want 0", n)
	}
}

func TestMalformedRowsAreCorruption(t *testing.T) {
	for _, text := range []string{
		"", "01", "0101", "00000000000000070101", // too short
		"0000000000000007" + "01" + "01" + "00",                      // version 0
		"0000000000000007" + "01" + "01" + "03",                      // version 3
		"0000000000000007" + "01" + "00" + "01",                      // no field
		"0000000000000007" + "01" + "41" + "01",                      // 65 fields
		"0000000000000007" + "00" + "01" + "01",                      // nothing present
		"0000000000000007" + "03" + "01" + "01",                      // presence bit beyond the field count
		"0000000000000007" + "0000000000000007" + "01" + "02" + "01", // last field absent
		"0000000000000007" + "0000000000000007" + "02" + "02" + "01", // absent field with a nonzero value
		"0000000000000007" + "01" + "00" + "01" + "02",               // version 2 without an expiry
		"0000000000000007" + "0000000000000000" + "01" + "01" + "01" + "02",
		"0000000000000007" + "8000000000000000" + "01" + "01" + "01" + "02",
		"0000000000000000" + "0000000000000007" + "0000000000000001" + "02" + "01" + "02" + "02",
		"00" + "0000000000000007" + "01" + "01" + "01", // too long
	} {
		b, err := hex.DecodeString(text)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := ParseRow(b); !errors.Is(err, kv.ErrCorruption) {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func FuzzParseRow(f *testing.F) {
	var rec record
	rec.set(0, 7, 0)
	f.Add(rec.appendTo(nil))
	rec.set(9, -7, 3)
	f.Add(rec.appendTo(nil))
	rec.set(63, 1, math.MaxInt64)
	f.Add(rec.appendTo(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		row, err := ParseRow(b)
		if err != nil {
			if !errors.Is(err, kv.ErrCorruption) {
				t.Fatal(err)
			}
			return
		}
		var rec record
		rec.fill(row)
		if again := rec.appendTo(nil); !bytes.Equal(again, b) {
			t.Fatalf("round trip of %x = %x", b, again)
		}
		for f := range uint16(MaxFields + 3) {
			if got := row.Get(f, math.MinInt64); f < MaxFields && got != rec.get(f) {
				t.Fatalf("field %d: Row has %+v, record has %+v", f, got, rec.get(f))
			}
		}
	})
}
