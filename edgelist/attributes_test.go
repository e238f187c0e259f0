package edgelist

import (
	"bytes"
	"reflect"
	"testing"
)

func TestAttributesEncoding(t *testing.T) {
	for _, c := range []struct {
		a    Attributes
		want string
	}{
		{Attributes{Data: []byte("\x01k\x01v")}, "\x01k\x01v"},
		{Attributes{ExpireAt: 300, Data: []byte{}}, "\x00\xac\x02\x00"},
		{Attributes{Labels: []string{"a", "bc"}, Data: []byte("x")}, "\x00\x00\x02\x01a\x02bcx"},
	} {
		if got := c.a.Encode(); string(got) != c.want {
			t.Errorf("%+v is encoded as %q, want %q", c.a, got, c.want)
		}
		if got := ParseAttributes([]byte(c.want)); !reflect.DeepEqual(got, c.a) {
			t.Errorf("ParseAttributes(%q) = %+v, want %+v", c.want, got, c.a)
		}
	}
}

func TestIncompleteHeaderIsData(t *testing.T) {
	props := Attributes{ExpireAt: 300, Labels: []string{"a", "bc"}}.Encode()
	for n := range len(props) {
		if a := ParseAttributes(props[:n]); a.ExpireAt != 0 || a.Labels != nil || !bytes.Equal(a.Data, props[:n]) {
			t.Errorf("ParseAttributes(%q) = %+v, want only data", props[:n], a)
		}
	}
}
