package watch

import (
	"fmt"
	"testing"

	"github.com/lianadb/liana/graph"
)

func FuzzWatchToken(f *testing.F) {
	t := resumeToken{
		{Last: 7, After: 5}, {First: 8, Last: graph.NumSlots - 1, After: 1 << 40},
	}
	f.Add(t.Encode(3))
	f.Add("")
	f.Fuzz(func(t *testing.T, text string) {
		got, err := parseResumeToken(3, text)
		if err != nil || got == nil {
			return
		}
		again, err := parseResumeToken(3, got.Encode(3))
		if err != nil || fmt.Sprint(again) != fmt.Sprint(got) {
			t.Fatalf("%q: %+v, %+v, %v", text, got, again, err)
		}
	})
}
