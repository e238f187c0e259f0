package workload

// These constants are parameters of the "example" workload, which is the application in examples/spring.
const (
	RankingSize      = 10 // notes in a read of the ranking
	reactionsPerUser = LikesPerUser / 4
	notesPerAuthor   = 10
)

// Label is the kind of a reaction.
type Label uint8

// NumLabels is the number of labels that the example's schema allows.
const NumLabels Label = 5

func (l Label) String() string { return [NumLabels]string{"heart", "fire", "laugh", "wow", "sad"}[l] }

// labelOf maps a random number to a label. Half of all reactions get the first label.
func labelOf(random uint64) Label { return [...]Label{0, 0, 0, 0, 1, 2, 3, 4}[random%8] }

// InitialLabel returns the label of an edge of Mix.Reactions.
func InitialLabel(e Edge) Label { return labelOf(e.Src + e.Dst) }

// IsExample reports whether m has the data of the "example" workload.
func (m *Mix) IsExample() bool { return m.reactions != nil }

// setExample configures m to generate the "example" workload.
func (m *Mix) setExample() {
	m.Graph = NewUniformGraph(m.Seed, m.Users, m.Notes, LikesPerUser)
	m.reactions = NewUniformGraph(m.Seed+1, m.Users, m.Notes, reactionsPerUser)
	m.favorites = NewUniformGraph(m.Seed+2, m.Users, m.Notes, 1)
	m.shares = exampleShares()
	m.next = (*Stream).nextApp
}

// Reactions is the Source of the initial reactions of the "example" workload.
func (m *Mix) Reactions(emit func(Edge) error) error { return m.reactions.Load(m.IDs, emit) }

// Favorites is the Source of the favorites of the "example" workload.
func (m *Mix) Favorites(emit func(Edge) error) error { return m.favorites.Load(m.IDs, emit) }

// Authors is the Source of an edge to each note from its author.
func (m *Mix) Authors(emit func(Edge) error) error {
	return Repeat(m.Notes, func(note int) Edge {
		return Edge{Src: m.authorOf(note), Dst: m.noteIDs.ID(note), Time: yearEnd - int64(note)}
	})(emit)
}

// authorOf returns the ID of the author of the note with the given rank.
func (m *Mix) authorOf(note int) uint64 {
	return m.userIDs.ID(note % min(m.Users, m.Notes/notesPerAuthor))
}

// addExampleCounts adds the initial counts of the "example" workload, except likes, to notes, which is indexed by
// rank. The most popular tenth of the notes has views and claps.
func (m *Mix) addExampleCounts(notes []Note) {
	for rank := range m.Notes / 10 {
		notes[rank].Views = int64(1e9 / (rank + 1))
		notes[rank].Claps = int64(1 + 1e5/(rank+1))
	}
	for _, rank := range m.favorites.likes {
		notes[rank].Favorites++
	}

	for user := range m.Users {
		for _, rank := range m.reactions.Likes(user) {
			label := InitialLabel(Edge{Src: m.userIDs.ID(user), Dst: m.noteIDs.ID(int(rank))})
			notes[rank].Reactions[label]++
		}
	}
}
