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

// RankedNote is an entry of the ranking.
type RankedNote struct {
	ID    uint64
	Likes int64
}

// VerifyAggregates compares the ranking and the highest totals of authors with a model. Those authors receive most
// of the writes.
func VerifyAggregates(ctx context.Context, s ExampleSession, model *workload.Model) error {
	const verifiedAuthors = 200

	ranking, err := s.Ranking(ctx)
	if err != nil {
		return err
	}
	recent := model.RecentLikes()
	want := topKeys(recent, workload.RankingSize)
	if len(ranking) != len(want) {
		return fmt.Errorf("the ranking has %d notes, want %d", len(ranking), len(want))
	}

	for i, got := range ranking {
		if got.Likes != recent[got.ID] || got.Likes != recent[want[i]] || slices.Contains(ranking[:i], got) {
			return fmt.Errorf("rank %d is %+v, want note %d with %d likes or a tie", i+1, got, want[i], recent[want[i]])
		}
	}

	totals := model.AuthorTotals()
	for _, author := range topKeys(totals, verifiedAuthors) {
		got, err := s.AuthorTotal(ctx, author)
		if err != nil {
			return err
		}
		if got != totals[author] {
			return fmt.Errorf("author %d has %d likes, want %d", author, got, totals[author])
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
