package watch

import (
	"errors"
	"fmt"
	"testing"

	"github.com/lianadb/liana/graph"
)

// What a node cannot name today it may know tomorrow, while others keep the batch.
func TestABatchIsFormedAnewAfterAnError(t *testing.T) {
	b := &changeBatch{changes: []graph.Change{{Kind: graph.EdgeAdded}}}
	var err error
	form := func(*graph.Change) (any, error) { return "form", err }
	err = graph.ErrNotFresh
	if _, got := b.formed(form); !errors.Is(got, err) {
		t.Errorf("error %v, want %v", got, err)
	}
	err = nil
	if forms, err := b.formed(form); err != nil || len(forms) != 1 || forms[0] != "form" {
		t.Errorf("then %v, %v", forms, err)
	}
}

func FuzzWatchToken(f *testing.F) {
	t := ResumeToken{Timeline: 3, Places: []RangePosition{{0, 7, 5}, {8, graph.NumSlots - 1, 1 << 40}}}
	f.Add(t.Encode())
	f.Add("")
	f.Fuzz(func(t *testing.T, text string) {
		got, err := ParseResumeToken(text)
		if err != nil || got == nil {
			return
		}
		again, err := ParseResumeToken(got.Encode())
		if err != nil || fmt.Sprint(*again) != fmt.Sprint(*got) {
			t.Fatalf("%q: %+v, %+v, %v", text, got, again, err)
		}
	})
}
