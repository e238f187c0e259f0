package wire

import (
	"bytes"
	"strings"
	"testing"
)

func TestBoolAndFixed64(t *testing.T) {
	d := Decoder{Rest: append(AppendBool(AppendBool(nil, true), false), 0, 0, 0, 0, 0, 0, 1, 2)}
	if a, b, n := d.Bool(), d.Bool(), d.Fixed64(); !a || b || n != 0x102 || d.Finish() != nil {
		t.Errorf("got %v, %v, %#x, %v; want true, false, 0x102", a, b, n, d.Err)
	}
	if d := (Decoder{Rest: []byte{2}}); d.Bool() || d.Err == nil {
		t.Error("Bool accepted the value 2")
	}
	if d := (Decoder{Rest: make([]byte, 7)}); d.Fixed64() != 0 || d.Err == nil {
		t.Error("Fixed64 accepted 7 bytes")
	}
}

func TestShortStringIsTruncated(t *testing.T) {
	long := strings.Repeat("x", 300)
	if got, err := ReadShortString(bytes.NewReader(AppendShortString(nil, long))); err != nil || got != long[:255] {
		t.Errorf("got %d bytes, %v; want 255", len(got), err)
	}
}
