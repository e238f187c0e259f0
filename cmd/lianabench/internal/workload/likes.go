package workload

import "math/rand/v2"

// Likes is an endless, time-ordered stream of likes with few duplicates. It has the proportions of
// the MovieTweetings data set: 6 likes per user and 10 per note. Users are chosen uniformly at
// random, and note popularity follows a Zipf distribution.
type Likes struct {
	rng          *rand.Rand
	users, notes Space
	popular      *Zipf
	clock        *Clock
}

// NewLikes returns a stream with enough users and notes for about n likes. shape is the exponent of
// the Zipf distribution of note popularity.
func NewLikes(seed uint64, n int, shape float64, ids IDs) *Likes {
	users := max(n/6, 1)
	notes := max(n/10, 2)
	return &Likes{
		rng:     rand.New(rand.NewPCG(seed, 0x6c696b65)),
		users:   ids.Space(users),
		notes:   ids.Space(notes),
		popular: NewZipf(notes, shape),
		clock:   NewClock(n),
	}
}

// Next returns the next like.
func (l *Likes) Next() Edge {
	return Edge{
		Src:  l.users.ID(l.rng.IntN(int(l.users.n))),
		Dst:  l.notes.ID(l.popular.Draw(l.rng)),
		Time: l.clock.Next(),
	}
}

// Star generates the likes of one note, oldest first.
type Star struct {
	Center    uint64
	neighbors Space
	base      int
}

// starStep is the average time between consecutive edges in microseconds. A list of 100 million
// edges spans about eight months.
const starStep = 200_000

// NewStar returns a generator for the edges of one vertex. center is that vertex's zero-based
// index. Generators for different vertices share no neighbors in their first 2^28 edges.
func NewStar(center int, ids IDs) Star {
	// Space.ID does not shuffle indexes beyond the size of the Space. A Space of size 1 therefore
	// gives the neighbors sequential IDs, unless IDs are scattered.
	return Star{Center: ids.Space(1).ID(center + 1), neighbors: ids.Space(1), base: (center + 1) << 28}
}

// Edge returns edge i.
func (s Star) Edge(i int) Edge {
	return Edge{Src: s.neighbors.ID(s.base + i), Dst: s.Center, Time: s.Time(i)}
}

// Time returns the time of edge i in Unix microseconds. Times increase with i. They include jitter,
// because evenly spaced times would compress unrealistically well.
func (s Star) Time(i int) int64 {
	return yearEnd - 365*86400*1_000_000 + int64(i)*starStep + int64(scatter62(uint64(i))%starStep)
}
