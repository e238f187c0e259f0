package client

import (
	"strings"
	"testing"
)

func TestTokenList(t *testing.T) {
	var list tokenList
	check := func(want string) uint64 {
		t.Helper()
		got, version := list.current()
		if got != want {
			t.Fatalf("got the token %q, want %q", got, want)
		}
		return version
	}
	list.replace(check(""), "a")
	concurrent := check("a")
	list.replace(concurrent, "b")
	first := check("b")
	list.replace(concurrent, "c")
	list.replace(concurrent, "c")
	list.replace(check("b.c"), "")
	check("b.c")
	list.discard(first)
	list.replace(check("c"), strings.Repeat("d", maxTokenBytes))
	list.replace(concurrent, "e")
	list.replace(check("e.~"), "f")
	check("f")
}
