package data

import (
	"context"
	"io"
	"math"
	"math/rand/v2"
	"slices"
	"sort"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/load"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// The demo data has the same size and time span as MovieTweetings 100k, a data set of movie ratings. User
// activity and note popularity follow Zipf distributions that are fitted to that data set.
const (
	DemoLikes    = 100_000
	demoUsers    = 16_554
	demoNotes    = 10_506
	demoUserZipf = 0.586
	demoNoteZipf = 0.886
)

// DemoLike is a generated like. IDs start at 1, and the time is in microseconds.
type DemoLike struct {
	User, Note uint64
	Time       int64
}

// GenerateLikes generates the demo likes from seed and returns at most limit of them, oldest first. In
// the full set, every user and note has at least one like. The other likes follow a Zipf distribution.
func GenerateLikes(seed uint64, limit int) []DemoLike {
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
	for i, t := range demoTimes(rng) {
		likes[i].Time = t
	}
	return likes[:min(limit, len(likes))]
}

// demoTimes returns the times of the likes, ascending.
func demoTimes(rng *rand.Rand) []int64 {
	from := time.Date(2013, 2, 28, 0, 0, 0, 0, time.UTC).UnixMicro()
	until := time.Date(2013, 9, 2, 0, 0, 0, 0, time.UTC).UnixMicro()
	times := make([]int64, DemoLikes)
	for i := range times {
		times[i] = from + rng.Int64N(until-from)
	}
	slices.Sort(times)
	return times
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

func (z *zipf) draw(rng *rand.Rand) uint64 {
	rank := sort.SearchFloat64s(z.sums, rng.Float64()*z.sums[len(z.sums)-1])
	return uint64(z.id[min(rank, len(z.id)-1)])
}

// demoSource implements load.BatchSource.
type demoSource struct {
	likes []DemoLike
	batch int
	sent  int
}

func (s *demoSource) Next(context.Context) (*load.Batch, error) {
	n := min(s.batch, len(s.likes)-s.sent)
	if n == 0 {
		return nil, io.EOF
	}

	b := &load.Batch{Rows: uint64(n)}
	for _, like := range s.likes[s.sent : s.sent+n] {
		b.Mutations = append(b.Mutations, &lianav1.Mutation{
			Op:      lianav1.MutationOp_ADD,
			Type:    "like",
			DstType: "note",
			SrcId:   lianav1.FormatID(like.User),
			DstId:   lianav1.FormatID(like.Note),
			Time:    like.Time,
		})
	}

	s.sent += n
	b.Fraction = float64(s.sent) / float64(len(s.likes))
	return b, nil
}
