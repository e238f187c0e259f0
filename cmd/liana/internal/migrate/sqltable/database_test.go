package sqltable

import "testing"

func TestScanFormatsValuesAsText(t *testing.T) {
	for src, want := range map[any]string{
		1700000000.5: "1700000000.5", float64(1 << 60): "1.152921504606847e+18", int64(-7): "-7", "": "", nil: "",
	} {
		var got textValue
		if err := got.Scan(src); err != nil || string(got.text) != want || (got.text == nil) != (src == nil) {
			t.Errorf("Scan(%#v) = %#v, %v; want %q", src, got, err, want)
		}
	}
}
