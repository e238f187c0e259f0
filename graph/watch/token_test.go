package watch

import (
	"fmt"
	"testing"

	"github.com/lianadb/liana/graph"
)

func FuzzWatchToken(f *testing.F) {
	t := resumeToken{
		{Timeline: 3, Last: 7, After: 5}, {Timeline: 3, First: 8, Last: graph.NumSlots - 1, After: 1 << 40},
	}
	f.Add(t.Encode())
	f.Add("")
	f.Fuzz(func(t *testing.T, text string) {
		got, err := parseResumeToken(text)
		if err != nil || got == nil {
			return
		}
		again, err := parseResumeToken(got.Encode())
		if err != nil || fmt.Sprint(again) != fmt.Sprint(got) {
			t.Fatalf("%q: %+v, %+v, %v", text, got, again, err)
		}
	})
}
