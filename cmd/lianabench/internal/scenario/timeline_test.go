package scenario

import (
	"context"
	"slices"
	"testing"

	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

func TestTimelineComparesEachTypeOfID(t *testing.T) {
	r := runCommand(t, "timeline", "--lianad", lianadBinary(t), "--authors", "400", "--posts", "2000",
		"--follows", "5,100", "--viewers", "3", "--nodes", "0", "--rounds", "1", "--duration", "100ms")
	if len(r.Loads) != 4 {
		t.Fatalf("got %d comparisons, want 4", len(r.Loads))
	}
	for _, c := range r.Loads {
		if len(c.Cells) != 2 || c.Ratios[0].ServerCPU.Median <= 0 {
			t.Errorf("%+v", c)
		}
	}
}

func TestTimelineRejectsWrongPages(t *testing.T) {
	shape := workload.TimelineShape{Authors: 100, Posts: 1000, Follows: []int{20}, Viewers: 1}
	viewers := newViewerGroup(workload.NewTimelines(shape, 1, workload.IDs{}), 20)
	want := viewers[0].page

	reversed := slices.Clone(want)
	slices.Reverse(reversed)

	for name, page := range map[string][]workload.Edge{"right": want, "short": want[1:], "reversed": reversed} {
		read := func(context.Context, uint64, []workload.Edge) ([]workload.Edge, error) { return page, nil }
		err := viewers.check(t.Context(), target.TimelineQuery{Name: name, Read: read})
		if (err == nil) != (name == "right") {
			t.Errorf("%s page: got the error %v", name, err)
		}
	}
}
