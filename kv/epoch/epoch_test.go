package epoch

import (
	"testing"

	"github.com/lianadb/liana/kv/wire"
)

func TestEncodings(t *testing.T) {
	for text, want := range map[string]Epoch{
		"0":                           {},
		"1-00000000000000ab":          {Number: 1, ID: 0xab},
		"4294967295-ffffffffffffffff": {Number: 1<<32 - 1, ID: 1<<64 - 1},
	} {
		if got, err := Parse(text); err != nil || got != want || want.String() != text {
			t.Errorf("Parse(%q) = %v, %v; want %v", text, got, err, want)
		}

		d := wire.Decoder{Rest: want.Append(nil)}
		if got := Decode(&d); d.Finish() != nil || got != want {
			t.Errorf("Decode returned %v, %v; want %v", got, d.Err, want)
		}
	}

	for _, text := range []string{"1", "1-ab", "0-00000000000000ab", "01-00000000000000ab", "1-00000000000000ab "} {
		if got, err := Parse(text); err == nil {
			t.Errorf("Parse(%q) = %v, want an error", text, got)
		}
	}
}

func TestEqualNumbersConflict(t *testing.T) {
	a, b := Epoch{Number: 1, ID: 1}, Epoch{Number: 1, ID: 2}
	if a.After(b) || b.After(a) || !a.Conflicts(b) || a.Conflicts(a) {
		t.Errorf("%v and %v must conflict, and neither may supersede the other", a, b)
	}
	if !a.After(Epoch{}) || a.Conflicts(Epoch{}) {
		t.Errorf("%v must supersede the first epoch", a)
	}
}
