package matrix

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
)

func TestCompareRejectsDifferentAnswers(t *testing.T) {
	answering := func(rows ...string) call {
		return func(context.Context, int) (answer, error) { return each(rows, strings.Clone), nil }
	}
	failing := func(context.Context, int) (answer, error) { return nil, errors.New("no leader") }

	for name, test := range map[string]struct {
		liana     call
		unordered bool
		want      string // a part of the error, or "" for none
	}{
		"equal":             {liana: answering("a", "b")},
		"in any order":      {liana: answering("b", "a"), unordered: true},
		"in another order":  {liana: answering("b", "a"), want: `row 1: Liana has "b", and Redis has "a"`},
		"with another row":  {liana: answering("c", "a"), unordered: true, want: `row 2: Liana has "c"`},
		"with fewer rows":   {liana: answering("a"), want: "Liana has 1 rows, and Redis has 2"},
		"with further rows": {liana: answering("a", "b", "c"), want: "Liana has 3 rows, and Redis has 2"},
		"failed":            {liana: failing, want: "Liana: no leader"},
	} {
		trial := &trial{
			Bench: &Bench{},
			cell:  cell{unordered: test.unordered},
			liana: &side{name: "Liana", call: test.liana},
			peer:  &side{name: "Redis", call: answering("a", "b")},
		}
		err := trial.compare(t.Context(), func(ctx context.Context, s *side) (answer, error) { return s.call(ctx, 0) })

		if test.want == "" {
			if err != nil || trial.row.CheckedRows != 2 {
				t.Errorf("%s: got the error %v and %d checked rows, want 2 rows", name, err, trial.row.CheckedRows)
			}
		} else if err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s: got the error %v, want %q", name, err, test.want)
		}
	}
}

func TestSeedDecidesSizesAndContents(t *testing.T) {
	generate := func(seed uint64) *data {
		d := newData(Options{Seed: seed, Scale: 0.01})
		for i := range d.likes.edges {
			d.likes.edges[i].Time -= d.today.UnixMicro() // The test may run at midnight.
		}
		return d
	}

	first, again, other := generate(1), generate(1), generate(2)
	if !slices.Equal(first.likes.edges, again.likes.edges) {
		t.Error("one seed has generated different likes")
	}
	if first.huge.degree == other.huge.degree {
		t.Errorf("two seeds have both given the huge note %d likes", first.huge.degree)
	}
}

func TestCellsHaveDistinctNames(t *testing.T) {
	seen := map[string]bool{}
	_, err := New(Options{Scale: 0.001, Selects: func(name string) bool {
		if seen[name] {
			t.Errorf("two cells have the name %q", name)
		}
		seen[name] = true
		return false
	}})

	if err == nil || !strings.Contains(err.Error(), "\nList/JSON/1,000 UUIDs\n") {
		t.Errorf("got %v, want an error that lists the cells", err)
	}
}
