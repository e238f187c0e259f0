package rediscache

import (
	"bytes"
	"errors"
	"testing"
)

func TestParseMGetReply(t *testing.T) {
	values, err := parseMGetReply([]byte("*5\r\n$3\r\na\r\n\r\n$-1\r\n$0\r\n\r\n_\r\n$1\r\nb\r\n"))
	want := [][]byte{[]byte("a\r\n"), nil, {}, nil, []byte("b")}
	if err != nil || len(values) != len(want) {
		t.Fatalf("%q, %v", values, err)
	}
	for i := range want {
		if !bytes.Equal(values[i], want[i]) || (values[i] == nil) != (want[i] == nil) {
			t.Errorf("value %d is %q, want %q", i, values[i], want[i])
		}
	}
	var serverErr serverError
	_, err = parseMGetReply([]byte("-LOADING Redis is loading\r\n"))
	if !errors.As(err, &serverErr) || serverErr != "LOADING Redis is loading" {
		t.Errorf("got %v, want the server's LOADING error", err)
	}
}

func FuzzParseMGetReply(f *testing.F) {
	for _, s := range []string{
		"*1\r\n$1\r\nx\r\n", "*2\r\n$-1\r\n", "*1\r\n$9\r\nx\r\n", "*-1\r\n", "*99999999999\r\n", "+OK\r\n",
		"$1\r\nx\r\n", "\n", "*1\r\n$1\r\nx", "*1\r\n$-2\r\n",
	} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		values, err := parseMGetReply(text)
		size := 0
		for _, v := range values {
			size += len(v)
		}
		if err == nil && size > len(text) {
			t.Errorf("parsed %d bytes of values from a %d-byte reply", size, len(text))
		}
	})
}
