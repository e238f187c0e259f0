package edgelist

import (
	"encoding/binary"
	"reflect"
	"testing"
)

func TestAttributesEncoding(t *testing.T) {
	for _, c := range []struct {
		a    Attributes
		want string
	}{
		{Attributes{Data: []byte("\x01k\x01v")}, "\x01k\x01v"},
		{Attributes{ExpireAt: 300, Data: []byte{}}, "\x00\x01\xac\x02"},
		{Attributes{ExpireAt: 1, Labels: []string{"a"}, Data: []byte("x")}, "\x00\x03\x01\x01\x01ax"},
		{Attributes{Labels: []string{"a", "bc"}, Data: []byte("x")}, "\x00\x02\x02\x01a\x02bcx"},
	} {
		if got := c.a.Encode(); string(got) != c.want {
			t.Errorf("%+v is encoded as %q, want %q", c.a, got, c.want)
		}
		if got := ParseAttributes([]byte(c.want)); !reflect.DeepEqual(got, c.a) {
			t.Errorf("ParseAttributes(%q) = %+v, want %+v", c.want, got, c.a)
		}
	}
}

func TestCheckAttributesRejectsMalformedHeadersAndUnknownFlags(t *testing.T) {
	valid := Attributes{ExpireAt: 300, Labels: []string{"a", "bc"}}.Encode()
	if err := CheckAttributes(valid); err != nil {
		t.Fatal(err)
	}
	invalid := [][]byte{{0, 0}, {0, attributeExpiry, 0}, {0, attributeLabels, 0}, {0, attributeLabels, 1, 0}}
	for n := 1; n < len(valid); n++ {
		invalid = append(invalid, valid[:n])
	}
	for flag := uint64(attributeFlagsEnd); flag != 0; flag <<= 1 {
		header := binary.AppendUvarint([]byte{0}, flag|attributeExpiry|attributeLabels)
		invalid = append(invalid, append(header, valid[2:]...))
	}
	for _, props := range invalid {
		if CheckAttributes(props) == nil {
			t.Errorf("CheckAttributes accepted %q", props)
		}
		if a := ParseAttributes(props); !reflect.DeepEqual(a, Attributes{}) {
			t.Errorf("ParseAttributes(%q) = %+v, want nothing", props, a)
		}
	}
}
