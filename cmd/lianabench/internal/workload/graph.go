package workload

import "math/rand/v2"

// Graph is the initial data of a workload. It lists the notes that each user likes, identified by
// popularity rank. It stays in memory, at 4 bytes per edge, so that generated operations can target
// existing edges.
type Graph struct {
	notes   int
	offsets []uint32
	likes   []uint32
}

// NewLinkBenchGraph returns a graph in which the number of likes per user follows the LinkBench
// distribution. Unlike LinkBench, it picks the liked notes from a Zipf distribution (exponent 0.9),
// because likes concentrate on popular notes.
func NewLinkBenchGraph(seed uint64, users, notes int) *Graph {
	return newGraph(seed, users, notes, LinearCDF(linkBenchOutDegree()).Draw)
}

// NewUniformGraph returns a graph in which every user has the same number of likes.
func NewUniformGraph(seed uint64, users, notes, degree int) *Graph {
	return newGraph(seed, users, notes, func(*rand.Rand) int { return degree })
}

func newGraph(seed uint64, users, notes int, degree func(*rand.Rand) int) *Graph {
	b := newGraphBuilder(seed, notes)
	for range users {
		b.addUser(degree(b.rng))
	}
	return b.graph
}

// graphBuilder generates a Graph one user at a time.
type graphBuilder struct {
	graph     *Graph
	rng       *rand.Rand
	popular   *Zipf
	lastLiker []uint32 // for each note, the last user who liked it, counted from 1
	users     uint32   // number of users so far
}

func newGraphBuilder(seed uint64, notes int) *graphBuilder {
	return &graphBuilder{
		graph:     &Graph{notes: notes, offsets: []uint32{0}},
		rng:       rand.New(rand.NewPCG(seed, 0x67726170)),
		popular:   NewZipf(notes, storePopularity),
		lastLiker: make([]uint32, notes),
	}
}

// addUser adds a user who likes the given number of distinct notes.
func (b *graphBuilder) addUser(likes int) {
	g := b.graph
	b.users++
	user := b.users
	// Limit a user's likes to a quarter of all notes. Otherwise, in a small graph, picking distinct
	// notes at random would take many retries.
	for end := len(g.likes) + min(likes, max(g.notes/4, 1)); len(g.likes) < end; {
		if note := b.popular.Draw(b.rng); b.lastLiker[note] != user {
			b.lastLiker[note] = user
			g.likes = append(g.likes, uint32(note))
		}
	}
	g.offsets = append(g.offsets, uint32(len(g.likes)))
}

// Users returns the number of users.
func (g *Graph) Users() int { return len(g.offsets) - 1 }

// Edges returns the number of likes.
func (g *Graph) Edges() int { return len(g.likes) }

// Likes returns the notes that a user likes, oldest like first. Each note is identified by its
// popularity rank.
func (g *Graph) Likes(user int) []uint32 {
	return g.likes[g.offsets[user]:g.offsets[user+1]]
}

// Load calls add for every edge, in user order.
func (g *Graph) Load(ids IDs, add func(Edge) error) error {
	users := ids.Space(g.Users())
	notes := ids.Space(g.notes)
	clock := NewClock(g.Edges())
	for u := range g.Users() {
		src := users.ID(u)
		for _, note := range g.Likes(u) {
			if err := add(Edge{Src: src, Dst: notes.ID(int(note)), Time: clock.Next()}); err != nil {
				return err
			}
		}
	}
	return nil
}

// StreamLikes generates the initial graph of the "app" workload on the users and notes of m, and keeps
// only one user in memory. It adds each note's likes to counts, which is indexed by rank.
func (m *Mix) StreamLikes(counts []uint32) Source {
	return func(emit func(Edge) error) error {
		b := newGraphBuilder(m.Seed, m.Notes)
		clock := NewClock(m.Users * LikesPerUser)
		g := b.graph

		for user := range m.Users {
			g.likes = g.likes[:0]
			g.offsets = g.offsets[:1]
			b.addUser(LikesPerUser)

			src := m.userIDs.ID(user)
			for _, note := range g.likes {
				counts[note]++
				if err := emit(Edge{Src: src, Dst: m.noteIDs.ID(int(note)), Time: clock.Next()}); err != nil {
					return err
				}
			}
		}
		return nil
	}
}
