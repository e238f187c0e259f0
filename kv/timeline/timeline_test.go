package timeline

import (
	"math/rand/v2"
	"testing"
)

func TestHistoryMatchesModel(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	model := []ID{Unknown} // by position
	var h History

	for term := range uint64(300) {
		last := uint64(len(model) - 1)
		trimmed := last / 2
		id := NewID(term, 1)
		h = h.Trim(trimmed).Start(id, last)
		if got := h.At(last + 1000); got != id {
			t.Fatalf("a future position has the timeline %d, want %d", got, id)
		}

		for range rng.IntN(3) {
			model = append(model, id)
		}
		for i, want := range model {
			p := uint64(i)
			got := h.At(p)
			isForgotten := p < trimmed && got == Unknown && h.count() >= minTimelines
			if got != want && !isForgotten {
				t.Fatalf("term %d: At(%d) = %d, want %d", term, p, got, want)
			}
			if rest := h.From(p); rest.At(p) != got || rest.At(last+1) != id {
				t.Fatalf("term %d: From(%d) has lost a timeline", term, p)
			}
		}
	}

	if h.At(1) != Unknown {
		t.Error("the first timeline was never trimmed")
	}
}

func TestIdleElectionsTakeNoSpace(t *testing.T) {
	first := History("").Start(1, 0)
	if got, want := first.Start(2, 5).Start(3, 5), first.Start(3, 5); got != want {
		t.Errorf("got the history %x, want %x", got, want)
	}
}

func FuzzHistory(f *testing.F) {
	f.Add(string(History("").Start(1, 0).Start(2, 9))+"x", uint64(5))
	f.Fuzz(func(t *testing.T, encoded string, position uint64) {
		h := History(encoded)
		h.From(position).Trim(position).Start(h.At(position), position)

		text, _ := h.MarshalText()
		var decoded History
		if err := decoded.UnmarshalText(text); err != nil || decoded != h {
			t.Errorf("decoded %x with the error %v, want %x", decoded, err, h)
		}
	})
}
