package data

import (
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
)

func TestDemoDataResemblesMovieTweetings(t *testing.T) {
	end := time.Date(2026, 3, 2, 0, 0, 0, 0, time.UTC)
	likes := GenerateLikes(1, DemoLikes, end)
	users, notes, pairs := map[uint64]int{}, map[uint64]int{}, map[[2]uint64]bool{}
	for _, like := range likes {
		users[like.User]++
		notes[like.Note]++
		pairs[[2]uint64{like.User, like.Note}] = true
	}
	if len(likes) != DemoLikes || len(pairs) != DemoLikes || len(users) != demoUsers || len(notes) != demoNotes {
		t.Errorf("%d likes, %d pairs, %d users, %d notes", len(likes), len(pairs), len(users), len(notes))
	}
	if !slices.IsSortedFunc(likes, func(a, b DemoLike) int { return int(a.Time - b.Time) }) {
		t.Error("the likes are not sorted by time")
	}
	first, last := time.UnixMicro(likes[0].Time).UTC(), time.UnixMicro(likes[DemoLikes-1].Time).UTC()
	if first.Format(time.DateOnly) != "2026-01-01" || last.Format(time.DateOnly) != "2026-03-01" {
		t.Errorf("the likes span %s to %s, want 2026-01-01 to 2026-03-01", first, last)
	}
	var degrees []int
	for _, n := range notes {
		degrees = append(degrees, n)
	}
	slices.Sort(degrees)
	top := 0
	for _, n := range degrees[len(degrees)-demoNotes/100:] {
		top += n
	}
	// In MovieTweetings, the top item has 1,812 likes, and the top 1% of items have 41% of all
	// likes.
	if largest := degrees[len(degrees)-1]; largest < 900 || largest > 5000 {
		t.Errorf("the top note has %d likes", largest)
	}
	if fraction := float64(top) / DemoLikes; fraction < 0.3 || fraction > 0.6 {
		t.Errorf("the top notes have %.2f of the likes", fraction)
	}
	if !slices.Equal(likes, GenerateLikes(1, DemoLikes, end)) || slices.Equal(likes, GenerateLikes(2, DemoLikes, end)) {
		t.Error("want the same likes for the same seed, and different likes for another seed")
	}
}

// The demo applies its schema in place of the default, so it must follow a change of that.
func TestDemoSchemaOnlyExtendsDefault(t *testing.T) {
	schema, err := graph.ParseSchema([]byte(demoSchema))
	if err != nil {
		t.Fatal(err)
	}

	allowed := regexp.MustCompile(`^\+ add (ranking|metric user.views_received)|: periods\.`)
	for _, line := range schema.DiffByName(graph.DefaultSchema()) {
		if !allowed.MatchString(line) {
			t.Errorf("unexpected difference from the default schema: %s", line)
		}
	}
}
