package workload

import (
	"math/rand/v2"
	"slices"
)

// TimelinePageSize is the number of posts on a page of a timeline.
const TimelinePageSize = 50

// timelineSkew is the exponent of the Zipf distributions of posts and followers over the authors.
const timelineSkew = 0.8

// TimelineShape describes the data of NewTimelines.
type TimelineShape struct {
	Authors int
	Posts   int
	Follows []int // for each group of viewers, how many authors each viewer follows; at most half of Authors
	Viewers int   // per group
}

// Timelines is a set of authors with their posts, and of viewers who follow them. It is safe for concurrent use.
type Timelines struct {
	// Posts lead from an author to a note, oldest first. No two have the same time, because the systems order such
	// posts differently if IDs are strings.
	Posts []Edge
	// Follows lead from a viewer to an author.
	Follows []Edge
	// Viewers holds the IDs of the viewers, by the number of authors that they follow.
	Viewers map[int][]uint64
}

// NewTimelines generates the data of a shape. A few authors write many of the posts, and a few have many of the
// followers. These two ranks of an author are independent.
func NewTimelines(shape TimelineShape, seed uint64, ids IDs) *Timelines {
	rng := rand.New(rand.NewPCG(seed, 0))
	zipf := NewZipf(shape.Authors, timelineSkew)
	users := ids.Space(shape.Authors)
	t := &Timelines{Viewers: map[int][]uint64{}}

	notes := ids.Space(shape.Posts)
	byActivity := rng.Perm(shape.Authors)
	clock := NewClock(shape.Posts)
	for i := range shape.Posts {
		author := users.ID(byActivity[zipf.Draw(rng)])
		t.Posts = append(t.Posts, Edge{Src: author, Dst: notes.ID(i), Time: clock.Next()})
	}

	nextUser := shape.Authors
	for _, follows := range shape.Follows {
		for range shape.Viewers {
			viewer := users.ID(nextUser)
			nextUser++
			t.Viewers[follows] = append(t.Viewers[follows], viewer)

			followed := make(map[int]bool, follows)
			clock := NewClock(follows)
			for len(followed) < follows {
				if rank := zipf.Draw(rng); !followed[rank] {
					followed[rank] = true
					t.Follows = append(t.Follows, Edge{Src: viewer, Dst: users.ID(rank), Time: clock.Next()})
				}
			}
		}
	}
	return t
}

// FirstPage returns the newest posts of the authors whom a viewer follows.
func (t *Timelines) FirstPage(viewer uint64) []Edge {
	followed := map[uint64]bool{}
	for _, follow := range t.Follows {
		if follow.Src == viewer {
			followed[follow.Dst] = true
		}
	}

	var page []Edge
	for _, post := range slices.Backward(t.Posts) {
		if !followed[post.Src] {
			continue
		}
		if page = append(page, post); len(page) == TimelinePageSize {
			break
		}
	}
	return page
}
