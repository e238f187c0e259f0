package data

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"sort"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/load"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// The demo data has as many likes, users and notes as MovieTweetings 100k, a data set of movie ratings. User
// activity and note popularity follow Zipf distributions that are fitted to that data set.
const (
	DemoLikes    = 100_000
	demoUsers    = 16_554
	demoNotes    = 10_506
	demoUserZipf = 0.586
	demoNoteZipf = 0.886

	demoDay  = int64(24 * time.Hour / time.Microsecond)
	demoSpan = 60 * demoDay
	// demoAuthors is the number of users who publish notes.
	demoAuthors = 500
)

// DemoLike is a generated like. IDs start at 1, and the time is in microseconds.
type DemoLike struct {
	User, Note uint64
	Time       int64
}

// GenerateLikes generates the demo likes of the 60 days before end, and returns at most limit of the newest, oldest
// first. In the full set, every user and note has at least one like. The other likes follow a Zipf distribution.
func GenerateLikes(seed uint64, limit int, end time.Time) []DemoLike {
	rng := rand.New(rand.NewPCG(seed, DemoLikes))
	users := newZipf(demoUsers, demoUserZipf, rng)
	notes := newZipf(demoNotes, demoNoteZipf, rng)

	likes := make([]DemoLike, 0, DemoLikes)
	taken := make(map[[2]uint64]bool, DemoLikes)
	add := func(user, note uint64) {
		if pair := [2]uint64{user, note}; !taken[pair] {
			taken[pair] = true
			likes = append(likes, DemoLike{User: user, Note: note})
		}
	}

	for user := uint64(1); user <= demoUsers; user++ {
		if user <= demoNotes {
			add(user, uint64(notes.id[user-1]))
		} else {
			add(user, notes.draw(rng))
		}
	}
	for len(likes) < DemoLikes {
		add(users.draw(rng), notes.draw(rng))
	}

	rng.Shuffle(len(likes), func(i, j int) { likes[i], likes[j] = likes[j], likes[i] })
	for i, t := range demoTimes(rng, end) {
		likes[i].Time = t
	}
	return likes[max(len(likes)-limit, 0):]
}

// demoTimes returns the times of the likes, ascending. Their rate grows steadily, as on a new site.
func demoTimes(rng *rand.Rand, end time.Time) []int64 {
	times := make([]int64, DemoLikes)
	for i := range times {
		times[i] = end.UnixMicro() - demoSpan + int64(float64(demoSpan)*math.Sqrt(rng.Float64()))
	}
	slices.Sort(times)
	return times
}

// demoData holds the writes of the demo.
type demoData struct {
	likes      []*lianav1.Mutation
	otherEdges []*lianav1.Mutation
	increments []*lianav1.Increment

	// The commands that the demo suggests use these vertices. The busiest user has published the busiest note.
	busiestUser, busiestNote, liker uint64
}

// newDemoData derives all other data from the likes. A note is published before its first like. Each like comes with
// some views, and sometimes with a favorite, a follow of the author, a reply or a share.
func newDemoData(seed uint64, likes []DemoLike) *demoData {
	given := make(map[uint64]int)
	received := make(map[uint64]int)
	for _, like := range likes {
		given[like.User]++
		received[like.Note]++
	}

	// The most active users are the authors, so that an author has edges of every type.
	users := sortByCount(given)
	d := &demoData{busiestUser: users[0], busiestNote: sortByCount(received)[0]}
	rng := rand.New(rand.NewPCG(seed, demoAuthors))
	authors := newZipf(min(demoAuthors, len(users)), demoUserZipf, rng)

	authorOf := make(map[uint64]uint64)
	follows := make(map[[2]uint64]bool)
	counters := demoCounters{end: likes[len(likes)-1].Time, byID: make(map[string]*lianav1.Increment)}
	for _, like := range likes {
		d.likes = append(d.likes, demoEdge(like.User, "like", like.Note, like.Time))
		if authorOf[like.Note] == 0 {
			authorOf[like.Note] = users[authors.drawRank(rng)]
			if like.Note == d.busiestNote {
				authorOf[like.Note] = d.busiestUser
			}
			published := like.Time - rng.Int64N(time.Hour.Microseconds())
			d.otherEdges = append(d.otherEdges, demoEdge(authorOf[like.Note], "published", like.Note, published))
		}
		if like.Note == d.busiestNote {
			d.liker = like.User
		}

		counters.add(like, "views", 1+rng.Int64N(30))
		follow := [2]uint64{like.User, authorOf[like.Note]}
		switch n := rng.IntN(100); {
		case n < 15:
			d.otherEdges = append(d.otherEdges, demoEdge(like.User, "favorite", like.Note, like.Time))
		case n < 20:
			counters.add(like, "replies", 1)
		case n < 23:
			counters.add(like, "shares", 1)
		case n < 35 && follow[0] != follow[1] && !follows[follow]:
			follows[follow] = true
			d.otherEdges = append(d.otherEdges, demoEdge(follow[0], "follow", follow[1], like.Time))
		}
	}

	d.increments = counters.all
	return d
}

// sortByCount returns the IDs by descending count, and then by ascending ID.
func sortByCount(counts map[uint64]int) []uint64 {
	return slices.SortedFunc(maps.Keys(counts), func(a, b uint64) int {
		return cmp.Or(cmp.Compare(counts[b], counts[a]), cmp.Compare(a, b))
	})
}

func demoEdge(src uint64, edgeType string, dst uint64, at int64) *lianav1.Mutation {
	m := &lianav1.Mutation{
		Op:      lianav1.MutationOp_ADD,
		Type:    edgeType,
		DstType: "note",
		SrcId:   lianav1.FormatID(src),
		DstId:   lianav1.FormatID(dst),
		Time:    at,
	}
	if edgeType == "follow" {
		m.DstType = "user"
	}
	return m
}

// demoCounters merges the increments of each note and metric, and those of views by day. Each result has a receipt,
// so that a second run does not add it again.
type demoCounters struct {
	end  int64 // the time of the last like
	all  []*lianav1.Increment
	byID map[string]*lianav1.Increment
}

func (c *demoCounters) add(like DemoLike, metric string, delta int64) {
	var daysAgo, at int64
	if metric == "views" {
		daysAgo = (c.end - like.Time) / demoDay // Unlike a date, this is the same in every run.
		at = c.end - daysAgo*demoDay
	}

	id := fmt.Sprintf("%d %s %d", like.Note, metric, daysAgo)
	if c.byID[id] == nil {
		note := &lianav1.Vertex{Type: "note", Id: lianav1.FormatID(like.Note)}
		c.byID[id] = &lianav1.Increment{
			Counter: &lianav1.CounterRef{Vertex: note, Metric: metric},
			Time:    at,
			Receipt: fmt.Sprintf("demo-%d", daysAgo),
		}
		c.all = append(c.all, c.byID[id])
	}
	c.byID[id].Delta += delta
}

// zipf samples IDs from 1 to n, with a probability proportional to rank^-s. Ranks are assigned to
// IDs at random. Unlike rand.Zipf, it supports s < 1.
type zipf struct {
	sums []float64 // sums[r] is the weight of the ranks 0 to r
	id   []int     // indexed by rank
}

func newZipf(n int, s float64, rng *rand.Rand) *zipf {
	z := &zipf{sums: make([]float64, n), id: rng.Perm(n)}
	var sum float64
	for r := range z.sums {
		sum += math.Pow(float64(r+1), -s)
		z.sums[r] = sum
		z.id[r]++
	}
	return z
}

func (z *zipf) draw(rng *rand.Rand) uint64 { return uint64(z.id[z.drawRank(rng)]) }

func (z *zipf) drawRank(rng *rand.Rand) int {
	return min(sort.SearchFloat64s(z.sums, rng.Float64()*z.sums[len(z.sums)-1]), len(z.sums)-1)
}

// demoSource implements load.BatchSource.
type demoSource struct {
	edges []*lianav1.Mutation
	batch int
	sent  int
}

func (s *demoSource) Next(context.Context) (*load.Batch, error) {
	n := min(s.batch, len(s.edges)-s.sent)
	if n == 0 {
		return nil, io.EOF
	}

	b := &load.Batch{Rows: uint64(n), Mutations: s.edges[s.sent : s.sent+n]}
	s.sent += n
	b.Fraction = float64(s.sent) / float64(len(s.edges))
	return b, nil
}
