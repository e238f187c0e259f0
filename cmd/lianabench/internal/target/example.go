package target

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// ExampleSession is the Session of a server that was started for the "example" workload. Its Feed returns all
// fields of a note. Its SetLike also maintains the author's total and the ranking, which AddEdge, AddEdges and
// DeleteEdge need not do.
type ExampleSession interface {
	Session
	// CountView adds a view to a note, and returns the new number of views.
	CountView(ctx context.Context, note uint64) (int64, error)
	// ToggleReaction adds or removes one label of a reaction, and reports whether it added the label.
	ToggleReaction(ctx context.Context, e workload.Edge, label workload.Label) (bool, error)
	// AuthorTotal returns the likes of all notes of an author. It may lag behind the writes.
	AuthorTotal(ctx context.Context, author uint64) (int64, error)
	// Ranking returns the workload.RankingSize notes with the most likes in the last 24 hours. It may lag behind
	// the writes, and the order of ties is unspecified. Redis and PostgreSQL omit the periodic job that would
	// subtract the likes that leave the window, because none does during a run.
	Ranking(ctx context.Context) ([]RankedNote, error)
}

// PeriodsSession is the ExampleSession of a server with the option "+periods", which stores all that the example
// does. Its CountView also maintains the note's views of the day, the author's views and the weekly ranking.
type PeriodsSession interface {
	ExampleSession
	// AuthorSums returns the likes and the views of all notes of an author. They may lag behind the writes.
	AuthorSums(ctx context.Context, author uint64) (likes, views int64, err error)
	// MostViewed is like Ranking for the views of the last rankedDays days.
	MostViewed(ctx context.Context) ([]RankedNote, error)
	// RecentViews returns the sum of a note's daily views in the last rankedDays days.
	RecentViews(ctx context.Context, note uint64) (int64, error)
}

// rankedDays is the window of the ranking by views. The initial views count for the day of the load.
const rankedDays = 7

// RankedNote is an entry of a ranking.
type RankedNote struct {
	ID    uint64
	Count int64
}

// verifiedTop is the number of authors and notes whose sums are checked. Those with the highest sums receive most of
// the writes.
const verifiedTop = 200

// VerifyAggregates compares the rankings and the highest sums with a model.
func VerifyAggregates(ctx context.Context, s ExampleSession, model *workload.Model) error {
	if err := verifyRanking(ctx, s.Ranking, model.RecentLikes()); err != nil {
		return fmt.Errorf("the ranking by likes: %w", err)
	}
	if err := verifySums(ctx, s.AuthorTotal, model.AuthorTotals()); err != nil {
		return fmt.Errorf("the likes of authors: %w", err)
	}

	if periods, ok := s.(PeriodsSession); ok {
		return verifyViews(ctx, periods, model)
	}
	return nil
}

func verifyViews(ctx context.Context, s PeriodsSession, model *workload.Model) error {
	views := model.Views()
	if err := verifyRanking(ctx, s.MostViewed, views); err != nil {
		return fmt.Errorf("the ranking by views: %w", err)
	}
	if err := verifySums(ctx, s.RecentViews, views); err != nil {
		return fmt.Errorf("the daily views of notes: %w", err)
	}

	authorViews := func(ctx context.Context, author uint64) (int64, error) {
		_, views, err := s.AuthorSums(ctx, author)
		return views, err
	}
	if err := verifySums(ctx, authorViews, model.AuthorViews()); err != nil {
		return fmt.Errorf("the views of authors: %w", err)
	}
	return nil
}

// verifyRanking checks that read returns the notes with the highest counts.
func verifyRanking(
	ctx context.Context, read func(context.Context) ([]RankedNote, error), counts map[uint64]int64,
) error {
	ranking, err := read(ctx)
	if err != nil {
		return err
	}
	want := topKeys(counts, workload.RankingSize)
	if len(ranking) != len(want) {
		return fmt.Errorf("got %d notes, want %d", len(ranking), len(want))
	}

	for i, got := range ranking {
		if got.Count != counts[got.ID] || got.Count != counts[want[i]] || slices.Contains(ranking[:i], got) {
			return fmt.Errorf("rank %d is %+v, want note %d with %d or a tie", i+1, got, want[i], counts[want[i]])
		}
	}
	return nil
}

// verifySums checks that read returns the highest sums.
func verifySums(ctx context.Context, read func(context.Context, uint64) (int64, error), sums map[uint64]int64) error {
	for _, id := range topKeys(sums, verifiedTop) {
		got, err := read(ctx, id)
		if err != nil {
			return err
		}
		if got != sums[id] {
			return fmt.Errorf("ID %d has %d, want %d", id, got, sums[id])
		}
	}
	return nil
}

// topKeys returns the up to n keys with the highest counts, highest first.
func topKeys(counts map[uint64]int64, n int) []uint64 {
	keys := slices.SortedFunc(maps.Keys(counts), func(a, b uint64) int { return cmp.Compare(counts[b], counts[a]) })
	return keys[:min(n, len(keys))]
}

// Redis and PostgreSQL return a viewer's edges to a note as a bit mask. Its low bits are those of
// workload.Note.OwnReactions. Their scripts and statements repeat these values.
const (
	likedBit     = 32
	favoritedBit = 64
)

// addViewerEdges adds the edges of a bit mask to n.
func addViewerEdges(n *workload.Note, mask int64) {
	n.Liked = n.Liked || mask&likedBit != 0
	n.Favorited = n.Favorited || mask&favoritedBit != 0
	n.OwnReactions |= uint8(mask % likedBit)
}

// These are positions in the result of countsOf, and its length.
const (
	viewsField     = 2
	reactionsField = 4
	countFields    = reactionsField + int(workload.NumLabels)
)

// countsOf returns the counts of a note in the order in which Redis and PostgreSQL store them.
func countsOf(n workload.Note) []int64 {
	return append([]int64{n.Likes, n.Favorites, n.Views, n.Claps}, n.Reactions[:]...)
}

// setCounts is the inverse of countsOf.
func setCounts(n *workload.Note, field func(int) int64) {
	n.Likes = field(0)
	n.Favorites = field(1)
	n.Views = field(viewsField)
	n.Claps = field(3)
	for label := range n.Reactions {
		n.Reactions[label] = field(reactionsField + label)
	}
}
